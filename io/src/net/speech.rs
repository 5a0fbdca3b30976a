//! The TLS layer between received bytes and frames. A client's first byte shows whether it uses
//! TLS.
//!
//! A handshake is the most expensive thing that one client can request, so only a few run per turn.
//! A burst of new clients queues up and does not delay pushes.

use std::collections::VecDeque;

use rollcall_core::limits;

use super::transport::Chunk;
use super::{Deadline, EndedBy, Framing, Key, Net, Phase, Reason, Service};
use crate::seldom::Seldom;
use crate::tls::{self, Conversation, Fault, Room};

/// Whether a connection uses TLS.
#[derive(Debug)]
pub(crate) enum Speech {
    /// The client has not sent anything yet.
    Unheard,
    /// Plaintext.
    Plain,
    /// TLS.
    Tls(Box<Conversation>),
}

impl Speech {
    /// Whether application data can be sent.
    pub(crate) fn is_open(&self) -> bool {
        match self {
            Self::Unheard => false,
            Self::Plain => true,
            Self::Tls(conversation) => conversation.is_open(),
        }
    }

    /// Whether TLS control records are waiting to be sent.
    pub(crate) fn owes(&self) -> bool {
        matches!(self, Self::Tls(conversation) if conversation.owes())
    }

    /// Whether a TLS handshake or record is incomplete.
    pub(crate) fn has_begun(&self) -> bool {
        matches!(self, Self::Tls(conversation) if conversation.has_begun())
    }

    /// The memory held by incomplete TLS records.
    pub(crate) fn begun_bytes(&self) -> usize {
        match self {
            Self::Tls(conversation) => conversation.begun_bytes(),
            _ => 0,
        }
    }

    /// Schedules a `close_notify`, if the connection uses TLS.
    pub(crate) fn end(&mut self) {
        if let Self::Tls(conversation) = self {
            conversation.end();
        }
    }
}

/// A core's shared state for TLS connections.
pub(super) struct Tls {
    pub(super) room: Room,
    /// Connections whose handshake waits for a later turn. Each connection is listed once.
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
    /// Starts a turn with the deferred handshakes. Returns false if there were none.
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
            // The wait was not the client's fault, so restart its timers.
            connection.hear_anew(now);
            if connection.phase == Phase::Open {
                self.tls.greeted += 1;
                self.take_in(key, None, service);
            }
            self.update_reading(key);
        }
        had_some
    }

    /// Detects TLS from the first byte. Returns false if the connection was refused.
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

    /// Buffers handshake input for a later turn if this turn's handshake budget is spent. Returns
    /// whether it did.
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

    /// Acts on the TLS state after input: schedules output, or closes the connection.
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
