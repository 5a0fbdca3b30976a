//! Grace periods in a cluster. Publishers that no live session holds stay listed for a while: the
//! clients of a failed session node are moving to other nodes, and after a restart of the whole
//! cluster all clients are reconnecting.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::slots::{SessionNode, Slot, SlotTable};
use crate::history::Cause;
use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::{Incarnation, NodeId};
use crate::model::publisher::Holder;

use crate::data::datum::Datum;
use crate::data::report::DataReport;
use crate::data::topology::Topology;
use crate::data::{Effect, ShardWriter};

/// The claims that share a grace period: those of one kind of client at one incarnation of a session
/// node. Publishers replayed from a journal are in the group of `Holder::RESTORED`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::data) struct GraceGroup {
    node: NodeId,
    incarnation: Incarnation,
    is_grpc: bool,
}

impl GraceGroup {
    fn of(holder: Holder) -> Self {
        Self {
            node: holder.node,
            incarnation: Incarnation(holder.incarnation),
            is_grpc: holder.connect_id.is_grpc(),
        }
    }

    fn is_down(self, table: &SlotTable) -> bool {
        table.session(self.node) != Some(self.incarnation)
    }

    /// An operator who has shortened the grace period wants that for all clients.
    fn length(self, configured: Duration) -> Duration {
        if self.is_grpc && configured >= limits::GRACE {
            configured.max(limits::NACOS_GRACE_MIN)
        } else {
            configured
        }
    }
}

/// When the claims of sessions that are down expire.
#[derive(Debug, Default)]
pub(super) struct GracePeriods {
    deadlines: BTreeMap<GraceGroup, Instant>,
    replayed: Option<ReplayedGrace>,
    /// Until when a lost session may return with the claims that it has accepted meanwhile.
    pub(super) return_expected_until: Instant,
}

/// How long publishers stay listed without a live session.
#[derive(Clone, Copy, Debug)]
pub(super) struct GraceLengths {
    /// For those of a session node that is gone.
    pub(super) session: Duration,
    /// For those that were replayed from a journal.
    pub(super) restart: Duration,
}

/// The grace period of publishers that were replayed from journals and await their clients.
#[derive(Clone, Copy, Debug)]
struct ReplayedGrace {
    /// The number of publishers awaited at the start.
    awaited: usize,
    /// The period is not extended beyond this.
    deadline_max: Instant,
}

impl GracePeriods {
    /// Starts a grace period, unless it is running.
    fn start(&mut self, group: GraceGroup, deadline: Instant) {
        self.deadlines.entry(group).or_insert(deadline);
    }

    /// Starts the grace periods of a session that has left the table.
    pub(super) fn on_lost(&mut self, now: Instant, session: &SessionNode, grace: Duration) {
        self.return_expected_until = now + limits::MISSING_NODE_TTL;
        for is_grpc in [false, true] {
            let group = GraceGroup {
                node: session.node,
                incarnation: session.incarnation,
                is_grpc,
            };
            self.start(group, now + group.length(grace));
        }
    }

