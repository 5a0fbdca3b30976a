//! The state of one connection to a server: what was sent, what is unanswered, and whether the
//! server is alive.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use crate::limits;
use rollcall_protocol::machine::Instant;

use super::registration::{RegistrationKey, RegistrationPhase, RegistrationState};
use super::request::Delivery;

/// The maximum number of unanswered registrations. The next one is sent when a response arrives.
pub(super) const UNANSWERED_MAX: usize = 256;
/// How long an unanswered request may hold back a later change of its publisher.
pub(super) const SUPERSEDED_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct ServerConnection {
    /// The connection number, from 1. It distinguishes what was sent on earlier connections.
    number: u32,
    resend: ResendProgress,
    /// Other registrations to send, and when. Each appears at most once.
    due: BTreeSet<(Instant, RegistrationKey)>,
    unanswered: BTreeMap<u32, PendingRegistration>,
    /// The unanswered requests whose publisher has changed since.
    superseded: BTreeSet<u32>,
    /// When the next heartbeat is due, and how many are unanswered.
    heartbeat_at: Instant,
    missed_heartbeats: u32,
    /// The socket takes no more bytes for now, so no request is sent.
    pub(super) is_congested: bool,
}

/// The progress of sending the registrations that existed when the connection started.
#[derive(Debug)]
enum ResendProgress {
    NotStarted,
    UpTo(RegistrationKey),
    Done,
}

/// A registration request that awaits its response.
#[derive(Debug)]
pub(super) struct PendingRegistration {
    pub(super) registration: RegistrationKey,
    pub(super) version: i64,
    sent_at: Instant,
    /// The request was a oneway removal, and the awaited response is that of the heartbeat after it.
    pub(super) is_oneway: bool,
}

/// The server has stopped answering heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server does not answer heartbeats")]
pub struct HeartbeatTimeout;

impl ServerConnection {
    pub(super) fn new(number: u32, heartbeat_at: Instant) -> Self {
        Self {
            number,
            resend: ResendProgress::NotStarted,
            due: BTreeSet::new(),
            unanswered: BTreeMap::new(),
            superseded: BTreeSet::new(),
            heartbeat_at,
            missed_heartbeats: 0,
            is_congested: false,
        }
    }

    pub(super) fn next_timeout(&self) -> Instant {
        let oldest = self.first_deadline().map(|(at, _)| at);
        let due = match self.resend {
            ResendProgress::Done => self.due.first().map(|(at, _)| *at),
            _ => Some(Instant::default()),
        };
        let due = due.filter(|_| self.has_room());
        let first = oldest.into_iter().chain(due).min();
        first.map_or(self.heartbeat_at, |first| first.min(self.heartbeat_at))
    }

    /// The request that times out first, and when.
    fn first_deadline(&self) -> Option<(Instant, u32)> {
        let firsts = [
            (self.unanswered.keys().next(), limits::CLIENT_RESPONSE_TIMEOUT),
            (self.superseded.first(), SUPERSEDED_TIMEOUT),
        ];
        let deadlines = firsts.into_iter().filter_map(|(request, timeout)| {
            let (&request, pending) = self.unanswered.get_key_value(request?)?;
            Some((pending.sent_at + timeout, request))
        });
        deadlines.min()
    }

    /// Records that the server sent something, and postpones the next heartbeat to the given time.
    pub(super) fn on_received(&mut self, heartbeat_at: Instant) {
        self.heartbeat_at = heartbeat_at;
        self.missed_heartbeats = 0;
    }

    /// Returns whether a heartbeat is due, and counts it. Fails if too many are unanswered.
    pub(super) fn poll_heartbeat(
        &mut self,
        now: Instant,
        interval: Duration,
    ) -> Result<bool, HeartbeatTimeout> {
        if now < self.heartbeat_at {
            return Ok(false);
        }
        if self.missed_heartbeats == limits::CLIENT_MISSED_HEARTBEATS_MAX {
            return Err(HeartbeatTimeout);
        }
        // Count from now, not from the due time, so that a stalled client sends one heartbeat
        // before it gives up.
        self.heartbeat_at = now + interval;
        self.missed_heartbeats += 1;
        Ok(true)
    }

    fn has_room(&self) -> bool {
        self.unanswered.len() < UNANSWERED_MAX && !self.is_congested
    }

