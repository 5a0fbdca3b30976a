//! The reports from this node's slot owners to meta, resent until a slot table reflects them or
//! makes them obsolete.
//!
//! An owner reports only once, and a proposal can be lost with its leader. The reports about one
//! batch of slots wait for each other, so that a slow host needs no more Raft writes than a fast one.
//! The leader of a large cluster collects the reports of all nodes in the same way.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::limits;
use rollcall_cluster::slots::OwnerReport;
use rollcall_cluster::slots::{InSyncReport, Slot, SlotTable, TableChange, TakeoverReport};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

/// The reports that no table reflects yet.
#[derive(Debug, Default)]
pub struct PendingReports {
    complete: ReportBatch<TakeoverReport>,
    in_sync: ReportBatch<InSyncReport>,
}

/// The reports of one kind. Bounded by the slots.
#[derive(Debug)]
struct ReportBatch<R> {
    /// The reports that the latest table is waiting for.
    expected: BTreeMap<Slot, R>,
    /// Those of them that the owners have made.
    received: BTreeMap<Slot, R>,
    /// A report has arrived since the last call of `due`.
    has_news: bool,
    /// When the first and the last report arrived that has not been proposed yet.
    arrivals: Option<(Instant, Instant)>,
    proposed_at: Instant,
}

impl PendingReports {
    /// Adds an owner's report, unless the latest table has no use for it.
    pub fn add(&mut self, report: OwnerReport) {
        match report {
            OwnerReport::Complete(report) => self.complete.add(report.slot, report),
            OwnerReport::InSync(report) => self.in_sync.add(report.slot, report),
        }
    }

    /// Adds the reports that another node has sent.
    pub fn add_all(&mut self, reports: &TableChange) {
        match reports {
            TableChange::Complete(all) => all.iter().for_each(|&it| self.complete.add(it.slot, it)),
            TableChange::InSync(all) => all.iter().for_each(|&it| self.in_sync.add(it.slot, it)),
            _ => {}
        }
    }

    /// Discards the reports that this table reflects or makes obsolete. Call it before the owners get
    /// the table.
    pub fn on_table(&mut self, table: &SlotTable, me: NodeId) {
        self.set_expected(table, Some(me));
    }

    /// Like [`Self::on_table`], for the leader's collection.
    pub fn on_table_of_all_owners(&mut self, table: &SlotTable) {
        self.set_expected(table, None);
    }

    fn set_expected(&mut self, table: &SlotTable, owner: Option<NodeId>) {
        let owned = || table.rows().filter(|(_, row)| owner.is_none_or(|it| it == row.owner));
        let complete = owned().filter(|(_, row)| !row.is_complete).map(|(slot, row)| {
            let epoch = row.epoch;
            (slot, TakeoverReport { slot, epoch })
        });
        let in_sync = owned().filter_map(|(slot, row)| {
            let learner = row.learner()?;
            let report = InSyncReport {
                slot,
                epoch: row.epoch,
                learner: learner.node,
                incarnation: table.node(learner.node)?.incarnation,
                since: learner.since,
            };
            Some((slot, report))
        });
        self.complete.set_expected(complete.collect());
        self.in_sync.set_expected(in_sync.collect());
    }

    /// The number of reports that the latest table is waiting for.
    pub fn expected(&self) -> usize {
        self.complete.expected.len() + self.in_sync.expected.len()
    }

    /// Whether all of them have been made.
    pub fn has_all(&self) -> bool {
        self.complete.received.len() + self.in_sync.received.len() == self.expected()
    }

    /// Returns the changes to propose, if any are due.
    pub fn due(&mut self, now: Instant) -> Vec<TableChange> {
        self.due_with_retry(now, limits::REPORT_RETRY)
    }

