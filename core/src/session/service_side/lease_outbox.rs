//! The writes of leases that an owner has confirmed to this session. Only the owner and its first replica are known to have them.
//!
//! Each has its date, so sending it again can undo nothing.

use std::collections::VecDeque;
use std::sync::Arc;

use rollcall_cluster::lease::{LeaseCall, LeaseDate, Standing, StoredWrite};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::RemovalAllowance;

use crate::limits;

#[derive(Debug)]
pub(super) struct ConfirmedWrite {
    pub(super) call: Arc<LeaseCall>,
    pub(super) date: LeaseDate,
    pub(super) version: DatumVersion,
    pub(super) at: Instant,
}

/// The confirmed writes in the services whose home is this core.
#[derive(Debug, Default)]
pub(super) struct LeaseOutbox {
    /// The oldest is first.
    pub(super) writes: VecDeque<ConfirmedWrite>,
    pub(super) bytes: usize,
    pub(super) allowance: RemovalAllowance,
    /// No write is dropped for its age before this.
    kept_until: Instant,
}

impl LeaseOutbox {
    pub(super) fn push(&mut self, write: ConfirmedWrite) {
        self.bytes += limits::LEASE_BYTES + write.call.text_bytes();
        // Bounded by the allowance, below.
        self.writes.push_back(write);
        self.drop_while(|it| 2 * it.bytes > it.allowance.bytes());
    }

    fn drop_while(&mut self, is_due: impl Fn(&Self) -> bool) {
        while is_due(self)
            && let Some(oldest) = self.writes.pop_front()
        {
            self.bytes -= limits::LEASE_BYTES + oldest.call.text_bytes();
        }
        if self.writes.is_empty() {
            self.writes.shrink_to_fit();
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        Some(self.kept_until.max(self.writes.front()?.at + limits::LEASE_OUTBOX_TIME))
    }

    /// Drops the writes that all replicas have by now. While the node is isolated, no new owner can get them.
    pub(super) fn expire(&mut self, now: Instant, is_isolated: bool) {
        if is_isolated {
            self.kept_until = now + limits::LEASE_OUTBOX_TIME;
        }
        self.drop_while(|it| it.next_timeout().is_some_and(|at| at <= now));
    }

    /// The form in which a resync carries them.
    pub(super) fn stored(&self, now: Instant) -> impl Iterator<Item = StoredWrite> {
        self.writes.iter().map(move |&ConfirmedWrite { ref call, date, version, at }| StoredWrite {
            call: Arc::clone(call),
            standing: Standing::Confirmed { date, version, age: now.since(at) },
        })
    }
}
