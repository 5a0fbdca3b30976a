//! How a restore changes the secrets that a key accepts, so that an operator can be warned first.

use std::fmt;

use super::imported_password::ImportedPassword;
use super::provisional::is_password_id;
use super::{AccessKey, KeySecret, first_user};

/// One effect of a restore on the secrets of an existing key. Its text completes "the restore …".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretChange {
    /// A secret or password that a rotation has replaced is accepted again, or for longer.
    Revived,
    /// A secret or password is accepted that the key is not known to have had.
    Added,
    /// The current password is refused, unless another hash in the backup is of the same password.
    PasswordEnded,
    /// The current generated secret is refused.
    SecretEnded,
    /// A previous secret or password is refused before the end of its overlap.
    OverlapEnded,
}

impl SecretChange {
    /// What changes if `restored`, a result of [`AccessKey::restored_over`], replaces `existing`.
    pub fn between(existing: &AccessKey, restored: &AccessKey, now_ms: u64) -> Vec<Self> {
        let [before, after] = [existing, restored].map(|key| {
            let is_usable =
                |it: &KeySecret| it.password_hash.as_ref().is_none_or(|it| it.is_valid());
            key.secrets(now_ms).filter(is_usable).collect::<Vec<_>>()
        });
        // A rotation keeps the generation.
        let is_same_key = existing.has_generation(restored.generation());
        let gained =
            after.iter().filter(|it| !outlasts(&before, it)).map(|secret| {
                match is_same_key && has_replaced(existing, restored, secret) {
                    true => Self::Revived,
                    false => Self::Added,
                }
            });
        let lost = before.iter().filter(|it| !outlasts(&after, it)).map(|secret| {
            match (secret.born_ms == existing.born_ms, secret.password_hash.is_some()) {
                (true, true) => Self::PasswordEnded,
                (true, false) => Self::SecretEnded,
                (false, _) => Self::OverlapEnded,
            }
        });
        let mut changes: Vec<_> = gained.chain(lost).collect();
        changes.dedup();
        changes
    }
}

impl AccessKey {
    /// Whether `saved` is an earlier state of this key, whose secret or password has been replaced since.
    /// Setting the same password again counts, because that has ended its tokens.
    pub fn has_replaced_secret_of(&self, saved: &Self) -> bool {
        let is_replaced = |secret: KeySecret| has_replaced(self, saved, &secret);
        self.has_generation(saved.generation())
            && !saved.lacks_hash()
            && saved.secrets(0).next().is_some_and(is_replaced)
    }
}

/// Whether `secrets` accept the same secret or password for at least as long.
fn outlasts(secrets: &[KeySecret], secret: &KeySecret) -> bool {
    secrets.iter().any(|it| {
        let is_same = match secret.password_hash {
            Some(_) => it.password_hash == secret.password_hash,
            None => it.born_ms == secret.born_ms,
        };
        is_same && it.until_ms >= secret.until_ms
    })
}

/// Whether `existing` had this secret before its current one. A backup may also be newer than the key.
fn has_replaced(existing: &AccessKey, restored: &AccessKey, secret: &KeySecret) -> bool {
    let born_ms = secret.born_ms;
    if born_ms == existing.born_ms {
        // An import replaces the hash, and nothing else.
        return existing.imported_password == Some(ImportedPassword::Replaced)
            && !existing.lacks_hash()
            && existing.password_hash != secret.password_hash;
    }
    if existing.created_ms.is_none() {
        return false;
    }
    // The generations are the first secret and the ids of all later passwords.
    if existing.has_generation(born_ms) || existing.has_secret(born_ms, 0) {
        return true;
    }
    if is_password_id(born_ms) {
        // A full list may have lost the id.
        return !existing.has_room_for_alias();
    }
    born_ms < existing.born_ms
        || is_password_id(existing.born_ms) && !restored.has_secret(existing.born_ms, 0)
        || first_user::is_shared(restored) && !first_user::is_shared(existing)
}

impl fmt::Display for SecretChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Revived => "revives a secret or password that was rotated away",
            Self::Added => "sets the secret or password in the backup",
            Self::PasswordEnded => "replaces the current password",
            Self::SecretEnded => "ends the current secret",
            Self::OverlapEnded => "ends the overlap of a previous secret",
        })
    }
}
