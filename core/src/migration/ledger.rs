//! What an import has copied. It tells a change in Nacos from a change in Rollcall.
//!
//! The ledger is stored in the registry that it describes, so the command can restart on any host, and a rehearsal with another
//! registry leaves nothing behind.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::limits;

/// The group of the ledger among the stored values.
pub const STORAGE_GROUP: &str = "NACOS_IMPORT";

/// A short hash of texts. It is stored, so the function must never change.
pub fn fingerprint(parts: &[&str]) -> u64 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let digest = hash.finalize();
    digest.iter().take(8).fold(0, |sum, &byte| sum << 8 | u64::from(byte))
}

/// The versions that an item had when it was last the same in both registries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyMark {
    /// Its version in Nacos.
    #[serde(rename = "n")]
    pub nacos: u64,
    /// Its version in Rollcall.
    #[serde(rename = "r")]
    pub rollcall: u64,
}

/// What to do with an item that differs between the registries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyStep {
    /// Only Nacos has changed: write or delete the item.
    Follow,
    /// Only Rollcall has changed.
    Keep,
    /// Both have changed. Rollcall's state stays, and the operator is told.
    Conflict,
}

impl CopyStep {
    /// Decides from the mark and the current versions. `None` is an absent item.
    pub fn decide(mark: Option<CopyMark>, nacos: Option<u64>, rollcall: Option<u64>) -> Self {
        if rollcall == mark.map(|it| it.rollcall) {
            Self::Follow
        } else if nacos.is_none() || nacos == mark.map(|it| it.nacos) {
            Self::Keep
        } else {
            Self::Conflict
        }
    }
}

/// The marks by the fingerprints of the items' names, in shards that are stored separately.
#[derive(Debug, Default)]
pub struct ImportLedger {
    shards: BTreeMap<u64, BTreeMap<u64, CopyMark>>,
    unsaved: BTreeSet<u64>,
}

impl ImportLedger {
    /// Adds a stored shard.
    pub fn load(&mut self, stored: &str) -> Result<(), serde_json::Error> {
        for (item, mark) in serde_json::from_str::<BTreeMap<u64, CopyMark>>(stored)? {
            self.shards.entry(shard_of(item)).or_default().insert(item, mark);
        }
        Ok(())
    }

    /// The mark of an item.
    pub fn get(&self, item: u64) -> Option<CopyMark> {
        self.shards.get(&shard_of(item))?.get(&item).copied()
    }

    /// Sets or removes the mark of an item.
    pub fn set(&mut self, item: u64, mark: Option<CopyMark>) {
        let shard = self.shards.entry(shard_of(item)).or_default();
        let before = match mark {
            Some(mark) => shard.insert(item, mark),
            None => shard.remove(&item),
        };
        if before != mark {
            self.unsaved.insert(shard_of(item));
        }
    }

    /// Passes the number and the text of each changed shard to `store`. After a failure, the rest stay unsaved.
    pub fn save<E>(&mut self, mut store: impl FnMut(u64, &str) -> Result<(), E>) -> Result<(), E> {
        while let Some(&number) = self.unsaved.first() {
            let text = serde_json::to_string(&self.shards.get(&number));
            store(number, &text.expect("numbers always serialize to JSON"))?;
            self.unsaved.remove(&number);
        }
        Ok(())
    }
}

fn shard_of(item: u64) -> u64 {
    item % limits::IMPORT_LEDGER_SHARDS
}
