//! Remembers deregistrations, so that a node which missed one cannot bring the lease back.

use std::collections::{BTreeMap, VecDeque};

use bincode::Options;
use rollcall_protocol::support::budget::RemovalAllowance;
use sha2::{Digest, Sha256};

use super::key::LeaseKey;
use crate::limits;

/// Stands for a key in constant space. It is cryptographic, because clients choose the names.
type KeyDigest = [u8; 32];

/// The memory of a deregistration in a tree and a queue that are half full.
const ENTRY_BYTES: usize = 4 * size_of::<(KeyDigest, u64)>();

/// The stamps of the latest deregistrations. The oldest is forgotten first.
#[derive(Debug, Default)]
pub(super) struct EndedLeases {
    stamps: BTreeMap<KeyDigest, u64>,
    by_age: VecDeque<(KeyDigest, u64)>,
    pub(super) allowance: RemovalAllowance,
}

impl EndedLeases {
    pub(super) fn insert(&mut self, key: &LeaseKey, stamp: u64) {
        let digest = digest(key);
        if self.stamps.get(&digest) >= Some(&stamp) {
            return;
        }
        self.stamps.insert(digest, stamp);
        self.by_age.push_back((digest, stamp));
        if self.by_age.len() > limits::LEASES_ENDED_MAX.min(self.allowance.bytes() / ENTRY_BYTES)
            && let Some((oldest, stamp)) = self.by_age.pop_front()
            && self.stamps.get(&oldest) == Some(&stamp)
        {
            self.stamps.remove(&oldest);
        }
    }

    /// The stamp of the latest deregistration of a lease.
    pub(super) fn stamp_of(&self, key: &LeaseKey) -> Option<u64> {
        if self.stamps.is_empty() {
            return None;
        }
        self.stamps.get(&digest(key)).copied()
    }
}

fn digest(key: &LeaseKey) -> KeyDigest {
    let bytes = bincode::DefaultOptions::new().serialize(key);
    Sha256::digest(bytes.expect("plain data without a size limit always serializes")).into()
}
