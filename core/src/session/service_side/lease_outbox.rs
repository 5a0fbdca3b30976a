//! The writes of leases that an owner has confirmed to this session. Only the owner and its first replica are known to have them.
//!
//! Each has its date or its old ticket, so sending it again can undo nothing.

use std::collections::VecDeque;

use rollcall_cluster::lease::{SentCall, Standing};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::budget::RemovalAllowance;

use crate::limits;

/// The confirmed writes in the services whose home is this core.
#[derive(Debug, Default)]
pub(super) struct LeaseOutbox {
    /// Each with the time of its confirmation.
    writes: VecDeque<(Instant, SentCall)>,
    pub(super) bytes: usize,
    pub(super) allowance: RemovalAllowance,
    /// No write is dropped for its age before this.
    kept_until: Instant,
}

impl LeaseOutbox {
    pub(super) fn keep(&mut self, now: Instant, write: SentCall) {
        self.bytes += limits::LEASE_BYTES + write.call.text_bytes();
        // Bounded by the allowance, below.
        self.writes.push_back((now, write));
        self.drop_while(|it| 2 * it.bytes > it.allowance.bytes());
    }

    fn drop_while(&mut self, is_due: impl Fn(&Self) -> bool) {
        while is_due(self)
            && let Some((_, oldest)) = self.writes.pop_front()
        {
            self.bytes -= limits::LEASE_BYTES + oldest.call.text_bytes();
        }
        if self.writes.is_empty() {
            self.writes.shrink_to_fit();
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        Some(self.kept_until.max(self.writes.front()?.0 + limits::LEASE_OUTBOX_TIME))
    }

    /// Drops the writes that all replicas have by now. While the node is isolated, no new owner can get them.
    pub(super) fn expire(&mut self, now: Instant, is_isolated: bool) {
        if is_isolated {
            self.kept_until = now + limits::LEASE_OUTBOX_TIME;
        }
        self.drop_while(|it| it.next_timeout().is_some_and(|at| at <= now));
    }

    /// The form in which a resync carries them.
    pub(super) fn stored(&self, now: Instant) -> impl Iterator<Item = SentCall> {
        self.writes.iter().cloned().map(move |(at, mut write)| {
            if let Standing::Confirmed { age, .. } = &mut write.standing {
                *age = now.since(at);
            }
            write.on_waited(now.since(at));
            write
        })
    }
}