    /// Returns the next registration to send.
    pub(super) fn next(
        &mut self,
        now: Instant,
        registrations: &mut BTreeMap<RegistrationKey, RegistrationState>,
    ) -> Option<RegistrationKey> {
        if !self.has_room() {
            return None;
        }
        if self.due.first().is_some_and(|(at, _)| *at <= now) {
            return self.due.pop_first().map(|(_, registration)| registration);
        }
        loop {
            let start = match &self.resend {
                ResendProgress::NotStarted => Bound::Unbounded,
                ResendProgress::UpTo(last) => Bound::Excluded(last),
                ResendProgress::Done => return None,
            };
            let next = registrations.range_mut((start, Bound::Unbounded)).next();
            let Some((registration, state)) = next else {
                self.resend = ResendProgress::Done;
                return None;
            };
            let registration = registration.clone();
            self.resend = ResendProgress::UpTo(registration.clone());
            if state.connection == self.number || state.phase == RegistrationPhase::Refused {
                continue;
            }
            // A subscription that was being removed has already ended with the previous connection.
            if state.boxes.is_none() && registration.is_subscription() {
                if !state.reregister {
                    registrations.remove(&registration);
                    continue;
                }
                state.register_again();
            }
            // What an earlier server had must not be lost unnoticed.
            if state.was_sent {
                state.delivery = Delivery::Acknowledged;
            }
            return Some(registration);
        }
    }

    /// Records that a registration was sent. `awaited` is the request whose response completes it.
    pub(super) fn on_sent(
        &mut self,
        sent_at: Instant,
        awaited: Option<u32>,
        registration: RegistrationKey,
        state: &mut RegistrationState,
    ) {
        state.connection = self.number;
        state.was_sent = true;
        let delivery = std::mem::replace(&mut state.delivery, Delivery::Acknowledged);
        let Some(request) = awaited else {
            state.phase = RegistrationPhase::Unconfirmed;
            return;
        };
        state.phase = RegistrationPhase::Sent;
        state.request = request;
        let pending = PendingRegistration {
            registration,
            version: state.version,
            sent_at,
            is_oneway: delivery == Delivery::Oneway,
        };
        self.unanswered.insert(request, pending);
    }

    /// Removes and returns the pending request that a response or a heartbeat's response completes,
    /// unless it has timed out.
    pub(super) fn take_pending(
        &mut self,
        request: u32,
        is_heartbeat: bool,
    ) -> Option<PendingRegistration> {
        match self.unanswered.entry(request) {
            Entry::Occupied(entry) if entry.get().is_oneway == is_heartbeat => {
                self.superseded.remove(&request);
                Some(entry.remove())
            }
            _ => None,
        }
    }

    /// Schedules a resend of a request that has timed out, and returns its id.
    pub(super) fn retry_timed_out(
        &mut self,
        now: Instant,
        registrations: &mut BTreeMap<RegistrationKey, RegistrationState>,
    ) -> Option<u32> {
        let (_, request) = self.first_deadline().filter(|(at, _)| *at <= now)?;
        self.superseded.remove(&request);
        let registration = self.unanswered.remove(&request)?.registration;
        if let Some(state) = registrations.get_mut(&registration) {
            self.schedule(now, registration, state);
        }
        Some(request)
    }

    /// Schedules a changed registration. It is sent once the previous version is answered or has timed out.
    pub(super) fn on_change(
        &mut self,
        now: Instant,
        registration: RegistrationKey,
        state: &mut RegistrationState,
    ) {
        let is_pending = matches!(state.phase, RegistrationPhase::Due | RegistrationPhase::Sent);
        let is_scheduled = if state.connection == self.number {
            if state.phase == RegistrationPhase::Sent && !registration.is_subscription() {
                self.superseded.insert(state.request);
            }
            is_pending
        } else {
            match &self.resend {
                ResendProgress::NotStarted => true,
                ResendProgress::UpTo(last) => *last < registration,
                ResendProgress::Done => false,
            }
        };
        if !is_scheduled {
            self.schedule(now, registration, state);
        }
    }

    pub(super) fn schedule(
        &mut self,
        at: Instant,
        registration: RegistrationKey,
        state: &mut RegistrationState,
    ) {
        state.connection = self.number;
        state.phase = RegistrationPhase::Due;
        self.due.insert((at, registration));
    }
}