    /// Like [`Self::due`], with the time after which the same reports are due again.
    pub fn due_with_retry(&mut self, now: Instant, retry: Duration) -> Vec<TableChange> {
        let (complete, in_sync) = (self.complete.due(now, retry), self.in_sync.due(now, retry));
        let complete = complete.chunks(limits::REPORTS_PER_CHANGE_MAX);
        let in_sync = in_sync.chunks(limits::REPORTS_PER_CHANGE_MAX);
        let complete = complete.map(|some| TableChange::Complete(some.into()));
        complete.chain(in_sync.map(|some| TableChange::InSync(some.into()))).collect()
    }
}

impl<R> Default for ReportBatch<R> {
    fn default() -> Self {
        Self {
            expected: BTreeMap::new(),
            received: BTreeMap::new(),
            has_news: false,
            arrivals: None,
            proposed_at: Instant::default(),
        }
    }
}

impl<R: Copy + PartialEq> ReportBatch<R> {
    fn add(&mut self, slot: Slot, report: R) {
        if self.expected.get(&slot) == Some(&report) {
            self.has_news |= self.received.insert(slot, report).is_none();
        }
    }

    fn set_expected(&mut self, expected: BTreeMap<Slot, R>) {
        self.received.retain(|slot, report| expected.get(slot) == Some(report));
        self.expected = expected;
    }

