//! The secrets of one key: the current one, and those that a rotation keeps valid for a while.
//!
//! A chosen password stands for a derived secret that is never shown and that signs its tokens.
//! A rotation changes `born_ms`, so a release that knows no other field refuses the replaced secret.

use std::ops::Range;

use hmac::Mac;
use serde::{Deserialize, Serialize};

use super::provisional::is_password_id;
use super::{AccessKey, ImportState, PasswordClaim, PasswordHash, derive_secret, keyed_mac};
use crate::limits;
use rollcall_cluster::link::Secret;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};

/// One secret of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySecret {
    /// The Unix milliseconds from which it is derived.
    pub born_ms: u64,
    /// The secret is valid before this time.
    pub until_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) password_hash: Option<PasswordHash>,
    /// Set if it only admits the tokens of another secret: the time of that secret. The connections that
    /// these tokens have opened last as long as that one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stands_for: Option<u64>,
}

impl KeySecret {
    /// Whether it is valid until the next rotation.
    pub(super) fn is_endless(&self) -> bool {
        self.until_ms == u64::MAX
    }

    /// Whether a client can log in with it. A password id without a hash stands only for the tokens of
    /// another secret.
    fn is_credential(&self) -> bool {
        self.password_hash.is_some() || !is_password_id(self.born_ms)
    }
}

/// A rotation would keep too many secrets valid.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.to_message())]
pub struct TooManySecrets;

impl ToMessage for TooManySecrets {
    fn to_message(&self) -> Message {
        message!(
            "too_many_secrets",
            "{limit} previous secrets of this key are still valid; wait until one expires, or rotate without an overlap",
            limit = limits::PREVIOUS_SECRETS_MAX
        )
    }
}

impl AccessKey {
    /// The key's creation time, which tells it from another key of its name. A rotation keeps it.
    pub fn generation(&self) -> u64 {
        self.created_ms.unwrap_or(self.born_ms)
    }

    /// Whether the clients that have authenticated with this generation hold this key.
    pub fn has_generation(&self, generation: u64) -> bool {
        generation == self.generation() || self.aliases.contains(&generation)
    }

    pub(super) fn has_room_for_alias(&self) -> bool {
        self.aliases.len() < limits::KEY_ALIASES_MAX
    }

    pub(super) fn add_alias(&mut self, generation: u64) {
        if !self.has_generation(generation) {
            self.aliases.insert(0, generation);
            self.aliases.truncate(limits::KEY_ALIASES_MAX);
        }
    }

    /// Whether the secret with this time or password id is valid.
    pub fn has_secret(&self, born_ms: u64, now_ms: u64) -> bool {
        self.secrets(now_ms).any(|it| it.born_ms == born_ms)
    }

    /// Whether the clients that have authenticated with this secret still hold the key.
    #[inline]
    pub(super) fn keeps_holders_of(&self, born_ms: u64, now_ms: u64) -> bool {
        born_ms == self.born_ms
            || self.previous.iter().any(|it| it.born_ms == born_ms && self.has_holders(it, now_ms))
    }

    /// The aliases bound the number of entries that outlast their tokens.
    fn has_holders(&self, previous: &KeySecret, now_ms: u64) -> bool {
        now_ms < previous.until_ms
            || self.has_generation(previous.born_ms)
                && previous.stands_for.is_some_and(|it| self.has_secret(it, now_ms))
    }

    fn forget_ended_secrets(&mut self, now_ms: u64) {
        let kept = self.previous.iter().filter(|it| self.has_holders(it, now_ms));
        self.previous = kept.cloned().collect();
    }

    /// Accepts the tokens with the time `born_ms` for a while, as those of the secret `stands_for`.
    fn accept_tokens(&mut self, born_ms: u64, stands_for: u64, valid_ms: Range<u64>) {
        if !self.has_secret(born_ms, valid_ms.start) {
            self.forget_ended_secrets(valid_ms.start);
            let (until_ms, stands_for) = (valid_ms.end, Some(stands_for));
            self.previous
                .insert(0, KeySecret { born_ms, until_ms, password_hash: None, stands_for });
        }
    }

    /// Derives the secret that a creation or a rotation has just made from the id of its password.
    /// A password that `before` has had keeps the time, so that its earlier tokens end.
    pub fn identify_password(&mut self, root: &Secret, before: Option<&Self>, now_ms: u64) {
        let Some(hash) = &self.password_hash else {
            return;
        };
        let id = self.password_id(root, hash);
        let mut earlier = before.into_iter().flat_map(|key| key.secrets(now_ms));
        if before.is_none_or(|key| !key.has_generation(id))
            && !earlier.any(|it| it.born_ms == id || it.password_hash.as_ref() == Some(hash))
        {
            self.born_ms = id;
            self.add_alias(id);
        }
    }

