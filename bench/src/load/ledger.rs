//! What the providers of a topic have done, and when the cluster acknowledged it. Lists are checked against this.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use super::list::List;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Register,
    Deregister,
    /// The client drops its connection. The provider may be missing until the next revision.
    Disconnect,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Revision {
    pub(super) step: Step,
    /// `None` outside the measurement.
    pub(super) due_at: Option<Instant>,
    pub(super) acknowledged_at: Option<Instant>,
}

/// The revisions of one provider, numbered from 1. Revision 0 is the time before the first.
#[derive(Clone, Debug, Default)]
pub(super) struct Revisions {
    all: Vec<Revision>,
    /// The latest one at which the provider is not registered.
    pub(super) last_absence: u32,
}

impl Revisions {
    pub(super) fn latest(&self) -> u32 {
        self.all.len() as u32
    }

    pub(super) fn get(&self, number: u32) -> Option<Revision> {
        self.all.get(number.checked_sub(1)? as usize).copied()
    }

    pub(super) fn after(&self, number: u32) -> &[Revision] {
        self.all.get(number as usize..).unwrap_or_default()
    }

    pub(super) fn is_registered_at(&self, number: u32) -> bool {
        self.get(number).is_some_and(|it| it.step == Step::Register)
    }

    /// Also covers the earlier revisions that needed no request.
    pub(super) fn acknowledge(&mut self, through: u32, now: Instant) {
        let earlier = self.all[..through as usize].iter_mut().rev();
        earlier
            .take_while(|it| it.acknowledged_at.is_none())
            .for_each(|it| it.acknowledged_at = Some(now));
    }
}

#[derive(Debug)]
pub(super) struct Ledger {
    pub(super) providers: Box<[Revisions]>,
    /// The number of all their revisions.
    pub(super) changes: u64,
    /// The number of those with a due time, and how often one of them has reached a consumer.
    timed_changes: u64,
    deliveries: AtomicU64,
}

impl Ledger {
    pub(super) fn new(providers: usize) -> Self {
        Self {
            providers: vec![Revisions::default(); providers].into(),
            changes: 0,
            timed_changes: 0,
            deliveries: AtomicU64::new(0),
        }
    }

    pub(super) fn count_deliveries(&self, count: usize) {
        self.deliveries.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// Whether every change since the setup has reached this many consumers.
    pub(super) fn is_delivered_to(&self, consumers: usize) -> bool {
        self.deliveries.load(Ordering::Relaxed) >= self.timed_changes * consumers as u64
    }

    /// Whether all providers are registered, and a list has exactly their latest revisions. Sorts the list.
    pub(super) fn is_listed_in(&self, topic: usize, list: &mut List) -> bool {
        list.marks.sort_unstable_by_key(|it| it.index);
        let mut pairs = list.marks.iter().zip(&self.providers).enumerate();
        !list.has_unmarked
            && list.marks.len() == self.providers.len()
            && pairs.all(|(index, (mark, revisions))| {
                (mark.topic, mark.index, mark.revision) == (topic, index, revisions.latest())
                    && revisions.last_absence < mark.revision
            })
    }

    /// Records a revision before it is sent.
    pub(super) fn push(&mut self, index: usize, step: Step, due_at: Option<Instant>) {
        let provider = &mut self.providers[index];
        provider.all.push(Revision { step, due_at, acknowledged_at: None });
        if step != Step::Register {
            provider.last_absence = provider.latest();
        }
        self.changes += 1;
        self.timed_changes += u64::from(due_at.is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::list::Mark;

    #[test]
    fn a_change_is_delivered_when_its_last_consumer_has_it() {
        let mut ledger = Ledger::new(1);
        ledger.push(0, Step::Register, None);
        assert!(ledger.is_delivered_to(2));

        ledger.push(0, Step::Register, Some(Instant::now()));
        ledger.count_deliveries(1);
        assert!(!ledger.is_delivered_to(2));
        ledger.count_deliveries(1);
        assert!(ledger.is_delivered_to(2));
    }

    #[test]
    fn only_the_latest_revision_of_every_provider_matches() {
        let mut ledger = Ledger::new(2);
        for index in [0, 1, 1] {
            ledger.push(index, Step::Register, None);
        }
        let is_listed = |topic: usize, listed: &[(usize, u32)]| {
            let marks = listed.iter().map(|&(index, revision)| Mark {
                topic,
                index,
                revision,
                checksum: 0,
            });
            ledger.is_listed_in(7, &mut List { marks: marks.collect(), ..List::default() })
        };

        assert!(is_listed(7, &[(1, 2), (0, 1)]));
        assert!(!is_listed(8, &[(0, 1), (1, 2)]));
        assert!(!is_listed(7, &[(0, 1), (1, 1)]));
        assert!(!is_listed(7, &[(0, 1), (0, 1)]));
        assert!(!is_listed(7, &[(0, 1)]));
    }
}
