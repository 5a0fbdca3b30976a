//! The numbers by which the Nacos API selects entries, in place of the ids of a database.
//!
//! An id depends only on the key, so it is the same on every node and at any time. It fits a Java `long`.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use sha2::{Digest, Sha256};

use crate::limits;

/// The id of an entry. The hash is cryptographic, so that nobody can choose a name that has the id of
/// another team's entry.
pub fn entry_id(key: &ConfigKey) -> u64 {
    let parts = [key.namespace(), "/", key.group(), "/", key.data_id()];
    let digest = parts.into_iter().fold(Sha256::new(), Sha256::chain_update).finalize();
    digest[..8].iter().fold(0, |id, byte| id << 8 | u64::from(*byte)) >> 1
}

/// The id that releases up to 0.9.0 list, an FNV-1a hash. Only an export accepts it.
pub fn older_entry_id(key: &ConfigKey) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    key.to_string().bytes().fold(0xcbf2_9ce4_8422_2325, step) >> 1
}

/// The ids of a request, with the entries that were found for them.
#[derive(Debug)]
pub struct IdSelection(BTreeMap<u64, Option<Arc<ConfigEntry>>>);

impl IdSelection {
    /// Refuses too many ids.
    pub fn new(ids: impl IntoIterator<Item = u64>) -> Result<Self, Refusal> {
        let (mut selected, limit) = (BTreeMap::new(), limits::CONFIG_REQUEST_ENTRIES_MAX);
        for id in ids {
            selected.insert(id, None);
            if selected.len() > limit {
                let message = format!("too many ids in one request: limit is {limit}");
                return Err(Refusal::new(RefusalKind::Malformed, message));
            }
        }
        Ok(Self(selected))
    }

    /// Keeps an entry if its id is selected. Fails if another entry has that id too.
    pub fn offer(&mut self, entry: &Arc<ConfigEntry>) -> Result<(), Refusal> {
        let id = entry_id(entry.key());
        let Some(other) = self.0.get_mut(&id).and_then(|it| it.replace(Arc::clone(entry))) else {
            return Ok(());
        };
        let message = format!("config entries {other} and {entry} both have the id {id}");
        Err(Refusal::new(RefusalKind::Malformed, message))
    }

    /// Takes the entry that was found for an id.
    pub fn take(&mut self, id: u64) -> Option<Arc<ConfigEntry>> {
        self.0.remove(&id).flatten()
    }

    /// The keys of the entries that were found.
    pub fn keys(&self) -> impl Iterator<Item = &ConfigKey> {
        self.0.values().flatten().map(|it| it.key())
    }
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::config_store::ConfigAttributes;

    use super::*;

    fn entry(data_id: &str) -> Arc<ConfigEntry> {
        let key = ConfigKey::new("", "G", data_id).unwrap();
        Arc::new(ConfigEntry::new(key, "1".into(), ConfigAttributes::default(), 1).unwrap())
    }

    #[test]
    fn the_id_of_a_key_is_fixed() {
        assert_eq!(entry_id(entry("a").key()), 9_089_227_859_299_819_189);
        assert_eq!(older_entry_id(entry("a").key()), 5_247_056_282_875_922_235);
    }

    #[test]
    fn an_id_selects_at_most_one_entry() {
        let (a, b) = (entry("a"), entry("b"));
        let mut selection = IdSelection::new([entry_id(a.key()), 7]).unwrap();

        selection.offer(&a).unwrap();
        selection.offer(&b).unwrap();

        assert_eq!(Vec::from_iter(selection.keys()), [a.key()]);
        assert!(selection.offer(&a).is_err());
        assert!(IdSelection::new(0..=limits::CONFIG_REQUEST_ENTRIES_MAX as u64).is_err());
    }
}