    fn due(&mut self, now: Instant, retry: Duration) -> Vec<R> {
        if std::mem::take(&mut self.has_news) {
            self.arrivals.get_or_insert((now, now)).1 = now;
        }
        let is_due = match self.arrivals {
            Some((first, last)) => {
                self.received.len() == self.expected.len()
                    || now.since(last) >= limits::REPORT_BATCH_GAP_MAX
                    || now.since(first) >= limits::REPORT_BATCH_DELAY_MAX
            }
            None => now.since(self.proposed_at) >= retry,
        };
        if !is_due {
            return Vec::new();
        }
        (self.arrivals, self.proposed_at) = (None, now);
        self.received.values().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_cluster::link::Roles;
    use rollcall_cluster::slots::{NodeState, SlotFollower, SlotRow, SlotTableNode, TableVersion};
    use rollcall_protocol::model::names::Incarnation;

    const ME: NodeId = NodeId(1);
    const LEARNER: NodeId = NodeId(2);
    const START: Instant = Instant(1_000_000_000);

    /// A table whose second slot has this row.
    fn table(row: SlotRow) -> SlotTable {
        table_of(vec![SlotRow::owned_by(ME), row])
    }

    fn waiting_for(table: &SlotTable) -> PendingReports {
        let mut reports = PendingReports::default();
        reports.on_table(table, ME);
        reports
    }

    fn add_complete(reports: &mut PendingReports, slot: u16) {
        let slot = Slot(slot);
        reports.add(OwnerReport::Complete(TakeoverReport { slot, ..complete() }));
    }

    fn due_lengths(reports: &mut PendingReports, after_ms: u64) -> Vec<usize> {
        let changes = reports.due(START + Duration::from_millis(after_ms));
        let lengths = changes.into_iter().map(|change| match change {
            TableChange::Complete(some) => some.len(),
            other => panic!("{other:?}"),
        });
        lengths.collect()
    }

    fn table_of(rows: Vec<SlotRow>) -> SlotTable {
        let nodes = [ME, LEARNER].map(|id| SlotTableNode {
            id,
            incarnation: Incarnation(id.0),
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            has_previous_data: true,
        });
        SlotTable::new(TableVersion::default(), nodes.into(), Vec::new(), rows)
    }

    fn incomplete() -> SlotRow {
        SlotRow { is_complete: false, ..SlotRow::owned_by(ME) }
    }

    fn learning() -> SlotRow {
        let mut row = SlotRow::owned_by(ME);
        row.followers.push(SlotFollower {
            node: LEARNER,
            since: TableVersion::default(),
            is_learner: true,
        });
        row
    }

    fn complete() -> TakeoverReport {
        TakeoverReport { slot: Slot(1), epoch: SlotRow::owned_by(ME).epoch }
    }

    fn in_sync(incarnation: u64) -> InSyncReport {
        InSyncReport {
            slot: Slot(1),
            epoch: SlotRow::owned_by(ME).epoch,
            learner: LEARNER,
            incarnation: Incarnation(incarnation),
            since: TableVersion::default(),
        }
    }

    #[test]
    fn a_report_is_proposed_until_a_table_reflects_it() {
        let mut reports = waiting_for(&table(incomplete()));
        reports.add(OwnerReport::Complete(complete()));
        let expected = [TableChange::Complete(vec![complete()])];

        assert_eq!(reports.due(START), expected);
        reports.on_table(&table(incomplete()), ME);
        assert_eq!(reports.due(START + Duration::from_millis(1)), []);
        assert_eq!(reports.due(START + limits::REPORT_RETRY), expected);

        reports.on_table(&table(SlotRow::owned_by(ME)), ME);
        assert_eq!(reports.due(START + 2 * limits::REPORT_RETRY), []);
    }

    #[test]
    fn a_report_for_another_owner_or_epoch_is_discarded() {
        let rows = [
            SlotRow { owner: LEARNER, ..incomplete() },
            SlotRow { epoch: SlotRow::owned_by(ME).epoch.next(), ..incomplete() },
        ];
        for row in rows {
            let mut reports = waiting_for(&table(incomplete()));
            reports.add(OwnerReport::Complete(complete()));

            reports.on_table(&table(row), ME);

            assert_eq!(reports.due(START), []);
        }
    }

    #[test]
    fn an_in_sync_report_needs_the_learners_current_incarnation() {
        for (incarnation, is_proposed) in [(LEARNER.0, true), (7, false)] {
            let mut reports = waiting_for(&table(learning()));
            reports.add(OwnerReport::InSync(in_sync(incarnation)));

            reports.on_table(&table(learning()), ME);

            assert_eq!(!reports.due(START).is_empty(), is_proposed);
        }
    }

    #[test]
    fn many_reports_go_in_changes_of_a_bounded_length() {
        let most = limits::REPORTS_PER_CHANGE_MAX;
        let mut reports = waiting_for(&table_of(vec![incomplete(); 2 * most]));

        (0..2 * most as u16).for_each(|slot| add_complete(&mut reports, slot));

        assert_eq!(due_lengths(&mut reports, 0), [most, most]);
    }

    #[test]
    fn reports_wait_for_the_rest_of_their_batch_while_it_arrives() {
        let mut reports = waiting_for(&table_of(vec![incomplete(); 4]));

        let proposed = [0, 1, 2, 3].map(|slot| {
            add_complete(&mut reports, slot);
            due_lengths(&mut reports, u64::from(slot) * 400)
        });

        assert_eq!(proposed, [vec![], vec![], vec![], vec![4]]);
    }

    #[test]
    fn a_stuck_or_slow_batch_is_proposed_in_parts() {
        let mut reports = waiting_for(&table_of(vec![incomplete(); 16]));
        add_complete(&mut reports, 0);
        assert!(due_lengths(&mut reports, 0).is_empty());
        assert_eq!(due_lengths(&mut reports, 500), [1]);

        let first_proposed = (1..16).find(|&slot| {
            add_complete(&mut reports, slot);
            !due_lengths(&mut reports, 500 + u64::from(slot) * 300).is_empty()
        });

        assert_eq!(first_proposed, Some(11));
    }

    #[test]
    fn reports_about_slots_outside_the_table_are_discarded() {
        let slot = Slot(2);
        let mut reports = waiting_for(&table(incomplete()));
        reports.add(OwnerReport::Complete(TakeoverReport { slot, ..complete() }));
        reports.add(OwnerReport::InSync(InSyncReport { slot, ..in_sync(2) }));

        reports.on_table(&table(incomplete()), ME);

        assert_eq!(reports.due(START), []);
    }
}
