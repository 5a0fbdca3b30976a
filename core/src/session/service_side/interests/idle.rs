//! The watched services without subscribers. They stay for a while, so that queries and reconnecting clients
//! find their lists.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::limits;
use crate::machine::Instant;
use crate::model::memory;
use crate::model::names::DataInfoId;
use crate::session::options::SessionOptions;
use crate::support::budget::MemoryBudget;

use super::watched::WatchedService;

/// The idle services of a core, by the time at which their interest is cancelled.
#[derive(Debug)]
pub(super) struct IdleServices {
    by_expiry: BTreeSet<(Instant, DataInfoId)>,
    capacity: usize,
    memory: Arc<MemoryBudget>,
}

impl IdleServices {
    /// Idle services may take as much memory as the cached bodies.
    pub(super) fn new(options: &SessionOptions) -> Self {
        Self {
            by_expiry: BTreeSet::new(),
            capacity: (options.body_cache_bytes_max / memory::WATCHED_BYTES)
                .clamp(1, limits::IDLE_INTERESTS_MAX),
            memory: Arc::clone(&options.memory),
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.by_expiry.len() < self.capacity && !self.is_memory_needed()
    }

    /// Whether the watched lists are close to the size at which the node refuses further ones.
    fn is_memory_needed(&self) -> bool {
        self.memory.remote_list_bytes() > self.memory.limit() / 4 * 3 && self.memory.is_full()
    }

    pub(super) fn insert(&mut self, now: Instant, id: DataInfoId, watched: &mut WatchedService) {
        let until = now + limits::IDLE_INTEREST_TTL;
        watched.expires_at = Some(until);
        self.by_expiry.insert((until, id));
    }

    pub(super) fn remove(&mut self, id: &DataInfoId, watched: &mut WatchedService) {
        if let Some(until) = watched.expires_at.take() {
            self.by_expiry.remove(&(until, id.clone()));
        }
    }

    /// Restarts the time of an idle service, unless that was done a moment ago.
    pub(super) fn on_used(&mut self, now: Instant, id: &DataInfoId, watched: &mut WatchedService) {
        let recent = limits::IDLE_INTEREST_TTL - limits::IDLE_INTEREST_TTL_WHEN_FULL / 2;
        if watched.expires_at.is_some_and(|at| at.since(now) < recent) {
            self.remove(id, watched);
            self.insert(now, id.clone(), watched);
        }
    }

    /// When the next service is dropped. A full node needs the memory sooner.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let &(expires_at, _) = self.by_expiry.first()?;
        Some(if self.by_expiry.len() > self.capacity || self.is_memory_needed() {
            Instant::default()
        } else if self.memory.is_full() {
            expires_at - limits::IDLE_INTEREST_TTL + limits::IDLE_INTEREST_TTL_WHEN_FULL
        } else {
            expires_at
        })
    }

    pub(super) fn pop_due(&mut self, now: Instant) -> Option<DataInfoId> {
        self.next_timeout().filter(|&at| at <= now)?;
        self.by_expiry.pop_first().map(|(_, id)| id)
    }
}