    /// Records that the provisional logins with this password id had the secret `born_ms`. Returns
    /// false if that is known, or the secret has ended.
    pub fn link_login(&mut self, born_ms: u64, id: u64, now_ms: u64) -> bool {
        let secret = self.secrets(now_ms).find(|it| it.born_ms == born_ms);
        let Some(secret) = secret.filter(|_| !self.has_generation(id)) else {
            return false;
        };
        self.add_alias(id);
        let until_ms = secret.until_ms.min(now_ms + limits::LINKED_TOKEN_TTL_MS);
        self.accept_tokens(id, born_ms, now_ms..until_ms);
        true
    }

    /// What to store when this key from a backup replaces `existing`.
    ///
    /// A key that was created again keeps its clients, unless its password is known to differ. Hashes
    /// with different salts cannot be compared, so that case is like a rotation: tokens last until they
    /// expire, and the next login needs the restored password.
    ///
    /// If the backup hides the key's password, `existing` keeps all its secrets.
    #[must_use]
    pub fn restored_over(mut self, existing: &Self, now_ms: u64) -> Self {
        if self.lacks_hash() {
            return self.restored_with_secrets_of(existing);
        }
        self.fill_hashes(existing);
        let is_same_key = existing.has_generation(self.generation());
        let may_share_password = match (&self.password_hash, &existing.password_hash) {
            (Some(restored), Some(current)) => !restored.is_of_other_password(current),
            _ => false,
        };
        if !is_same_key && !may_share_password {
            return self;
        }
        let generations = [&self.aliases[..], &[self.generation()]].concat();
        let has_same_secret =
            self.born_ms == existing.born_ms && self.password_hash == existing.password_hash;
        if has_same_secret {
            let imported = self.imported;
            self = self.with_secrets_of(existing);
            self.imported = imported;
        } else if !is_same_key || may_share_password && self.password_hash == existing.password_hash
        {
            self.accept_tokens(
                existing.born_ms,
                self.born_ms,
                now_ms..now_ms + limits::TOKEN_TTL_MS,
            );
        }
        // The ids of the current registrations contain the generation.
        if self.generation() != existing.generation() {
            self.created_ms = Some(existing.generation());
        }
        self.aliases.clone_from(&existing.aliases);
        generations.into_iter().for_each(|it| self.add_alias(it));
        self
    }

    /// Like [`Self::restored_over`], for a backup that hides the hash of any key. Such a backup removes
    /// no password, not even from a key that had a generated secret at the time.
    #[must_use]
    pub fn restored_without_hashes_over(self, existing: &Self, now_ms: u64) -> Self {
        let mut hashes = existing.secrets(now_ms).filter_map(|it| it.password_hash);
        if self.password_hash.is_none() && hashes.any(|it| it.is_valid()) {
            self.restored_with_secrets_of(existing)
        } else {
            self.restored_over(existing, now_ms)
        }
    }

    /// Restores the permissions and none of the secrets.
    fn restored_with_secrets_of(self, existing: &Self) -> Self {
        let may_share_clients = existing.has_generation(self.generation())
            || self.password_hash.is_some() && existing.password_hash.is_some();
        let generations = [&self.aliases[..], &[self.generation()]].concat();
        // Another import would replace a password that an operator has set since the backup.
        let imported = match (self.imported, existing.imported) {
            (restored, _) if self.born_ms == existing.born_ms => restored,
            (Some(restored), Some(ImportState::Unchanged)) => Some(restored),
            (_, current) => current.and(Some(ImportState::Changed)),
        };
        let mut key = Self { imported, ..self.with_secrets_of(existing) };
        if may_share_clients {
            generations.into_iter().for_each(|it| key.add_alias(it));
        }
        key
    }

    /// Whether it has no password and was never rotated, so that every release understands it.
    pub fn is_plain(&self) -> bool {
        self.password_hash.is_none() && self.created_ms.is_none()
    }

    /// The valid secrets, the newest first.
    pub fn secrets(&self, now_ms: u64) -> impl Iterator<Item = KeySecret> {
        let current = KeySecret {
            born_ms: self.born_ms,
            until_ms: u64::MAX,
            password_hash: self.password_hash.clone(),
            stands_for: None,
        };
        let previous = self.previous.iter().filter(move |it| now_ms < it.until_ms);
        std::iter::once(current).chain(previous.cloned())
    }

    /// When the last previous secret ends, if one is valid and has an end.
    pub fn overlap_until_ms(&self, now_ms: u64) -> Option<u64> {
        self.secrets(now_ms).filter(|it| !it.is_endless()).map(|it| it.until_ms).max()
    }

    /// Whether it accepts a secret or password that `other` has never had.
    pub fn has_secret_beyond(&self, other: &Self, now_ms: u64) -> bool {
        let mut credentials = self.secrets(now_ms).filter(KeySecret::is_credential);
        credentials.any(|it| !other.has_secret(it.born_ms, 0))
    }

