//! Lets all replicas in one process share equal entries.
//!
//! A node decodes an entry from its settings file, its Raft snapshot, its log and its peers. Without
//! this table each would take its own memory. Only equal entries are exchanged, so no result depends on it.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use super::entry::ConfigEntry;

/// A smaller table is not swept.
const SWEEP_ROWS_MIN: usize = 1_024;

struct KnownEntries {
    /// Bounded by twice the entries that were alive at the last sweep.
    by_hash: BTreeMap<u64, Weak<ConfigEntry>>,
    sweep_at: usize,
}

/// Data cores never write entries, so they never take this lock.
static KNOWN: Mutex<KnownEntries> =
    Mutex::new(KnownEntries { by_hash: BTreeMap::new(), sweep_at: SWEEP_ROWS_MIN });

/// Returns an equal entry that the process holds already, or else this one.
pub(crate) fn shared(entry: Arc<ConfigEntry>) -> Arc<ConfigEntry> {
    let identity = (entry.key(), entry.md5(), entry.modified_ms());
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(identity);
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(held) = known.by_hash.get(&hash).and_then(Weak::upgrade)
        && held == entry
    {
        return held;
    }
    known.by_hash.insert(hash, Arc::downgrade(&entry));
    if known.by_hash.len() >= known.sweep_at {
        known.by_hash.retain(|_, it| it.strong_count() > 0);
        known.sweep_at = SWEEP_ROWS_MIN.max(2 * known.by_hash.len());
    }
    entry
}
