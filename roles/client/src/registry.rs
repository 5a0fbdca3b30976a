//! The state shared by a client's handles and its driver: the state machine, and the status of each
//! registration.
//!
//! Handles change the desired state and wake the driver. The driver, a thread or a task, sends the
//! changes to a server and applies its responses and pushes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rollcall_core::client::{
    ClientMachine, PUSH_BYTES_MAX, RegistrationKey, ServerEvent, ServerList,
};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::protocol::bolt::{self, Decoded};
use rollcall_core::protocol::sofa::Boxes;

use crate::clock::{self, random};
use crate::tracked::{AckStatus, TrackedRegistration};
use crate::{Event, Settings};

pub(crate) struct Registry {
    pub(crate) settings: Settings,
    state: Mutex<RegistryState>,
}

pub(crate) struct RegistryState {
    /// Wakes the driver when there is something to do.
    pub(crate) driver: Waker,
    pub(crate) client: ClientMachine,
    pub(crate) topics: BTreeMap<RegistrationKey, TrackedRegistration>,
    pub(crate) servers: ServerList,
    /// When the server list was last requested.
    refreshed_at: Option<Instant>,
    /// The connected server and the time of connecting, or the reason why there is none.
    server: Result<(String, Instant), String>,
    /// The last number issued to a publisher or handle.
    last_number: u64,
    /// Whether all handles have been dropped.
    is_closed: bool,
    shutdown_waker: Option<Waker>,
}

/// Notifications to deliver after the lock is released.
struct PendingNotifications {
    /// `None` if no event callback is set.
    events: Option<Vec<Event>>,
    wakers: Vec<Waker>,
}

impl Registry {
    pub(crate) fn new(settings: Settings, driver: Waker) -> Arc<Self> {
        let client = ClientMachine::new(
            settings.identity(random()),
            limits::CLIENT_HEARTBEAT_INTERVAL,
        );
        let state = RegistryState {
            driver,
            client,
            topics: BTreeMap::new(),
            servers: settings.initial_servers(),
            refreshed_at: None,
            server: Err("not connected yet".to_owned()),
            last_number: 0,
            is_closed: false,
            shutdown_waker: None,
        };
        Arc::new(Self {
            settings,
            state: Mutex::new(state),
        })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, RegistryState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the desired state and wakes the driver.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut RegistryState) -> T) -> T {
        let mut state = self.state();
        let changed = change(&mut state);
        let driver = state.driver.clone();
        drop(state);
        driver.wake();
        changed
    }

    fn deliver(&self, notifications: PendingNotifications) {
        notifications.wakers.into_iter().for_each(Waker::wake);
        let events = notifications.events.into_iter().flatten();
        events.for_each(|event| self.settings.emit(&event));
    }

    /// Records a new connection.
    pub(crate) fn connected(&self, server: &str) {
        let now = clock::monotonic();
        let mut state = self.state();
        state.client.on_connected(now);
        state.server = Ok((server.to_owned(), now));
        drop(state);
        self.settings.emit(&Event::Connected {
            server: server.to_owned(),
        });
    }

    /// Records that the connection ended, or that no server was reached.
    pub(crate) fn disconnected(&self, why: String) {
        let mut state = self.state();
        state.client.on_disconnected();
        let shutdown_waker = state.shutdown_waker.take();
        let event = match std::mem::replace(&mut state.server, Err(why.clone())) {
            Ok((server, since)) => {
                if clock::monotonic().since(since) >= limits::LINK_HEALTHY_AFTER {
                    state.servers.reset_backoff();
                }
                Event::Disconnected { server, why }
            }
            Err(_) => Event::Unreached { why },
        };
        drop(state);
        self.deliver(PendingNotifications {
            events: Some(vec![event]),
            wakers: shutdown_waker.into_iter().collect(),
        });
    }

    /// Appends the frames that are due. Returns the time until the next timer, or the reason to
    /// disconnect.
    pub(crate) fn write_due(&self, output: &mut Vec<u8>) -> Result<Duration, String> {
        let now = clock::now();
        let mut state = self.state();
        let polled = state.client.poll_transmit(now, output);
        polled.map_err(|silent| silent.to_string())?;
        match state.client.next_timeout() {
            Some(next) if !state.has_ended() => Ok(next.since(now.monotonic)),
            _ => Err("the client was closed".to_owned()),
        }
    }

    /// Handles all complete frames and appends their responses. Returns the number of bytes
    /// consumed.
    pub(crate) fn receive(&self, input: &[u8], output: &mut Vec<u8>) -> Result<usize, String> {
        let mut notifications = PendingNotifications {
            events: self.settings.has_event_callback().then(Vec::new),
            wakers: Vec::new(),
        };
        let taken = self.state().receive(input, output, &mut notifications);
        self.deliver(notifications);
        taken
    }
}

