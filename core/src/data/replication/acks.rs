//! Decides when a replica acknowledges changes.
//!
//! An owner waits only for its first replica and its learner. Any other follower stays silent, and
//! reports its position when a table gives it one of those roles. Snapshots are always
//! acknowledged, because they are flow-controlled.

use rollcall_cluster::peer_message::PeerPayload;
use rollcall_cluster::slots::{Epoch, Slot, SlotTable, TableVersion};

use super::cluster::ShardCluster;
use crate::data::Effect;

/// Whether an owner that sent changes under its table `owner_table` may wait for this node.
pub(super) fn is_awaited(
    cluster: &ShardCluster,
    slot: Slot,
    epoch: Epoch,
    owner_table: TableVersion,
) -> bool {
    let row = cluster.table.row(slot);
    let follower = row.asynchronous_follower(cluster.identity.me.node);
    // The role is the same in all tables from `since` to the current one.
    let tables = follower.map(|it| it.since..=cluster.table.version());
    row.epoch != epoch || tables.is_none_or(|it| !it.contains(&owner_table))
}

/// The acknowledgement that is due because this node was a silent follower in the previous table.
pub(super) fn after_promotion(
    cluster: &ShardCluster,
    slot: Slot,
    previous: &SlotTable,
) -> Option<Effect> {
    let (me, row) = (cluster.identity.me.node, cluster.table.row(slot));
    previous.row(slot).asynchronous_follower(me)?;
    if !row.has_replica_on(me) || row.asynchronous_follower(me).is_some() {
        return None;
    }
    let replica = cluster.roles(slot).replica.as_ref();
    let replica = replica.filter(|it| it.follows(row.owner, row.epoch))?;
    let (attempt, position) = replica.progress()?;
    let content = PeerPayload::ReplicaAck { attempt, position };
    Some(cluster.to_peer(row.owner, slot, row.epoch, content))
}
