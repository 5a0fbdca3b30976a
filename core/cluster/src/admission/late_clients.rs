//! Tells the late registrations of a client that may be returning from those of one that floods.
//!
//! Grace periods last longer while a client that has reconnected cannot register. Both kinds of client
//! can send many requests at once, but a returning one comes to an end. Clients take turns, so a flood
//! alone makes only its own requests late.

use super::RequestSource;
use crate::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::tables::{Seed, SeededMap};

/// The clients whose registrations were recently refused or overdue.
#[derive(Debug)]
pub(super) struct LateClients(SeededMap<RequestSource, LateClient>);

#[derive(Debug)]
struct LateClient {
    late_at: Instant,
    /// Its waiting registrations that have started since the first late one.
    started: u64,
}

impl LateClients {
    pub(super) fn new(seed: Seed) -> Self {
        Self(seed.map())
    }

    /// Records a refused or overdue registration. Returns whether its client may be returning.
    pub(super) fn on_late(&mut self, now: Instant, source: RequestSource) -> bool {
        if let Some(client) = self.0.get_mut(&source) {
            client.late_at = now;
            return client.started < limits::ADMISSION_FLOOD_REGISTRATIONS;
        }
        if self.0.len() < limits::ADMISSION_LATE_CLIENTS_MAX {
            self.0.insert(source, LateClient { late_at: now, started: 0 });
        }
        true
    }

    /// Whether a client that may be returning has had a late registration after this time.
    pub(super) fn was_late_since(&self, time: Instant, source: RequestSource) -> bool {
        let client = self.0.get(&source);
        client.is_some_and(|it| {
            it.late_at > time && it.started < limits::ADMISSION_FLOOD_REGISTRATIONS
        })
    }

    pub(super) fn on_started(&mut self, source: RequestSource, count: u64) {
        if let Some(client) = self.0.get_mut(&source) {
            client.started += count;
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        // In a storm, the clients that have been served make room for the next ones.
        if self.0.len() >= limits::ADMISSION_LATE_CLIENTS_MAX {
            self.0.retain(|_, it| {
                now < it.late_at + limits::HANDSHAKE_CLIENT_TIMEOUT
                    || it.started >= limits::ADMISSION_FLOOD_REGISTRATIONS
            });
        }
        self.0.retain(|_, it| now < it.late_at + limits::ADMISSION_LATE_CLIENT_TTL);
    }
}