impl RegistryState {
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Adds or updates a registration.
    pub(crate) fn register(
        &mut self,
        registration: &RegistrationKey,
        boxes: Boxes,
    ) -> &mut TrackedRegistration {
        let now = clock::monotonic();
        let topic = self.topics.entry(registration.clone());
        let topic = topic.or_insert_with(|| TrackedRegistration::new(now));
        if self.client.register(now, registration.clone(), boxes) {
            topic.status = AckStatus::Pending;
            topic.since = now;
        }
        topic
    }

    /// Releases one handle. The last one unregisters.
    pub(crate) fn release(&mut self, registration: &RegistrationKey) {
        let Some(topic) = self.topics.get_mut(registration) else {
            return;
        };
        topic.handles -= 1;
        if topic.handles == 0 {
            self.topics.remove(registration);
            self.unregister(registration);
        }
    }

    /// Withdraws a registration.
    pub(crate) fn unregister(&mut self, registration: &RegistrationKey) {
        self.client.unregister(clock::monotonic(), registration);
    }

    /// Why a registration has not been accepted yet, if known.
    pub(crate) fn last_error(&self, registration: &RegistrationKey) -> Option<String> {
        let topic = self.topics.get(registration)?;
        let why = topic.refusal().map(str::to_owned);
        why.or_else(|| match topic.status {
            AckStatus::Pending => self.server.as_ref().err().cloned(),
            _ => None,
        })
    }

    /// Shuts the client down once the pending unregistrations are sent.
    pub(crate) fn end(&mut self) {
        self.is_closed = true;
    }

    /// Whether a server is needed.
    pub(crate) fn needs_server(&self) -> bool {
        self.client.registration_count() > 0 || self.client.has_pending_removals()
    }

    /// Whether the driver has nothing more to do.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_closed && (self.server.is_err() || !self.client.has_pending_removals())
    }

    /// Ready when the driver has nothing more to do.
    pub(crate) fn poll_ended(&mut self, context: &Context<'_>) -> Poll<()> {
        if self.has_ended() {
            return Poll::Ready(());
        }
        self.shutdown_waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Records that the server list is being refreshed.
    pub(crate) fn mark_refreshed(&mut self) {
        self.refreshed_at = Some(clock::monotonic());
    }

    /// Whether the server list is due for a refresh.
    pub(crate) fn is_refresh_due(&self) -> bool {
        let age = self.refreshed_at.map(|at| clock::monotonic().since(at));
        age.is_none_or(|age| age >= limits::CLIENT_DISCOVERY_INTERVAL)
    }

    fn receive(
        &mut self,
        input: &[u8],
        output: &mut Vec<u8>,
        notifications: &mut PendingNotifications,
    ) -> Result<usize, String> {
        let now = clock::monotonic();
        let mut taken = 0;
        while let Decoded::Frame { frame, len } =
            bolt::decode_within(&input[taken..], PUSH_BYTES_MAX).map_err(|it| it.to_string())?
        {
            taken += len;
            let input = self.client.on_frame(now, &frame, output);
            if let Some(input) = input.map_err(|it| it.to_string())? {
                self.apply(now, input, notifications);
            }
        }
        Ok(taken)
    }

    /// Applies a response or push to its registration, and collects the notifications.
    fn apply(
        &mut self,
        now: Instant,
        input: ServerEvent,
        notifications: &mut PendingNotifications,
    ) {
        let registration = match &input {
            ServerEvent::Accepted(registration) | ServerEvent::Refused { registration, .. } => {
                registration.clone()
            }
            ServerEvent::List {
                data_info_id,
                scope,
                ..
            } => RegistrationKey::Subscriber(data_info_id.clone(), *scope),
            ServerEvent::Value { data_info_id, .. } => {
                RegistrationKey::Configurator(data_info_id.clone())
            }
        };
        notifications.wakers.extend(self.shutdown_waker.take());
        let Some(topic) = self.topics.get_mut(&registration) else {
            return;
        };
        let is_news = topic.apply(&input);
        if let Some(events) = &mut notifications.events {
            let connected = self.server.as_ref().map_or(now, |(_, since)| *since);
            let after = now.since(topic.since.max(connected));
            let service = registration.service().data_id().to_owned();
            events.push(topic.event(service, after, input, is_news));
        }
        notifications.wakers.extend(topic.take_wakers());
    }
}
