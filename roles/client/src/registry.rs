//! The state shared by a client's handles and its drivers: the connection pool, the status of each
//! registration, and the open calls.
//!
//! Handles change the desired state and wake a driver. Each member of the pool has a driver, a thread
//! or a task, which sends the changes to a server and applies its responses and pushes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rollcall_client_core::limits;
use rollcall_client_core::{
    CallEvent, CallId, ConnectionPool, Delivery, PUSH_BYTES_MAX, RegistrationKey, ServerEvent,
};
use rollcall_protocol::bolt::{self, Decoded};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::sofa::Boxes;

use crate::action::{OpenCall, Subject};
use crate::callbacks::CallbackThreads;
use crate::clock::{self, random};
use crate::progress::{CallProgress, Step};
use crate::timer::Timer;
use crate::trace::{Endpoints, Trace};
use crate::tracked::{AckStatus, TrackedRegistration};
use crate::{CallInfo, CallStyle, Event, Settings};

pub(crate) struct Registry {
    pub(crate) settings: Settings,
    pub(crate) callbacks: Arc<CallbackThreads>,
    state: Mutex<RegistryState>,
}

pub(crate) struct RegistryState {
    pub(crate) pool: ConnectionPool,
    pub(crate) members: Vec<MemberState>,
    pub(crate) topics: BTreeMap<RegistrationKey, TrackedRegistration>,
    pub(crate) calls: BTreeMap<CallId, OpenCall>,
    pub(crate) timer: Timer,
    /// When the server list was last requested.
    refreshed_at: Option<Instant>,
    /// The last number issued to a publisher or handle.
    last_number: u64,
    shutdown_waker: Option<Waker>,
    notifications: PendingNotifications,
}

/// One member of the pool, as its driver left it.
#[derive(Clone)]
pub(crate) struct MemberState {
    /// Wakes the driver when there is something to do.
    pub(crate) driver: Waker,
    /// The connected server and the time of connecting, or the reason why there is none.
    server: Result<(String, Instant), String>,
    endpoints: Endpoints,
}

/// Notifications to deliver after the lock is released.
#[derive(Default)]
struct PendingNotifications {
    wakers: Vec<Waker>,
    steps: Vec<(Arc<CallProgress>, Step)>,
    events: Vec<Event>,
}

impl Registry {
    /// Each driver sets its waker before it first waits.
    pub(crate) fn new(settings: Settings) -> Arc<Self> {
        let mut pool = ConnectionPool::new(&settings.identity(random()), settings.pool.clone());
        pool.replace_servers(clock::monotonic(), settings.servers.iter().map(|it| &**it));
        let member = MemberState {
            driver: Waker::noop().clone(),
            server: Err("not connected yet".to_owned()),
            endpoints: Endpoints::default(),
        };
        let state = RegistryState {
            pool,
            members: vec![member; settings.pool.size],
            topics: BTreeMap::new(),
            calls: BTreeMap::new(),
            timer: Timer::default(),
            refreshed_at: None,
            last_number: 0,
            shutdown_waker: None,
            notifications: PendingNotifications::default(),
        };
        Arc::new(Self { settings, callbacks: Arc::default(), state: Mutex::new(state) })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, RegistryState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state. Then, without the lock, it notifies the drivers, handles, calls and hooks
    /// that the change concerns.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut RegistryState) -> T) -> T {
        let mut state = self.state();
        let changed = change(&mut state);
        let PendingNotifications { wakers, steps, events } =
            state.take_notifications(&self.settings);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        for (progress, step) in steps {
            progress.advance(step);
        }
        events.iter().for_each(|event| self.settings.emit(event));
        changed
    }

    /// Records a member's new connection.
    pub(crate) fn connected(&self, member: usize, server: &str, endpoints: Endpoints) {
        self.change(|state| {
            let (now, server) = (clock::monotonic(), server.to_owned());
            state.pool.on_connected(now, member);
            state.members[member].server = Ok((server.clone(), now));
            state.members[member].endpoints = endpoints;
            state.notifications.events.push(Event::Connected { server });
        });
    }

    /// Records that a member's connection ended, or that it reached no server. Returns the delay before
    /// its next attempt.
    pub(crate) fn disconnected(&self, member: usize, why: String) -> Duration {
        self.change(|state| {
            let server = &mut state.members[member].server;
            let event = match std::mem::replace(server, Err(why.clone())) {
                Ok((server, _)) => Event::Disconnected { server, why },
                Err(_) => Event::Unreached { why },
            };
            state.notifications.events.push(event);
            state.pool.on_disconnected(clock::monotonic(), member)
        })
    }

    /// Appends the frames that are due. Returns the time until the next timer, or the reason to
    /// disconnect.
    pub(crate) fn write_due(
        &self,
        member: usize,
        is_congested: bool,
        output: &mut Vec<u8>,
    ) -> Result<Duration, String> {
        let is_traced = Trace::is_wanted(&self.settings);
        self.change(|state| {
            let now = clock::now();
            state.pool.set_traced(is_traced);
            let polled = state.pool.poll_transmit(now, member, is_congested, output);
            match polled.map_err(|silent| silent.to_string())? {
                Some(next) if !state.pool.has_ended(member) => Ok(next.since(now.monotonic)),
                _ => Err("the client was closed".to_owned()),
            }
        })
    }

    /// Handles all complete frames and appends their responses. Returns the number of bytes
    /// consumed.
    pub(crate) fn receive(
        &self,
        member: usize,
        input: &[u8],
        output: &mut Vec<u8>,
    ) -> Result<usize, String> {
        self.change(|state| {
            let now = clock::monotonic();
            let mut taken = 0;
            while let Decoded::Frame { frame, len } =
                bolt::decode_within(&input[taken..], PUSH_BYTES_MAX).map_err(|it| it.to_string())?
            {
                taken += len;
                let event = state.pool.on_frame(now, member, &frame, output);
                if let Some(event) = event.map_err(|it| it.to_string())? {
                    state.apply(now, member, event, self.settings.has_event_callback());
                }
            }
            Ok(taken)
        })
    }
}

