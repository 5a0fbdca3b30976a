//! Running totals of subscribers and configurators, so that reading them needs no scan.

use crate::query::topic::Projection;

/// The totals over all groups of one core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::session) struct SubscriberTotals {
    pub(in crate::session) subscribers: usize,
    pub(in crate::session) configurators: usize,
}

impl SubscriberTotals {
    /// Adds subscribers of a projection. Subscriptions to other data centers do not count.
    pub(super) fn add(&mut self, projection: &Projection, count: usize) {
        if let Some(total) = self.counter(projection) {
            *total += count;
        }
    }

    /// Subtracts subscribers of a projection.
    pub(super) fn subtract(&mut self, projection: &Projection, count: usize) {
        if let Some(total) = self.counter(projection) {
            *total -= count;
        }
    }

    fn counter(&mut self, projection: &Projection) -> Option<&mut usize> {
        match projection {
            Projection::Config => Some(&mut self.configurators),
            Projection::Center(_) => None,
            _ => Some(&mut self.subscribers),
        }
    }
}
