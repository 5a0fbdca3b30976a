//! How many subscribers and configurators there are, kept while they come and go, so that nobody has to count them.

use crate::query::topic::Slice;

/// Everybody who sits in a group of one core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::session) struct Census {
    pub(in crate::session) subscribers: usize,
    pub(in crate::session) configurators: usize,
}

impl Census {
    /// So many more sit where this part is shown. Whoever sees other data centers counts once.
    pub(super) fn add(&mut self, slice: &Slice, count: usize) {
        if let Some(there) = self.of(slice) {
            *there += count;
        }
    }

    /// So many fewer.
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