impl RegistryState {
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Adds a handle of a registration. This sends nothing.
    pub(crate) fn retain(&mut self, registration: &RegistrationKey) {
        let topic = self.topics.entry(registration.clone());
        let topic = topic.or_insert_with(|| TrackedRegistration::new(clock::monotonic()));
        topic.handles += 1;
    }

    /// Releases one handle. The last one unregisters.
    pub(crate) fn release(&mut self, registration: &RegistrationKey) {
        let Some(topic) = self.topics.get_mut(registration) else {
            return;
        };
        topic.handles -= 1;
        if topic.handles == 0 {
            self.topics.remove(registration);
            self.unregister(registration, Delivery::Acknowledged);
        }
    }

    /// Adds or updates a registration that has a handle.
    pub(crate) fn register(
        &mut self,
        registration: &RegistrationKey,
        boxes: Boxes,
        delivery: Delivery,
    ) {
        let now = clock::monotonic();
        if let Some(topic) = self.topics.get_mut(registration)
            && self.pool.register(now, registration, boxes, delivery)
        {
            topic.status = AckStatus::Pending;
            topic.since = now;
        }
    }

    /// Withdraws a registration.
    pub(crate) fn unregister(&mut self, registration: &RegistrationKey, delivery: Delivery) {
        self.pool.unregister(clock::monotonic(), registration, delivery);
    }

    /// Why a registration has not been accepted yet, if known.
    pub(crate) fn last_error(&self, registration: &RegistrationKey) -> Option<String> {
        let topic = self.topics.get(registration)?;
        let why = topic.refusal().map(str::to_owned);
        why.or_else(|| match topic.status {
            AckStatus::Pending => {
                let owner = self.pool.owner(registration.service())?;
                self.members[owner].server.as_ref().err().cloned()
            }
            _ => None,
        })
    }

    /// Why the pool has no connection, if it has none.
    pub(crate) fn connection_error(&self) -> Option<String> {
        let mut servers = self.members.iter().map(|member| &member.server);
        let why = servers.clone().next()?.as_ref().err()?;
        servers.all(Result::is_err).then(|| why.clone())
    }

    fn has_ended(&self) -> bool {
        (0..self.members.len()).all(|member| self.pool.has_ended(member))
    }

    /// Ready when no driver has anything more to do.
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

    /// Applies a response or push to its registration, and collects the notifications.
    fn apply(&mut self, now: Instant, member: usize, input: ServerEvent, has_event_callback: bool) {
        let registration = match &input {
            ServerEvent::Accepted(registration) | ServerEvent::Refused { registration, .. } => {
                registration.clone()
            }
            ServerEvent::List { data_info_id, scope, .. } => {
                RegistrationKey::Subscriber(data_info_id.clone(), *scope)
            }
            ServerEvent::Value { data_info_id, .. } => {
                RegistrationKey::Configurator(data_info_id.clone())
            }
        };
        let Some(topic) = self.topics.get_mut(&registration) else {
            return;
        };
        let is_news = topic.apply(&input);
        if has_event_callback {
            let server = self.members[member].server.as_ref();
            let after = now.since(topic.since.max(server.map_or(now, |(_, since)| *since)));
            let service = registration.service().data_id().to_owned();
            let event = topic.event(service, after, input, is_news);
            self.notifications.events.push(event);
        }
        self.notifications.wakers.extend(topic.take_wakers());
    }

    fn take_notifications(&mut self, settings: &Settings) -> PendingNotifications {
        // A failed call withdraws its publisher, which may end other calls.
        loop {
            let events = self.pool.take_call_events();
            if events.is_empty() {
                break;
            }
            for (id, event) in events {
                let step = self.on_call_event(settings, id, event);
                self.notifications.steps.extend(step);
            }
        }
        let drivers = self.pool.take_woken().map(|it| self.members[it].driver.clone());
        self.notifications.wakers.extend(drivers);
        if self.shutdown_waker.is_some() && self.has_ended() {
            self.notifications.wakers.extend(self.shutdown_waker.take());
        }
        std::mem::take(&mut self.notifications)
    }

    fn on_call_event(
        &mut self,
        settings: &Settings,
        id: CallId,
        event: CallEvent,
    ) -> Option<(Arc<CallProgress>, Step)> {
        let step = match event {
            CallEvent::Started { registration, is_removal, delivery } => {
                let style = match delivery {
                    Delivery::Acknowledged => CallStyle::Background,
                    Delivery::Oneway => CallStyle::Oneway,
                };
                let info = CallInfo::of_registration(&registration, is_removal, style);
                let call = OpenCall {
                    progress: Arc::new(CallProgress::new(Some(Trace::new(settings, info)))),
                    subject: Subject::Registration(registration),
                    timeout: limits::CLIENT_RESPONSE_TIMEOUT,
                };
                self.calls.insert(id, call);
                Step::Started
            }
            CallEvent::Sent { member, request_id } => {
                Step::Sent(request_id, self.members[member].endpoints)
            }
            CallEvent::Received(status) => Step::Received(status),
            CallEvent::Finished(outcome) => {
                let call = self.calls.remove(&id)?;
                let outcome = outcome.map_err(|failure| call.fail(self, failure));
                return Some((call.progress, Step::Finished(outcome)));
            }
        };
        Some((Arc::clone(&self.calls.get(&id)?.progress), step))
    }
}
