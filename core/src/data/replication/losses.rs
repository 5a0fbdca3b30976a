//! Records what a shard has dropped or may be missing, until `RepairHandler` has asked for it again.

use std::collections::BTreeMap;

use rollcall_cluster::slots::{Epoch, Slot, TableVersion};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

/// The possible losses of one shard.
#[derive(Debug, Default)]
pub(super) struct Losses {
    /// The sessions whose requests or responses were dropped. Bounded by slots times nodes.
    pub(super) dropped: BTreeMap<(Slot, NodeId), DroppedInput>,
    /// The takeovers that wait for other nodes, and when each last asked them.
    pub(super) takeovers: BTreeMap<(Slot, Epoch), Instant>,
    pub(super) checks_at: Instant,
}

/// What was dropped from one session's stream.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DroppedInput {
    /// The table that the shard needs before it can accept the input.
    pub(super) table_version: TableVersion,
    /// It includes a resync or a digest, which a takeover may be waiting for.
    pub(super) has_resync: bool,
}

impl Losses {
    /// Records that a full queue has dropped a request of a session, or the response to one.
    #[cold]
    pub(super) fn on_dropped(&mut self, slot: Slot, session: NodeId, input: DroppedInput) {
        let dropped = self.dropped.entry((slot, session)).or_default();
        dropped.table_version = dropped.table_version.max(input.table_version);
        dropped.has_resync |= input.has_resync;
    }

    /// A takeover needs no timeout here, because it has its own.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        (!self.dropped.is_empty()).then_some(self.checks_at)
    }
}
