//! TLS between what the kernel brings and frames. Whether a client speaks it is known with its first byte.
//!
//! Agreeing on keys takes a core longer than anything else that one client can ask, so only a few do so in a turn: a storm of newcomers waits
//! for its turn, and nobody's pushes wait for the storm.

use std::collections::VecDeque;

use rollcall_core::limits;

use super::transport::Chunk;
use super::{Deadline, EndedBy, Framing, Key, Net, Phase, Reason, Service};
use crate::seldom::Seldom;
use crate::tls::{self, Conversation, Fault, Room};

/// How a client speaks.
#[derive(Debug)]
pub(crate) enum Speech {
    /// It has not said anything yet.
    Unheard,
    /// In the clear.
    Plain,
    /// With TLS.
    Tls(Box<Conversation>),
}

impl Speech {
    /// Whether anything can be said to it.
    pub(crate) fn is_open(&self) -> bool {
        match self {
            Self::Unheard => false,
            Self::Plain => true,
            Self::Tls(conversation) => conversation.is_open(),
        }
    }

    /// Whether TLS itself has something to say to it.
    pub(crate) fn owes(&self) -> bool {
        matches!(self, Self::Tls(conversation) if conversation.owes())
    }

    /// Whether something was begun of which no frame can be told yet.
    pub(crate) fn has_begun(&self) -> bool {
        matches!(self, Self::Tls(conversation) if conversation.has_begun())
    }

    /// Memory for that.
    pub(crate) fn begun_bytes(&self) -> usize {
        match self {
            Self::Tls(conversation) => conversation.begun_bytes(),
            _ => 0,
        }
    }

    /// The client is to be told that nothing follows, where there is a word for that.
    pub(crate) fn end(&mut self) {
        if let Self::Tls(conversation) = self {
            conversation.end();
        }
    }
}

/// What a core needs for those that speak TLS.
pub(super) struct Tls {
    pub(super) room: Room,
    /// Those whose words wait for a turn in which fewer agree on keys. Each connection is there once.
    waiting: VecDeque<Key>,
    greeted: usize,
    complaints: Seldom,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            room: Room::default(),
            waiting: VecDeque::new(),
            greeted: 0,
            complaints: Seldom::new(limits::TLS_FAULTS_TOLD, limits::TLS_FAULTS_TOLD_IN),
        }
    }
}

impl Tls {
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }
}

impl<F: Framing> Net<F> {
    /// Begins a turn with those that had to wait to agree on keys. False if there were none.
    pub(super) fn greet_waiting<S: Service<F>>(&mut self, service: &mut S) -> bool {
        self.tls.greeted = 0;
        let had_some = self.tls.has_waiting();
        while self.tls.greeted < limits::TLS_GREETINGS_PER_TURN
            && let Some(key) = self.tls.waiting.pop_front()
        {
            let now = self.now;
            let Some(connection) = self.slots.find(key) else {
                continue;
            };
            connection.stops.in_line = false;
            // What we did not take was not late.
            connection.hear_anew(now);
            if connection.phase == Phase::Open {
                self.tls.greeted += 1;
                self.take_in(key, None, service);
            }
            self.update_reading(key);
        }
        had_some
    }

    /// Learns from its first byte how a client speaks. False if it may not speak so, and goes.
    pub(super) fn meet(&mut self, key: Key, first: u8) -> bool {
        let Some(connection) = self.slots.find(key) else {
            return false;
        };
        let speaks_tls = first == tls::FIRST_BYTE;
        match &self.settings.tls {
            Some(port) if speaks_tls => {
                let Some(conversation) = port.converse() else {
                    self.cut(key, EndedBy::Us(Reason::LocalError));
                    return false;
                };
                connection.speech = Speech::Tls(Box::new(conversation));
                self.traffic.tls_opened += 1;
                self.schedule(key, Deadline::Frame);
            }
            Some(port) if port.is_required => {
                let peer = connection.peer;
                self.traffic.refused_plain += 1;
                if let Some(unsaid) = self.tls.complaints.pass() {
                    tracing::warn!(target: "rollcall_io::net::speech", %peer, unsaid, "connection refused: the client sent plaintext where TLS is required");
                }
                self.cut(key, EndedBy::Us(Reason::BadFrame));
                return false;
            }
            _ => connection.speech = Speech::Plain,
        }
        true
    }

    /// Keeps what came of a client that is to agree on keys, if enough others do so in this turn.
    pub(super) fn put_off(&mut self, key: Key, chunk: &Chunk) -> bool {
        let Some(connection) = self.slots.find(key) else {
            return false;
        };
        let Speech::Tls(conversation) = &mut connection.speech else {
            return false;
        };
        if !conversation.is_greeting() {
            return false;
        }
        if self.tls.greeted < limits::TLS_GREETINGS_PER_TURN && !self.tls.has_waiting() {
            self.tls.greeted += 1;
            return false;
        }
        let held = conversation.begun_bytes();
        conversation.keep(self.transport.bytes(chunk));
        self.partial_bytes = self.partial_bytes + conversation.begun_bytes() - held;
        if !std::mem::replace(&mut connection.stops.in_line, true) {
            // Bounded by the connections: each is there once.
            self.tls.waiting.push_back(key);
            self.update_reading(key);
        }
        self.bound_partials();
        true
    }

    /// Does what TLS wants after something came.
    pub(super) fn after_records(&mut self, key: Key, outcome: Result<(), Fault>) {
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        let is_over = matches!(&connection.speech, Speech::Tls(it) if it.is_over());
        let waits = connection.out.as_ref().is_some_and(|out| out.owed() > 0);
        if connection.speech.owes() || waits && connection.speech.is_open() {
            self.mark_dirty(key);
        }
        let Err(fault) = outcome else {
            if is_over {
                self.on_receive_ended(key, None);
            }
            return self.schedule(key, Deadline::Frame);
        };
        self.traffic.tls_faults += 1;
        let peer = self.slots.find(key).map(|connection| connection.peer);
        if let (Some(peer), Some(unsaid)) = (peer, self.tls.complaints.pass()) {
            tracing::warn!(target: "rollcall_io::net::speech", %peer, reason = %fault, unsaid, "TLS failed, closing");
        }
        self.end(key, EndedBy::Us(Reason::BadFrame));
    }
}
