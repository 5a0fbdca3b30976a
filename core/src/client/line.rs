//! A connection of a client to a server: what that was told, what it has yet to answer, and whether it lives.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use crate::limits;
use crate::machine::Instant;

use super::registration::{Phase, Registration, Standing};

/// So many registrations wait for their answers at a time; the next is said when one has come.
pub(super) const UNANSWERED_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Line {
    /// Counted from 1, so that what was said on an earlier one is known as such.
    number: u32,
    told_up_to: Told,
    /// What else is to be said, and when. Each registration stands here once at most.
    due: BTreeSet<(Instant, Registration)>,
    unanswered: BTreeMap<u32, Asked>,
    /// When it has been silent for too long, and how often it has.
    beats_at: Instant,
    beats: u32,
}

/// How much of what was there when it began the server was told.
#[derive(Debug)]
enum Told {
    Nothing,
    UpTo(Registration),
    Everything,
}

/// What a server was asked.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) registration: Registration,
    pub(super) version: i64,
    at: Instant,
}

/// A server gives no sign of life any more.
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

    /// The server has said something: it lives, and is asked whether it does at that time at the earliest.
    pub(super) fn is_heard(&mut self, beats_at: Instant) {
        self.beats_at = beats_at;
        self.beats = 0;
    }

    /// Whether it was silent for so long that it is to be asked for a sign of life.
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
        // From now, not from when it was due: who stood still for long asks once before it judges.
        self.beats_at = now + silence;
        self.beats += 1;
        Ok(true)
    }

    fn has_room(&self) -> bool {
        self.unanswered.len() < UNANSWERED_MAX
    }

    /// What is to be said next.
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
            // What listens and was being taken back has ended with the connection before.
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

    /// It was said.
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

    /// What this answers; nothing if nobody waits for it any more.
    pub(super) fn answered(&mut self, request: u32) -> Option<Asked> {
        self.unanswered.remove(&request)
    }

    /// Has said again what was not answered for too long.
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

    /// A registration has changed: it is said as soon as the one before is answered.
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
