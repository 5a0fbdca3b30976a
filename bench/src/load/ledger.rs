//! What the providers of a topic have done, and when the cluster acknowledged it. Lists are checked against this.

use std::time::Instant;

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
}

impl Ledger {
    pub(super) fn new(providers: usize) -> Self {
        Self { providers: vec![Revisions::default(); providers].into(), changes: 0 }
    }

    /// Records a revision before it is sent.
    pub(super) fn push(&mut self, index: usize, step: Step, due_at: Option<Instant>) {
        let provider = &mut self.providers[index];
        provider.all.push(Revision { step, due_at, acknowledged_at: None });
        if step != Step::Register {
            provider.last_absence = provider.latest();
        }
        self.changes += 1;
    }
}
