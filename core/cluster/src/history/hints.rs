//! Causes that arrive ahead of their change.
//!
//! The messages that change a list have no field for a cause. A sender that knows more than the
//! message implies sends a hint just before it. A lost hint only makes the cause less exact.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Cause;
use crate::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, RegisterId, mix};

/// The kind of change that a hint explains. The numbers are part of the protocol between nodes.
#[derive(Clone, Copy, Debug)]
pub enum HintKind {
    /// The next registration that the owner gets.
    Update = 1,
    /// The next removal that the owner gets.
    Removal = 2,
    /// The end of a hold by the list protection.
    Held = 3,
    /// The next change that a replica gets.
    Replicated = 4,
}

impl HintKind {
    /// All nodes must compute the same key.
    fn key(self, service: &DataInfoId, id: &RegisterId) -> u64 {
        mix(service.ring_hash() ^ id.digest()).wrapping_add(self as u64)
    }
}

/// The cause of the next change of one registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CauseHint {
    key: u64,
    cause: Cause,
}

impl CauseHint {
    /// Explains the registration that follows.
    pub fn for_update(service: &DataInfoId, id: &RegisterId, cause: Cause) -> Self {
        Self::new(HintKind::Update, service, id, cause)
    }

    /// A hint that this registration changes for this cause.
    pub fn new(kind: HintKind, service: &DataInfoId, id: &RegisterId, cause: Cause) -> Self {
        let key = kind.key(service, id);
        Self { key, cause }
    }
}

/// The hints that wait for their change, in two generations that expire as a whole.
#[derive(Debug, Default)]
pub struct CauseHints {
    recent: BTreeMap<u64, WaitingHint>,
    older: BTreeMap<u64, WaitingHint>,
    rotates_at: Instant,
}

#[derive(Clone, Copy, Debug)]
struct WaitingHint {
    cause: Cause,
    at: Instant,
}

impl CauseHints {
    /// Whether no hint is stored.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.recent.is_empty() && self.older.is_empty()
    }

    /// Stores a hint for a change that is about to arrive.
    pub fn insert(&mut self, now: Instant, hint: CauseHint) {
        if now >= self.rotates_at || self.recent.len() >= limits::HISTORY_CAUSES_MAX {
            self.rotate(now);
        }
        let CauseHint { key, cause } = hint;
        self.recent.insert(key, WaitingHint { cause, at: now });
    }

    /// Removes the hint for this change, and returns its cause.
    #[inline]
    pub fn take(
        &mut self,
        now: Instant,
        kind: HintKind,
        service: &DataInfoId,
        id: &RegisterId,
    ) -> Option<Cause> {
        if self.is_empty() {
            return None;
        }
        let hint = self.take_key(now, kind.key(service, id))?;
        // Its removal went to the next owner. It must not make a later deregistration look like a handover.
        let is_stale = matches!(kind, HintKind::Removal)
            && now.since(hint.at) > limits::HISTORY_REMOVAL_CAUSE_TTL;
        (!is_stale).then_some(hint.cause)
    }

    #[cold]
    fn take_key(&mut self, now: Instant, key: u64) -> Option<WaitingHint> {
        if now >= self.rotates_at {
            self.rotate(now);
        }
        self.recent.remove(&key).or(self.older.remove(&key))
    }

    fn rotate(&mut self, now: Instant) {
        self.older = std::mem::take(&mut self.recent);
        if now >= self.rotates_at + limits::HISTORY_CAUSE_TTL {
            self.older.clear();
        }
        self.rotates_at = now + limits::HISTORY_CAUSE_TTL;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_hint_is_as_specified() {
        let (service, id) = (DataInfoId::new("shop", "", ""), RegisterId::new("echo"));

        assert_eq!(HintKind::Update.key(&service, &id), 0xb599_ff6f_09a8_72e7);
        assert_eq!(HintKind::Removal.key(&service, &id), 0xb599_ff6f_09a8_72e8);
        assert_eq!(HintKind::Held.key(&service, &id), 0xb599_ff6f_09a8_72e9);
        assert_eq!(HintKind::Replicated.key(&service, &id), 0xb599_ff6f_09a8_72ea);
    }
}
