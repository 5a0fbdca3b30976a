//! Measures the listed publishers whose session node is lost. Their clients are about to need that much
//! memory on the other session nodes.

use rollcall_cluster::deadlines::GraceGroup;
use rollcall_cluster::slots::SlotTable;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::memory::SERVICE_BYTES;
use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::model::publisher::Publisher;

use crate::data::Data;
use crate::data::store::DatumStore;
use crate::limits;

/// The result of the last scan.
#[derive(Debug, Default)]
pub(in crate::data) struct ReturningPublishers {
    bytes: u64,
    next_scan_at: Instant,
}

impl Data {
    /// The memory that the publishers in this shard's own slots need when they return. A large shard
    /// repeats an earlier result, which is usually higher. `None` on a single node.
    pub(crate) fn returning_bytes(&mut self, now: Instant) -> Option<u64> {
        let (cluster, state) = (self.cluster.as_mut()?, &self.state);
        if !state.retention.lost_sessions.has_grace_periods() {
            cluster.returning = ReturningPublishers::default();
        } else if cluster.returning.next_scan_at <= now {
            let publishers = u32::try_from(state.stored.count).unwrap_or(u32::MAX);
            cluster.returning = ReturningPublishers {
                bytes: scan(&state.datums, &cluster.table, cluster.identity.me.node),
                next_scan_at: now + limits::RETURNING_SCAN_PAUSE_PER_PUBLISHER * publishers,
            };
        }
        Some(cluster.returning.bytes)
    }
}

fn scan(datums: &DatumStore, table: &SlotTable, me: NodeId) -> u64 {
    let mut total = 0;
    for (service, datum) in datums.iter() {
        if table.row(table.slot_of(service)).owner != me {
            continue;
        }
        let listed = datum.publishers().iter().map(|it| &**it);
        let lost =
            listed.filter(|it| !it.awaits_client() && GraceGroup::of(it.holder).is_down(table));
        let bytes: usize = lost.map(Publisher::weight).sum();
        if bytes > 0 {
            // The service may be new to the next session node.
            total += (SERVICE_BYTES + service.len() + bytes) as u64;
        }
    }
    total
}
