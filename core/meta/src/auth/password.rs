//! Chosen passwords: their stored hashes, and the results that spare a node from hashing one twice.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::limits;
use rollcall_protocol::machine::Instant;

/// Stands for a hash that the reader may not see.
const HIDDEN: &str = "***";
/// The length of the version, the cost and the salt at the start of a hash.
const SETTINGS_BYTES: usize = 29;

/// A bcrypt hash, as it is stored.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PasswordHash(Arc<str>);

impl PasswordHash {
    /// Returns `None` unless the text is a bcrypt hash with an acceptable cost.
    pub fn parse(text: &str) -> Option<Self> {
        Some(Self(text.into())).filter(Self::is_valid)
    }

    pub(super) fn hidden() -> Self {
        Self(HIDDEN.into())
    }

    /// Whether a password can match it. A restored record may hold any text.
    pub(super) fn is_valid(&self) -> bool {
        let ["", "2a" | "2b" | "2y", cost, rest] = self.0.splitn(4, '$').collect::<Vec<_>>()[..]
        else {
            return false;
        };
        let is_digit = |it: u8| it.is_ascii_alphanumeric() || matches!(it, b'.' | b'/');
        (cost.len(), rest.len()) == (2, 53)
            && cost.parse().is_ok_and(|it: u32| limits::PASSWORD_COSTS.contains(&it))
            && rest.bytes().all(is_digit)
    }

    /// Whether the two passwords certainly differ. Only hashes with the same salt can show that.
    pub(super) fn is_of_other_password(&self, other: &Self) -> bool {
        self != other && self.0.get(..SETTINGS_BYTES) == other.0.get(..SETTINGS_BYTES)
    }

    /// The text, which must reach no log.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

/// A password that a client presents, with the hashes that it may match.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordClaim {
    /// The key's name.
    pub name: Arc<str>,
    /// The key's creation time.
    pub generation: u64,
    password: Zeroizing<Vec<u8>>,
    /// Each with the time of its secret, the newest first.
    hashes: Vec<(u64, PasswordHash)>,
    /// Set for a provisional login, whose password is hashed with this salt instead of being checked.
    pub salt: Option<[u8; 16]>,
}

impl PasswordClaim {
    pub(super) fn new(
        name: &str,
        generation: u64,
        password: &str,
        mut hashes: Vec<(u64, PasswordHash)>,
    ) -> Self {
        // bcrypt repeats a password with NUL in between, so such a text could be a second match.
        let is_possible = !password.is_empty() && !password.contains('\0');
        hashes.retain(|(_, hash)| is_possible && hash.is_valid());
        let significant = password.bytes().take(limits::PASSWORD_BYTES_MAX);
        Self {
            name: name.into(),
            generation,
            password: Zeroizing::new(significant.collect()),
            hashes,
            salt: None,
        }
    }

    pub(super) fn provisional(name: &str, password: &str, salt: [u8; 16]) -> Self {
        Self { salt: Some(salt), ..Self::new(name, 0, password, Vec::new()) }
    }

    pub(super) fn provisional_digest(&self) -> [u8; 32] {
        let digest = Sha256::new().chain_update(self.salt.unwrap_or_default());
        digest.chain_update(self.password()).finalize().into()
    }

    /// The part of the password that bcrypt reads.
    pub fn password(&self) -> &[u8] {
        &self.password
    }

    /// The hash is a secret salt, so the time to compare two digests reveals nothing.
    fn digest(&self, hash: &PasswordHash) -> [u8; 32] {
        let digest = Sha256::new().chain_update(hash.reveal());
        digest.chain_update(self.password()).finalize().into()
    }
}

impl fmt::Debug for PasswordClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PasswordClaim").field(&self.name).finish()
    }
}

/// What is known about a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PasswordMatch {
    /// It is the password of the key's secret with this time.
    Right(u64),
    /// It matches no hash.
    Wrong,
    /// It must be checked against this hash.
    Unknown(PasswordHash),
}

/// The results of bcrypt. Once the password of a hash is known, every other one is known to be wrong.
#[derive(Default)]
pub struct PasswordCache {
    right: BTreeMap<PasswordHash, [u8; 32]>,
    /// The recent ones, and those before them.
    wrong: [BTreeSet<[u8; 32]>; 2],
    /// The hashes of provisional logins, each with the earliest time to link it to its key.
    provisional: BTreeMap<[u8; 32], (PasswordHash, Instant)>,
}

impl PasswordCache {
    /// The hash of a provisional claim, if it was computed.
    pub fn provisional_hash(&self, claim: &PasswordClaim) -> Option<PasswordHash> {
        Some(self.provisional.get(&claim.provisional_digest())?.0.clone())
    }

    /// Like [`Self::provisional_hash`], with a rate limit, so that a fleet causes one change of its key.
    pub fn hash_to_link(&mut self, claim: &PasswordClaim, now: Instant) -> Option<PasswordHash> {
        let (hash, due_at) = self.provisional.get_mut(&claim.provisional_digest())?;
        (*due_at <= now).then(|| {
            *due_at = now + limits::LOGIN_LINK_INTERVAL;
            hash.clone()
        })
    }

    /// Records the hash of a provisional claim.
    pub fn insert_provisional(&mut self, claim: &PasswordClaim, hash: PasswordHash) {
        if self.provisional.len() >= limits::PASSWORD_RESULTS_MAX {
            self.provisional.pop_first();
        }
        self.provisional.insert(claim.provisional_digest(), (hash, Instant::default()));
    }

    /// Looks a claim up. The throttle decides whether its sender may learn the result.
    pub fn find(&self, claim: &PasswordClaim) -> PasswordMatch {
        for (born_ms, hash) in &claim.hashes {
            let digest = claim.digest(hash);
            match self.right.get(hash) {
                Some(right) if *right == digest => return PasswordMatch::Right(*born_ms),
                None if !self.wrong.iter().any(|it| it.contains(&digest)) => {
                    return PasswordMatch::Unknown(hash.clone());
                }
                _ => {}
            }
        }
        PasswordMatch::Wrong
    }

    /// Copies what another cache knows about a claim.
    pub fn copy_results(&mut self, other: &Self, claim: &PasswordClaim) {
        for (_, hash) in &claim.hashes {
            let digest = claim.digest(hash);
            match other.right.get(hash) {
                Some(right) => self.insert(claim, hash.clone(), *right == digest),
                None if other.wrong.iter().any(|it| it.contains(&digest)) => {
                    self.insert(claim, hash.clone(), false);
                }
                None => {}
            }
        }
    }

    /// Records whether a claim matches one of its hashes.
    pub fn insert(&mut self, claim: &PasswordClaim, hash: PasswordHash, is_right: bool) {
        let (digest, [recent, older]) = (claim.digest(&hash), &mut self.wrong);
        if is_right {
            if self.right.len() >= limits::PASSWORD_RESULTS_MAX {
                self.right.pop_first();
            }
            self.right.insert(hash, digest);
        } else if recent.insert(digest) && recent.len() >= limits::PASSWORD_RESULTS_MAX {
            *older = std::mem::take(recent);
        }
    }
}

impl fmt::Debug for PasswordCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordCache").finish_non_exhaustive()
    }
}
