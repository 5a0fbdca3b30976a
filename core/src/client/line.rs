//! The state of one connection to a server: what was sent, what is unanswered, and whether the
//! server is alive.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use crate::limits;
use crate::machine::Instant;

use super::registration::{Phase, Registration, Standing};

/// The maximum number of unanswered registrations. The next one is sent when a response arrives.
pub(super) const UNANSWERED_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Line {
    /// The connection number, from 1. It distinguishes what was sent on earlier connections.
    number: u32,
    told_up_to: Told,
    /// Other registrations to send, and when. Each appears at most once.
    due: BTreeSet<(Instant, Registration)>,
    unanswered: BTreeMap<u32, Asked>,
    /// When the next heartbeat is due, and how many are unanswered.
    beats_at: Instant,
    beats: u32,
}

/// The progress of sending the registrations that existed when the connection started.
#[derive(Debug)]
enum Told {
    Nothing,
    UpTo(Registration),
    Everything,
}

/// A registration request that awaits its response.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) registration: Registration,
    pub(super) version: i64,
    at: Instant,
}

/// The server has stopped answering heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server does not answer heartbeats")]
pub struct Silent;

impl Line {
    pub(super) fn new(number: u32, beats_at: Instant) -> Self {
        Self {
            number,
            told_up_to: Told::Nothing,
            due: BTreeSet::new(),
            unanswered: BTreeMap::new(),
            beats_at,
            beats: 0,
        }
    }

    pub(super) fn next_timeout(&self) -> Instant {
        let oldest = self.unanswered.first_key_value();
        let oldest = oldest.map(|(_, asked)| asked.at + limits::CLIENT_ANSWER_MAX);
        let due = match self.told_up_to {
            Told::Everything => self.due.first().map(|(at, _)| *at),
            _ => Some(Instant::default()),
        };
        let due = due.filter(|_| self.has_room());
        let first = oldest.into_iter().chain(due).min();
        first.map_or(self.beats_at, |first| first.min(self.beats_at))
    }

    /// Records that the server sent something, and postpones the next heartbeat to the given time.
    pub(super) fn is_heard(&mut self, beats_at: Instant) {
        self.beats_at = beats_at;
        self.beats = 0;
    }

    /// Returns whether a heartbeat is due, and counts it. Fails if too many are unanswered.
    pub(super) fn is_to_be_asked(
        &mut self,
        now: Instant,
        silence: Duration,
    ) -> Result<bool, Silent> {
        if now < self.beats_at {
            return Ok(false);
        }
        if self.beats == limits::CLIENT_BEATS_MISSED_MAX {
            return Err(Silent);
        }
        // Count from now, not from the due time, so that a stalled client sends one heartbeat
        // before it gives up.
        self.beats_at = now + silence;
        self.beats += 1;
        Ok(true)
    }

    fn has_room(&self) -> bool {
        self.unanswered.len() < UNANSWERED_MAX
    }

    /// Returns the next registration to send.
    pub(super) fn next(
        &mut self,
        now: Instant,
        registrations: &mut BTreeMap<Registration, Standing>,
    ) -> Option<Registration> {
        if !self.has_room() {
            return None;
        }
        if self.due.first().is_some_and(|(at, _)| *at <= now) {
            return self.due.pop_first().map(|(_, registration)| registration);
        }
        loop {
            let behind = match &self.told_up_to {
                Told::Nothing => Bound::Unbounded,
                Told::UpTo(last) => Bound::Excluded(last),
                Told::Everything => return None,
            };
            let next = registrations.range_mut((behind, Bound::Unbounded)).next();
            let Some((registration, standing)) = next else {
                self.told_up_to = Told::Everything;
                return None;
            };
            let registration = registration.clone();
            self.told_up_to = Told::UpTo(registration.clone());
            if standing.connection == self.number || standing.phase == Phase::Refused {
                continue;
            }
            // A subscription that was being removed has already ended with the previous connection.
            if standing.boxes.is_none() && registration.listens() {
                if !standing.returns {
                    registrations.remove(&registration);
                    continue;
                }
                standing.come_back();
            }
            return Some(registration);
        }
    }

    /// Records that a registration was sent.
    pub(super) fn has_asked(
        &mut self,
        at: Instant,
        request: u32,
        registration: Registration,
        standing: &mut Standing,
    ) {
        standing.connection = self.number;
        standing.phase = Phase::Asked;
        let version = standing.version;
        let asked = Asked {
            registration,
            version,
            at,
        };
        self.unanswered.insert(request, asked);
    }

    /// Removes and returns the pending request with this id, unless it has timed out.
    pub(super) fn answered(&mut self, request: u32) -> Option<Asked> {
        self.unanswered.remove(&request)
    }

    /// Schedules a resend of the requests that have timed out.
    pub(super) fn give_up_waiting(
        &mut self,
        now: Instant,
        registrations: &mut BTreeMap<Registration, Standing>,
    ) {
        while let Some(oldest) = self.unanswered.first_entry() {
            if now < oldest.get().at + limits::CLIENT_ANSWER_MAX {
                return;
            }
            let Asked { registration, .. } = oldest.remove();
            if let Some(standing) = registrations.get_mut(&registration) {
                self.say_at(now, registration, standing);
            }
        }
    }

    /// Schedules a changed registration. It is sent once the previous version is answered.
    pub(super) fn change(
        &mut self,
        now: Instant,
        registration: Registration,
        standing: &mut Standing,
    ) {
        let is_under_way = matches!(standing.phase, Phase::Due | Phase::Asked);
        let has_its_turn = if standing.connection == self.number {
            is_under_way
        } else {
            match &self.told_up_to {
                Told::Nothing => true,
                Told::UpTo(last) => *last < registration,
                Told::Everything => false,
            }
        };
        if !has_its_turn {
            self.say_at(now, registration, standing);
        }
    }

    pub(super) fn say_at(
        &mut self,
        at: Instant,
        registration: Registration,
        standing: &mut Standing,
    ) {
        standing.connection = self.number;
        standing.phase = Phase::Due;
        self.due.insert((at, registration));
    }
}
