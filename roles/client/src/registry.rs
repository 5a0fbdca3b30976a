//! The state shared by a client's handles and its driver: the state machine, and the status of each
//! registration.
//!
//! Handles change the desired state and wake the driver. The driver, a thread or a task, sends the
//! changes to a server and applies its responses and pushes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rollcall_core::client::{Client, Heard, PUSH_BYTES_MAX, Registration, Servers};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::protocol::bolt::{self, Decoded};
use rollcall_core::protocol::sofa::Boxes;

use crate::clock::{self, random};
use crate::topic::{Standing, Topic};
use crate::{Event, Settings};

pub(crate) struct Registry {
    pub(crate) settings: Settings,
    state: Mutex<State>,
}

pub(crate) struct State {
    /// Wakes the driver when there is something to do.
    pub(crate) driver: Waker,
    pub(crate) client: Client,
    pub(crate) topics: BTreeMap<Registration, Topic>,
    pub(crate) servers: Servers,
    /// When the server list was last requested.
    looked_at: Option<Instant>,
    /// The connected server and the time of connecting, or the reason why there is none.
    server: Result<(String, Instant), String>,
    /// The last number issued to a publisher or handle.
    numbers: u64,
    /// Whether all handles have been dropped.
    is_over: bool,
    leaving: Option<Waker>,
}

/// Notifications to deliver after the lock is released.
struct News {
    /// `None` if no event callback is set.
    events: Option<Vec<Event>>,
    woken: Vec<Waker>,
}

impl Registry {
    pub(crate) fn new(settings: Settings, driver: Waker) -> Arc<Self> {
        let client = Client::new(settings.identity(random()), limits::CLIENT_SILENCE_MAX);
        let state = State {
            driver,
            client,
            topics: BTreeMap::new(),
            servers: settings.known_servers(),
            looked_at: None,
            server: Err("not connected yet".to_owned()),
            numbers: 0,
            is_over: false,
            leaving: None,
        };
        Arc::new(Self {
            settings,
            state: Mutex::new(state),
        })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the desired state and wakes the driver.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state();
        let changed = change(&mut state);
        let driver = state.driver.clone();
        drop(state);
        driver.wake();
        changed
    }

    fn tell(&self, news: News) {
        news.woken.into_iter().for_each(Waker::wake);
        let events = news.events.into_iter().flatten();
        events.for_each(|event| self.settings.tell(&event));
    }

    /// Records a new connection.
    pub(crate) fn connected(&self, server: &str) {
        let now = clock::monotonic();
        let mut state = self.state();
        state.client.connected(now);
        state.server = Ok((server.to_owned(), now));
        drop(state);
        self.settings.tell(&Event::Connected {
            server: server.to_owned(),
        });
    }

    /// Records that the connection ended, or that no server was reached.
    pub(crate) fn disconnected(&self, why: String) {
        let mut state = self.state();
        state.client.disconnected();
        let leaving = state.leaving.take();
        let event = match std::mem::replace(&mut state.server, Err(why.clone())) {
            Ok((server, since)) => {
                if clock::monotonic().since(since) >= limits::LINK_SOUND_AFTER {
                    state.servers.be_sound();
                }
                Event::Disconnected { server, why }
            }
            Err(_) => Event::Unreached { why },
        };
        drop(state);
        self.tell(News {
            events: Some(vec![event]),
            woken: leaving.into_iter().collect(),
        });
    }

    /// Appends the frames that are due. Returns the time until the next timer, or the reason to
    /// disconnect.
    pub(crate) fn speak(&self, said: &mut Vec<u8>) -> Result<Duration, String> {
        let now = clock::now();
        let mut state = self.state();
        let lives = state.client.go_on(now, said);
        lives.map_err(|silent| silent.to_string())?;
        match state.client.next_timeout() {
            Some(next) if !state.has_ended() => Ok(next.since(now.monotonic)),
            _ => Err("the client was closed".to_owned()),
        }
    }

    /// Handles all complete frames and appends their responses. Returns the number of bytes
    /// consumed.
    pub(crate) fn hear(&self, heard: &[u8], said: &mut Vec<u8>) -> Result<usize, String> {
        let mut news = News {
            events: self.settings.tells_events().then(Vec::new),
            woken: Vec::new(),
        };
        let taken = self.state().hear(heard, said, &mut news);
        self.tell(news);
        taken
    }
}