    /// The times of the valid secrets that were generated, and not chosen.
    pub fn generated_secrets(&self, now_ms: u64) -> impl Iterator<Item = u64> {
        let generated = self.secrets(now_ms).filter(|it| it.password_hash.is_none());
        generated.map(|it| it.born_ms).filter(|&it| !is_password_id(it))
    }

    /// Whether the password that came from Nacos is valid.
    pub fn has_imported_secret(&self, now_ms: u64) -> bool {
        // A restore can make its generation an alias. The aliases of later passwords are ids.
        let is_first = |born_ms| {
            born_ms == self.generation() || !is_password_id(born_ms) && self.has_generation(born_ms)
        };
        self.imported.is_some() && self.secrets(now_ms).any(|it| is_first(it.born_ms))
    }

    /// Returns the time of the valid derived secret that `given` is.
    pub fn match_secret(&self, root: &Secret, name: &str, given: &str, now_ms: u64) -> Option<u64> {
        // Compare MACs keyed with each secret, so that the comparison takes constant time.
        let proof = keyed_mac(given).finalize().into_bytes();
        let mut times = self.secrets(now_ms).map(|it| it.born_ms);
        times.find(|&it| keyed_mac(&derive_secret(root, name, it)).verify_slice(&proof).is_ok())
    }

    /// Returns a claim if the key has a valid password, and `given` is none of its derived secrets.
    pub fn password_claim(
        &self,
        root: &Secret,
        name: &str,
        given: &str,
        now_ms: u64,
    ) -> Option<PasswordClaim> {
        let hashes: Vec<_> =
            self.secrets(now_ms).filter_map(|it| Some((it.born_ms, it.password_hash?))).collect();
        (!hashes.is_empty() && self.match_secret(root, name, given, now_ms).is_none())
            .then(|| PasswordClaim::new(name, self.generation(), given, hashes))
    }

    /// Replaces the secret. No previous one is valid from `until_ms` on.
    pub fn rotate(
        &mut self,
        password_hash: Option<PasswordHash>,
        now_ms: u64,
        until_ms: u64,
    ) -> Result<(), TooManySecrets> {
        let all = self.secrets(now_ms).take(1).chain(self.previous.iter().cloned());
        let previous: Vec<_> =
            all.map(|it| KeySecret { until_ms: it.until_ms.min(until_ms), ..it }).collect();
        let credentials = previous.iter().filter(|it| now_ms < it.until_ms && it.is_credential());
        if credentials.count() > limits::PREVIOUS_SECRETS_MAX {
            return Err(TooManySecrets);
        }
        self.previous = previous;
        self.created_ms = Some(self.generation());
        self.born_ms = now_ms.max(self.born_ms.saturating_add(1));
        self.password_hash = password_hash;
        self.imported_password = None;
        self.forget_ended_secrets(now_ms);
        Ok(())
    }

    /// These permissions, with the identity and the secrets of `existing`.
    #[must_use]
    pub fn with_secrets_of(self, existing: &Self) -> Self {
        Self {
            born_ms: existing.born_ms,
            created_ms: existing.created_ms,
            removal_version: existing.removal_version,
            aliases: existing.aliases.clone(),
            password_hash: existing.password_hash.clone(),
            previous: existing.previous.clone(),
            imported: existing.imported,
            imported_password: existing.imported_password,
            ..self
        }
    }

    fn hashes_mut(&mut self) -> impl Iterator<Item = (u64, &mut PasswordHash)> {
        let previous = self.previous.iter_mut().map(|it| (it.born_ms, &mut it.password_hash));
        let all = previous.chain([(self.born_ms, &mut self.password_hash)]);
        all.filter_map(|(born_ms, hash)| Some((born_ms, hash.as_mut()?)))
    }

    pub(super) fn hide_hashes(&mut self) {
        self.hashes_mut().for_each(|(_, hash)| *hash = PasswordHash::hidden());
    }

    /// Whether it had a password whose hash is missing, as in a backup by a reader.
    pub fn lacks_hash(&self) -> bool {
        self.password_hash.as_ref().is_some_and(|it| !it.is_valid())
    }

    /// Whether the hash of its password or of a previous one is missing.
    pub fn lacks_any_hash(&self) -> bool {
        self.secrets(0).filter_map(|it| it.password_hash).any(|it| !it.is_valid())
    }

    /// Takes missing hashes from the same secrets of `existing`.
    pub fn fill_hashes(&mut self, existing: &Self) {
        for (born_ms, hash) in self.hashes_mut().filter(|(_, hash)| !hash.is_valid()) {
            let same = existing.secrets(0).find(|it| it.born_ms == born_ms);
            if let Some(known) = same.and_then(|it| it.password_hash) {
                *hash = known;
            }
        }
    }
}
