//! The slots of a core whose owner cannot answer while this node is isolated.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_cluster::slots::{Slot, SlotRow, SlotTable};
use rollcall_protocol::model::names::{DataInfoId, Incarnation, NodeId};
use rollcall_protocol::model::publisher::Holder;
use rollcall_protocol::model::version::DegradedIssuer;

use crate::session::identity::SessionIdentity;

/// The degraded slots of this core, and what decides them.
#[derive(Debug, Default)]
pub(in crate::session) struct DegradedSlots {
    /// `None` on a standalone node.
    pub(in crate::session) table: Option<Arc<SlotTable>>,
    /// Empty unless this node is isolated.
    pub(in crate::session) unreachable: BTreeSet<NodeId>,
    degraded: BTreeSet<Slot>,
}

/// The slots that entered or left degraded mode.
#[derive(Debug)]
pub(in crate::session) struct SlotChanges {
    pub(in crate::session) degraded: BTreeSet<Slot>,
    pub(in crate::session) healed: BTreeSet<Slot>,
}

impl DegradedSlots {
    /// Whether the slot of a service is degraded.
    #[inline]
    pub(in crate::session) fn contains(&self, id: &DataInfoId) -> bool {
        let has_slot = |table: &Arc<SlotTable>| self.degraded.contains(&table.slot_of(id));
        !self.degraded.is_empty() && self.table.as_ref().is_some_and(has_slot)
    }

    /// Whether another node that this one reaches has the slot of a service.
    pub(super) fn reaches_copy(&self, id: &DataInfoId, identity: &SessionIdentity) -> bool {
        let me = identity.me.node;
        self.table.as_ref().is_some_and(|table| {
            table.session(me) == Some(Incarnation(identity.incarnation))
                && table
                    .row(table.slot_of(id))
                    .holders()
                    .any(|it| it != me && !self.unreachable.contains(&it))
        })
    }

    /// Whether this node reaches no other session node.
    pub(super) fn is_only_session(&self, me: NodeId) -> bool {
        let mut sessions = self.table.iter().flat_map(|table| table.sessions());
        sessions.all(|session| session.node == me || self.unreachable.contains(&session.node))
    }

    /// Whether the cluster has removed the session of a connection.
    pub(super) fn was_removed(&self, holder: Holder) -> bool {
        let is_listed =
            |it: &Arc<SlotTable>| it.session(holder.node) == Some(Incarnation(holder.incarnation));
        !holder.is_owner()
            && !holder.is_same_node(Holder::RESTORED)
            && !self.table.as_ref().is_none_or(is_listed)
    }

    /// The issuer of a service's versions, if its slot is degraded.
    pub(super) fn issuer(
        &self,
        id: &DataInfoId,
        identity: &SessionIdentity,
        is_saved: bool,
    ) -> Option<DegradedIssuer> {
        let table = self.table.as_ref().filter(|_| self.contains(id))?;
        let epoch = table.row(table.slot_of(id)).epoch;
        // The previous process may have issued versions from the same table.
        let ownership = epoch.0.wrapping_sub(u64::from(is_saved));
        Some(DegradedIssuer::new(identity.me.node, ownership))
    }

    /// Decides the slots again, after the table or the unreachable nodes have changed.
    pub(in crate::session) fn update(&mut self, identity: &SessionIdentity) -> SlotChanges {
        let degraded = self.select(identity);
        let previous = std::mem::replace(&mut self.degraded, degraded);
        SlotChanges { degraded: &self.degraded - &previous, healed: &previous - &self.degraded }
    }

    fn select(&self, identity: &SessionIdentity) -> BTreeSet<Slot> {
        let Some(table) = self.table.as_ref().filter(|_| !self.unreachable.is_empty()) else {
            return BTreeSet::new();
        };
        // No owner listens to a session that the table does not list.
        let is_listed = table.session(identity.me.node) == Some(Incarnation(identity.incarnation));
        let rows = table.rows();
        rows.filter(|(slot, _)| slot.core(identity.cores) == identity.me.core)
            .filter(|(_, row)| !is_listed || self.is_blocked(table, row))
            .map(|(slot, _)| slot)
            .collect()
    }

    /// Whether the owner is unreachable, or may be waiting for a node that is.
    fn is_blocked(&self, table: &SlotTable, row: &SlotRow) -> bool {
        let learner = row.learner().map(|it| it.node);
        let awaited = [Some(row.owner), row.first_replica, learner, row.handoff_from];
        let sessions = table.sessions().iter().map(|it| it.node).filter(|_| row.awaits_sessions());
        let mut awaited = awaited.into_iter().flatten().chain(sessions);
        awaited.any(|node| self.unreachable.contains(&node))
    }
}