impl State {
    pub(crate) fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Adds or updates a registration.
    pub(crate) fn register(&mut self, registration: &Registration, boxes: Boxes) -> &mut Topic {
        let now = clock::monotonic();
        let topic = self.topics.entry(registration.clone());
        let topic = topic.or_insert_with(|| Topic::new(now));
        if self.client.register(now, registration.clone(), boxes) {
            topic.standing = Standing::Awaited;
            topic.since = now;
        }
        topic
    }

    /// Releases one handle. The last one unregisters.
    pub(crate) fn release(&mut self, registration: &Registration) {
        let Some(topic) = self.topics.get_mut(registration) else {
            return;
        };
        topic.users -= 1;
        if topic.users == 0 {
            self.topics.remove(registration);
            self.unregister(registration);
        }
    }

    /// Withdraws a registration.
    pub(crate) fn unregister(&mut self, registration: &Registration) {
        self.client.unregister(clock::monotonic(), registration);
    }

    /// Why a registration has not been accepted yet, if known.
    pub(crate) fn trouble(&self, registration: &Registration) -> Option<String> {
        let topic = self.topics.get(registration)?;
        let why = topic.trouble().map(str::to_owned);
        why.or_else(|| match topic.standing {
            Standing::Awaited => self.server.as_ref().err().cloned(),
            _ => None,
        })
    }

    /// Shuts the client down once the pending unregistrations are sent.
    pub(crate) fn end(&mut self) {
        self.is_over = true;
    }

    /// Whether a server is needed.
    pub(crate) fn needs_server(&self) -> bool {
        self.client.wants() > 0 || self.client.takes_anything_back()
    }

    /// Whether the driver has nothing more to do.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_over && (self.server.is_err() || !self.client.takes_anything_back())
    }

    /// Ready when the driver has nothing more to do.
    pub(crate) fn poll_ended(&mut self, context: &Context<'_>) -> Poll<()> {
        if self.has_ended() {
            return Poll::Ready(());
        }
        self.leaving = Some(context.waker().clone());
        Poll::Pending
    }

    /// Records that the server list is being refreshed.
    pub(crate) fn looks(&mut self) {
        self.looked_at = Some(clock::monotonic());
    }

    /// Whether the server list is due for a refresh.
    pub(crate) fn is_to_look(&self) -> bool {
        let age = self.looked_at.map(|at| clock::monotonic().since(at));
        age.is_none_or(|age| age >= limits::CLIENT_LOOKS_EVERY)
    }

    fn hear(&mut self, heard: &[u8], said: &mut Vec<u8>, news: &mut News) -> Result<usize, String> {
        let now = clock::monotonic();
        let mut taken = 0;
        while let Decoded::Frame { frame, len } =
            bolt::decode_within(&heard[taken..], PUSH_BYTES_MAX).map_err(|it| it.to_string())?
        {
            taken += len;
            let heard = self.client.hear(now, &frame, said);
            if let Some(heard) = heard.map_err(|it| it.to_string())? {
                self.take(now, heard, news);
            }
        }
        Ok(taken)
    }

    /// Applies a response or push to its registration, and collects the notifications.
    fn take(&mut self, now: Instant, heard: Heard, news: &mut News) {
        let registration = match &heard {
            Heard::Taken(registration) | Heard::Refused { registration, .. } => {
                registration.clone()
            }
            Heard::List {
                data_info_id,
                scope,
                ..
            } => Registration::Subscriber(data_info_id.clone(), *scope),
            Heard::Value { data_info_id, .. } => Registration::Configurator(data_info_id.clone()),
        };
        news.woken.extend(self.leaving.take());
        let Some(topic) = self.topics.get_mut(&registration) else {
            return;
        };
        let is_news = topic.take(&heard);
        if let Some(events) = &mut news.events {
            let connected = self.server.as_ref().map_or(now, |(_, since)| *since);
            let after = now.since(topic.since.max(connected));
            let service = registration.service().data_id().to_owned();
            events.push(topic.event(service, after, heard, is_news));
        }
        news.woken.extend(topic.woken());
    }
}
