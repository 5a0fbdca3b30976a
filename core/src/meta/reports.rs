//! The reports from this node's slot owners to meta, resent until a slot table reflects them or
//! makes them obsolete.
//!
//! An owner reports only once, and a proposal can be lost with its leader.

use std::collections::BTreeMap;

use crate::cluster::slots::OwnerReport;
use crate::cluster::slots::{InSyncReport, Slot, SlotTable, TableChange, TakeoverReport};
use crate::limits;
use crate::machine::Instant;
use crate::model::names::NodeId;

/// The reports that no table reflects yet. Bounded by the slots, since only the latest report for
/// each is stored.
#[derive(Debug, Default)]
pub struct PendingReports {
    complete: BTreeMap<Slot, TakeoverReport>,
    in_sync: BTreeMap<Slot, InSyncReport>,
    /// When all reports were last proposed, or `None` if some never were.
    proposed_at: Option<Instant>,
}

impl PendingReports {
    /// Adds an owner's report.
    pub fn add(&mut self, report: OwnerReport) {
        match report {
            OwnerReport::Complete(complete) => {
                self.complete.insert(complete.slot, complete);
            }
            OwnerReport::InSync(in_sync) => {
                self.in_sync.insert(in_sync.slot, in_sync);
            }
        }
        self.proposed_at = None;
    }

    /// Discards the reports that this table reflects or makes obsolete.
    pub fn on_table(&mut self, table: &SlotTable, me: NodeId) {
        self.complete.retain(|&slot, report| {
            let row = table.find_row(slot);
            row.is_some_and(|row| row.owner == me && row.epoch == report.epoch && !row.is_complete)
        });
        self.in_sync.retain(|&slot, report| {
            let Some(row) = table.find_row(slot) else {
                return false;
            };
            let learner = row.learner();
            let is_there = learner.is_some_and(|it| {
                let incarnation = table.node(it.node).map(|node| node.incarnation);
                (it.node, it.since) == (report.learner, report.since)
                    && incarnation == Some(report.incarnation)
            });
            row.owner == me && row.epoch == report.epoch && is_there
        });
    }

    /// Returns the changes to propose, if any are due.
    pub fn due(&mut self, now: Instant) -> Vec<TableChange> {
        let is_proposed = |at: Instant| now.since(at) < limits::REPORT_RETRY;
        if self.proposed_at.is_some_and(is_proposed) {
            return Vec::new();
        }
        self.proposed_at = Some(now);
        let complete: Vec<_> = self.complete.values().copied().collect();
        let in_sync: Vec<_> = self.in_sync.values().copied().collect();
        let complete = complete.chunks(limits::REPORTS_PER_CHANGE_MAX);
        let in_sync = in_sync.chunks(limits::REPORTS_PER_CHANGE_MAX);
        let complete = complete.map(|some| TableChange::Complete(some.into()));
        complete
            .chain(in_sync.map(|some| TableChange::InSync(some.into())))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cluster::link::Roles;
    use crate::cluster::slots::{NodeState, SlotFollower, SlotRow, SlotTableNode, TableVersion};
    use crate::model::names::Incarnation;

    const ME: NodeId = NodeId(1);
    const LEARNER: NodeId = NodeId(2);
    const START: Instant = Instant(1_000_000_000);

    fn table(row: SlotRow) -> SlotTable {
        let nodes = [ME, LEARNER].map(|id| SlotTableNode {
            id,
            incarnation: Incarnation(id.0),
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            has_previous_data: true,
        });
        let rows = vec![row; 2];
        SlotTable::new(TableVersion::default(), nodes.into(), Vec::new(), rows)
    }

    fn incomplete() -> SlotRow {
        SlotRow {
            is_complete: false,
            ..SlotRow::owned_by(ME)
        }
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
        TakeoverReport {
            slot: Slot(1),
            epoch: SlotRow::owned_by(ME).epoch,
        }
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
        let mut reports = PendingReports::default();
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
            SlotRow {
                owner: LEARNER,
                ..incomplete()
            },
            SlotRow {
                epoch: SlotRow::owned_by(ME).epoch.next(),
                ..incomplete()
            },
        ];
        for row in rows {
            let mut reports = PendingReports::default();
            reports.add(OwnerReport::Complete(complete()));

            reports.on_table(&table(row), ME);

            assert_eq!(reports.due(START), []);
        }
    }

    #[test]
    fn an_in_sync_report_needs_the_learners_current_incarnation() {
        for (incarnation, is_proposed) in [(LEARNER.0, true), (7, false)] {
            let mut reports = PendingReports::default();
            reports.add(OwnerReport::InSync(in_sync(incarnation)));

            reports.on_table(&table(learning()), ME);

            assert_eq!(!reports.due(START).is_empty(), is_proposed);
        }
    }

    #[test]
    fn many_reports_go_in_changes_of_a_bounded_length() {
        let mut reports = PendingReports::default();
        let most = u16::try_from(limits::REPORTS_PER_CHANGE_MAX).expect("few");
        for slot in 0..=most {
            let slot = Slot(slot);
            reports.add(OwnerReport::Complete(TakeoverReport { slot, ..complete() }));
        }

        let lengths = reports.due(START).into_iter().map(|change| match change {
            TableChange::Complete(some) => some.len(),
            other => panic!("{other:?}"),
        });

        assert_eq!(lengths.collect::<Vec<_>>(), [usize::from(most), 1]);
    }

    #[test]
    fn reports_about_slots_outside_the_table_are_discarded() {
        let slot = Slot(2);
        let mut reports = PendingReports::default();
        reports.add(OwnerReport::Complete(TakeoverReport { slot, ..complete() }));
        reports.add(OwnerReport::InSync(InSyncReport { slot, ..in_sync(2) }));

        reports.on_table(&table(incomplete()), ME);

        assert_eq!(reports.due(START), []);
    }
}
