//! The lists whose overrides or settings changed while this node did not serve them.
//!
//! The owner renews such a list, unless it fails or hands the slot over first. Its successor keeps
//! the versions of unchanged lists, so it has to know which ones may still need that renewal.

use std::collections::BTreeMap;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;

use crate::data::store::DatumStore;
use crate::limits;

/// The number of entries below which none is pruned.
const PRUNED_FROM: usize = 64;

/// The services with such a change, and the time of the last one.
#[derive(Debug, Default)]
pub(super) struct OutdatedLists {
    changed_at: BTreeMap<DataInfoId, Instant>,
    /// The number of entries after the last pruning.
    pruned_len: usize,
}

impl OutdatedLists {
    /// Records a change.
    pub(super) fn insert(&mut self, now: Instant, service: DataInfoId, datums: &DatumStore) {
        if self.changed_at.len() >= PRUNED_FROM.max(2 * self.pruned_len) {
            self.changed_at.retain(|service, at| {
                datums.get(service).is_some() || now.since(*at) < limits::HANDOVER_RENEWAL_WINDOW
            });
            self.pruned_len = self.changed_at.len();
        }
        // Bounded by twice the stored datums and the changes of one window.
        self.changed_at.insert(service, now);
    }

    /// Returns whether a list needs a new version at a takeover, and forgets its change. A previous
    /// owner that handed over at `handed_over_at` has dealt with all changes but the latest.
    pub(super) fn take(&mut self, service: &DataInfoId, handed_over_at: Option<Instant>) -> bool {
        self.changed_at.remove(service).is_some_and(|changed_at| {
            handed_over_at.is_none_or(|at| at < changed_at + limits::HANDOVER_RENEWAL_WINDOW)
        })
    }
}