    /// Starts grace periods for the claims in `datums` whose sessions are not in the table.
    pub(super) fn start_for<'a>(
        &mut self,
        now: Instant,
        lengths: GraceLengths,
        table: &SlotTable,
        datums: impl Iterator<Item = &'a Datum>,
    ) {
        let (mut down, mut awaited) = (BTreeSet::new(), 0);
        for datum in datums {
            awaited += datum.awaited_count as usize;
            down.extend(datum.claims().map(|claim| GraceGroup::of(claim.holder)));
        }
        down.retain(|group| group.is_down(table));
        down.remove(&GraceGroup::of(Holder::RESTORED));
        for group in down {
            self.start(group, now + group.length(lengths.session));
        }
        if awaited > 0 {
            self.start(GraceGroup::of(Holder::RESTORED), now + lengths.restart);
            let replayed = self.replayed.get_or_insert(ReplayedGrace {
                awaited: 0,
                deadline_max: now + lengths.restart.max(limits::RESTART_GRACE_MAX),
            });
            replayed.awaited += awaited;
        }
    }

    /// A session that is up in the same incarnation was never down: a cluster that restarted from
    /// an older table did not know it yet.
    pub(super) fn cancel_for_live_sessions(&mut self, table: &SlotTable) {
        self.deadlines.retain(|group, _| group.is_down(table));
    }

    /// Whether the session of `holder` is in its grace period.
    pub(super) fn contains(&self, holder: Holder) -> bool {
        self.deadlines.contains_key(&GraceGroup::of(holder))
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.deadlines.values().copied().min()
    }

    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<GraceGroup> {
        let expired = self
            .deadlines
            .extract_if(.., |_, deadline| *deadline <= now);
        expired.map(|(session, _)| session).collect()
    }

    /// Extends the grace period of replayed publishers if most are missing, which points to a
    /// network fault.
    fn try_extend(&mut self, now: Instant, grace: Duration, missing: usize) -> Option<DataReport> {
        let ReplayedGrace {
            awaited,
            deadline_max,
        } = self.replayed?;
        let is_most_missing =
            awaited >= limits::RESTART_GRACE_PUBLISHERS_MIN && missing * 2 > awaited;
        if !is_most_missing || now >= deadline_max {
            return None;
        }
        self.start(
            GraceGroup::of(Holder::RESTORED),
            (now + grace).min(deadline_max),
        );
        Some(DataReport::RestartGraceExtended { missing, awaited })
    }
}

/// Removes the publishers whose grace period has ended.
pub(in crate::data) struct GraceHandler<'a, T> {
    pub(in crate::data) writer: ShardWriter<'a, T>,
    /// The slots in which this shard is the complete owner.
    pub(in crate::data) slots: &'a [Slot],
}

impl<T: Topology> GraceHandler<'_, T> {
    /// Removes the claims of the `expired` sessions.
    pub(in crate::data) fn on_expired(
        &mut self,
        now: Now,
        mut expired: Vec<GraceGroup>,
        out: &mut Vec<Effect>,
    ) {
        let replayed = GraceGroup::of(Holder::RESTORED);
        if expired.contains(&replayed) {
            out.push(Effect::Report(self.expire_replayed(now)));
            expired.retain(|session| *session != replayed);
        }
        for &slot in self.slots {
            let is_expired = |holder: Holder| expired.contains(&GraceGroup::of(holder));
            let removals = self
                .writer
                .state
                .datums
                .removals_in(slot, is_expired, false);
            for (data_info_id, register_id, removal) in removals {
                let (writer, cause) = (&mut self.writer, Cause::GraceExpired);
                writer.remove(now, data_info_id, register_id, &removal, cause);
            }
        }
    }

    /// Removes the replayed publishers that have not come back, or extends their grace period.
    fn expire_replayed(&mut self, now: Now) -> DataReport {
        let state = &mut *self.writer.state;
        let mut missing = Vec::new();
        for data_info_id in self
            .slots
            .iter()
            .flat_map(|&it| state.datums.ids_in_slot(it))
        {
            let datum = state.datums.get(&data_info_id);
            let awaited = datum.into_iter().flat_map(Datum::awaited);
            let awaited: Vec<_> = awaited.map(|it| it.register_id.clone()).collect();
            if !awaited.is_empty() {
                missing.push((data_info_id, awaited));
            }
        }
        let removed = missing.iter().map(|(_, awaited)| awaited.len()).sum();
        let grace = state.retention.return_grace;
        let graces = &mut state.retention.cluster_graces;
        if let Some(report) = graces.try_extend(now.monotonic, grace, removed) {
            return report;
        }
        let awaited = graces.replayed.take().map_or(removed, |it| it.awaited);
        for (data_info_id, register_ids) in missing {
            self.writer
                .restart()
                .remove_all(now, &data_info_id, register_ids, Cause::GraceExpired);
        }
        DataReport::RestartGraceEnded { removed, awaited }
    }
}
