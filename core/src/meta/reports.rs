//! The reports from this node's slot owners to meta, resent until a slot table reflects them or
//! makes them obsolete.
//!
//! An owner reports only once, and a proposal can be lost with its leader.

use std::collections::BTreeMap;

use crate::cluster::slots::OwnerReport;
use crate::cluster::slots::{Change, Complete, Level, Slot, Table};
use crate::limits;
use crate::machine::Instant;
use crate::model::names::NodeId;

/// The reports that no table reflects yet. Bounded by the slots, since only the latest report for
/// each is stored.
#[derive(Debug, Default)]
pub struct Reports {
    complete: BTreeMap<Slot, Complete>,
    level: BTreeMap<Slot, Level>,
    /// When all reports were last proposed, or `None` if some never were.
    said: Option<Instant>,
}

impl Reports {
    /// Adds an owner's report.
    pub fn add(&mut self, report: OwnerReport) {
        match report {
            OwnerReport::Complete(complete) => {
                self.complete.insert(complete.slot, complete);
            }
            OwnerReport::Level(level) => {
                self.level.insert(level.slot, level);
            }
        }
        self.said = None;
    }

    /// Discards the reports that this table reflects or makes obsolete.
    pub fn follow(&mut self, table: &Table, me: NodeId) {
        self.complete.retain(|&slot, report| {
            let row = table.find_row(slot);
            row.is_some_and(|row| {
                row.owner == me && row.counter == report.counter && !row.is_complete
            })
        });
        self.level.retain(|&slot, report| {
            let Some(row) = table.find_row(slot) else {
                return false;
            };
            let learner = row.learner();
            let is_there = learner.is_some_and(|it| {
                let life = table.node(it.node).map(|node| node.incarnation);
                (it.node, it.since) == (report.learner, report.since)
                    && life == Some(report.incarnation)
            });
            row.owner == me && row.counter == report.counter && is_there
        });
    }

    /// Returns the changes to propose, if any are due.
    pub fn due(&mut self, now: Instant) -> Vec<Change> {
        let is_said = |at: Instant| now.since(at) < limits::REPORTED_AGAIN_AFTER;
        if self.said.is_some_and(is_said) {
            return Vec::new();
        }
        self.said = Some(now);
        let complete: Vec<_> = self.complete.values().copied().collect();
        let level: Vec<_> = self.level.values().copied().collect();
        let complete = complete.chunks(limits::REPORTS_PER_CHANGE_MAX);
        let level = level.chunks(limits::REPORTS_PER_CHANGE_MAX);
        let complete = complete.map(|some| Change::Complete(some.into()));
        complete
            .chain(level.map(|some| Change::Level(some.into())))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cluster::link::Roles;
    use crate::cluster::slots::{Epoch, Follower, Node, NodeState, Row};
    use crate::model::names::Incarnation;

    const ME: NodeId = NodeId(1);
    const LEARNER: NodeId = NodeId(2);
    const START: Instant = Instant(1_000_000_000);

    fn table(row: Row) -> Table {
        let nodes = [ME, LEARNER].map(|id| Node {
            id,
            incarnation: Incarnation(id.0),
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            remembers: true,
        });
        let rows = vec![row; 2];
        Table::new(Epoch::default(), nodes.into(), Vec::new(), rows)
    }

    fn incomplete() -> Row {
        Row {
            is_complete: false,
            ..Row::of(ME)
        }
    }

    fn learning() -> Row {
        let mut row = Row::of(ME);
        row.followers.push(Follower {
            node: LEARNER,
            since: Epoch::default(),
            is_learner: true,
        });
        row
    }

    fn complete() -> Complete {
        Complete {
            slot: Slot(1),
            counter: Row::of(ME).counter,
        }
    }

    fn level(incarnation: u64) -> Level {
        Level {
            slot: Slot(1),
            counter: Row::of(ME).counter,
            learner: LEARNER,
            incarnation: Incarnation(incarnation),
            since: Epoch::default(),
        }
    }

    #[test]
    fn a_report_is_said_at_once_and_again_until_a_table_shows_it() {
        let mut reports = Reports::default();
        reports.add(OwnerReport::Complete(complete()));
        let wanted = [Change::Complete(vec![complete()])];

        assert_eq!(reports.due(START), wanted);
        reports.follow(&table(incomplete()), ME);
        assert_eq!(reports.due(START + Duration::from_millis(1)), []);
        assert_eq!(reports.due(START + limits::REPORTED_AGAIN_AFTER), wanted);

        reports.follow(&table(Row::of(ME)), ME);
        assert_eq!(reports.due(START + 2 * limits::REPORTED_AGAIN_AFTER), []);
    }

    #[test]
    fn what_another_owner_or_ownership_would_report_is_said_no_more() {
        let rows = [
            Row {
                owner: LEARNER,
                ..incomplete()
            },
            Row {
                counter: Row::of(ME).counter.next(),
                ..incomplete()
            },
        ];
        for row in rows {
            let mut reports = Reports::default();
            reports.add(OwnerReport::Complete(complete()));

            reports.follow(&table(row), ME);

            assert_eq!(reports.due(START), []);
        }
    }

    #[test]
    fn a_learner_is_level_in_the_life_that_the_table_has() {
        for (life, is_said) in [(LEARNER.0, true), (7, false)] {
            let mut reports = Reports::default();
            reports.add(OwnerReport::Level(level(life)));

            reports.follow(&table(learning()), ME);

            assert_eq!(!reports.due(START).is_empty(), is_said);
        }
    }

    #[test]
    fn many_reports_go_in_changes_of_a_bounded_length() {
        let mut reports = Reports::default();
        let most = u16::try_from(limits::REPORTS_PER_CHANGE_MAX).expect("few");
        for slot in 0..=most {
            let slot = Slot(slot);
            reports.add(OwnerReport::Complete(Complete { slot, ..complete() }));
        }

        let lengths = reports.due(START).into_iter().map(|change| match change {
            Change::Complete(some) => some.len(),
            other => panic!("{other:?}"),
        });

        assert_eq!(lengths.collect::<Vec<_>>(), [usize::from(most), 1]);
    }

    #[test]
    fn reports_about_slots_outside_the_table_are_discarded() {
        let slot = Slot(2);
        let mut reports = Reports::default();
        reports.add(OwnerReport::Complete(Complete { slot, ..complete() }));
        reports.add(OwnerReport::Level(Level { slot, ..level(2) }));

        reports.follow(&table(incomplete()), ME);

        assert_eq!(reports.due(START), []);
    }
}
