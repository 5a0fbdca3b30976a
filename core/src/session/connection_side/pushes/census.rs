//! Running totals of subscribers and configurators, so that reading them needs no scan.

use crate::query::topic::Slice;

/// The totals over all groups of one core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::session) struct Census {
    pub(in crate::session) subscribers: usize,
    pub(in crate::session) configurators: usize,
}

impl Census {
    /// Adds subscribers of a projection. Subscriptions to other data centers do not count.
    pub(super) fn add(&mut self, slice: &Slice, count: usize) {
        if let Some(there) = self.of(slice) {
            *there += count;
        }
    }

    /// Subtracts subscribers of a projection.
    pub(super) fn take(&mut self, slice: &Slice, count: usize) {
        if let Some(there) = self.of(slice) {
            *there -= count;
        }
    }

    fn of(&mut self, slice: &Slice) -> Option<&mut usize> {
        match slice {
            Slice::Config => Some(&mut self.configurators),
            Slice::Center(_) => None,
            _ => Some(&mut self.subscribers),
        }
    }
}
