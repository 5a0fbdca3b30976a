//! Chooses where the list for a query comes from.
//!
//! The home core answers at once only from the pinned lists, the view or a checked copy. For the other
//! sources the query subscribes, and gets the list that every subscriber gets.

use rollcall_protocol::model::names::DataInfoId;

use super::ServiceSide;
use crate::session::context::SessionContext;

/// The source of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListSource {
    /// The list from the time when pushes were stopped (`pinned.rs`).
    Pinned,
    /// The last known list, with the changes that this isolated node has confirmed (`degraded.rs`).
    Degraded,
    /// The view of a watched service, which follows its owner (`interests.rs`).
    View,
    /// The list of another data center, if the local one is empty (`failover.rs`).
    Remote,
    /// The copy in this core's shard, once the owner has checked its version (`copy_reads.rs`).
    CheckedCopy,
    /// A list that the owner sends, or a replica's copy if the owner is late (`reads.rs`).
    OwnerOrReplica,
}

/// How far a query has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueryStage {
    Arrived,
    /// It has arrived from a client whose pushes are stopped.
    Stopped,
    /// The owner has confirmed this core's copy. Anything may have changed while it did.
    Checked,
}

impl ServiceSide {
    #[inline]
    pub(super) fn list_source(
        &self,
        context: &SessionContext,
        service: &DataInfoId,
        stage: QueryStage,
    ) -> ListSource {
        if stage == QueryStage::Stopped {
            return ListSource::Pinned;
        }
        if self.degraded.slots.contains(service) {
            return ListSource::Degraded;
        }
        let is_watched = self.interests.is_watched(service);
        // A view already has the remote instances, and a read of it waits for a new version.
        if is_watched && stage == QueryStage::Arrived {
            ListSource::View
        } else if self.failover_centers.iter().any(|it| it.is_failover_for(service)) {
            ListSource::Remote
        } else if self.pinned.is_active() || self.refreshes.contains(service) {
            ListSource::OwnerOrReplica
        } else if is_watched {
            // The client may have got a later version from the view than the copy has.
            ListSource::View
        } else if stage == QueryStage::Checked || self.has_checkable_copy(context, service) {
            ListSource::CheckedCopy
        } else {
            ListSource::OwnerOrReplica
        }
    }

    fn has_checkable_copy(&self, context: &SessionContext, service: &DataInfoId) -> bool {
        let Some(cluster) = &self.cluster else {
            return self.has_joined(context);
        };
        let (me, row) =
            (context.identity.me.node, cluster.table.row(cluster.table.slot_of(service)));
        row.owner == me || row.has_replica_on(me) && !self.reads.silent_peers.contains(&row.owner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rollcall_cluster::slots::{SessionNode, SlotRow, SlotTable, TableVersion};
    use rollcall_meta_core::centers::{Center, CenterOptions};
    use rollcall_protocol::machine::Instant;
    use rollcall_protocol::model::names::{CoreId, Incarnation, NodeCore, NodeId};
    use rollcall_protocol::support::tables::Seed;

    use super::super::SessionCluster;
    use super::ListSource::*;
    use super::*;
    use crate::engine::tests::fixture::member;
    use crate::query::topic::Projection;
    use crate::session::{Session, SessionIdentity};

    const ME: NodeId = NodeId(1);
    const OWNER: NodeId = NodeId(2);
    const SEED: Seed = Seed(1);

    type Condition = fn(&mut Session);

    fn service() -> DataInfoId {
        DataInfoId::new("shop", "instance", "group")
    }

    fn join(session: &mut Session, first_replica: Option<NodeId>) {
        let incarnation = Incarnation(7);
        let members = [ME, OWNER].map(|node| member(node, incarnation)).into();
        let sessions = [ME, OWNER].map(|node| SessionNode { node, incarnation }).into();
        let rows = vec![SlotRow { first_replica, ..SlotRow::owned_by(OWNER) }; 256];
        let table = Arc::new(SlotTable::new(TableVersion::default(), members, sessions, rows));
        let side = &mut session.service_side;
        side.degraded.slots.table = Some(Arc::clone(&table));
        side.cluster =
            Some(Box::new(SessionCluster::new(SEED, table, &session.context.options.memory)));
    }

    #[test]
    fn each_combination_of_conditions_has_one_source() {
        let replica: Condition = |it| join(it, Some(ME));
        let no_copy: Condition = |it| join(it, None);
        let unjoined: Condition = |it| it.context.options.is_cluster_node = true;
        let silent: Condition = |it| it.service_side.set_silent_peers(vec![OWNER]);
        let stopped: Condition = |it| it.service_side.pin_lists(true);
        let refreshed: Condition = |it| it.service_side.refreshes.on_change(&service(), None);
        let isolated: Condition = |it| {
            it.service_side.degraded.slots.unreachable.insert(OWNER);
            it.service_side.degraded.slots.update(&it.context.identity);
        };
        let watched: Condition = |it| {
            let (now, actions) = (Instant::default(), &mut Vec::new());
            it.service_side.interests.watch(now, CoreId(0), service(), Projection::Json, actions);
        };
        let failover: Condition = |it| {
            let options =
                CenterOptions { failover: vec!["shop".into()], rank: 1, is_paused: false };
            let center = Center::new("west".into(), vec!["a:1".into()]);
            it.service_side.failover_centers.push(Center { options, ..center });
        };
        // The source when a query arrives, and after the check of a copy.
        let cases: [(&[Condition], _); 14] = [
            (&[], [CheckedCopy, CheckedCopy]),
            (&[replica], [CheckedCopy, CheckedCopy]),
            (&[replica, silent], [OwnerOrReplica, CheckedCopy]),
            (&[no_copy], [OwnerOrReplica, CheckedCopy]),
            (&[unjoined], [OwnerOrReplica, CheckedCopy]),
            (&[stopped], [OwnerOrReplica, OwnerOrReplica]),
            (&[refreshed], [OwnerOrReplica, OwnerOrReplica]),
            (&[failover], [Remote, Remote]),
            (&[replica, isolated], [Degraded, Degraded]),
            (&[watched, no_copy], [View, View]),
            (&[watched, stopped], [View, OwnerOrReplica]),
            (&[watched, refreshed], [View, OwnerOrReplica]),
            (&[watched, failover], [View, Remote]),
            (&[watched, failover, replica, isolated], [Degraded, Degraded]),
        ];
        for (number, (conditions, expected)) in cases.into_iter().enumerate() {
            let identity = SessionIdentity::new(NodeCore { node: ME, core: CoreId(0) }, 7, 1);
            let mut session = Session::new(identity, SEED);
            conditions.iter().for_each(|set| set(&mut session));
            let source =
                |stage| session.service_side.list_source(&session.context, &service(), stage);

            assert_eq!(
                [QueryStage::Arrived, QueryStage::Checked].map(source),
                expected,
                "{number}"
            );
            assert_eq!(source(QueryStage::Stopped), Pinned, "{number}");
        }
    }
}
