//! Which password counts while a key follows a user of Nacos: the last one that was set on either side.
//!
//! A user's own change of its password is no change by an operator. Later imports must still narrow
//! and remove that user.

use serde::{Deserialize, Serialize};

use super::{AccessKey, ImportState, PasswordHash, first_user, password_id};
use rollcall_cluster::link::Secret;

/// What has happened to the password of an imported user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum ImportedPassword {
    /// An import has replaced it. As in Nacos, the tokens of the previous one are still valid.
    Replaced,
    /// The user has chosen another one here, while Nacos had the hash with this [`password_id`].
    Own(u64),
}

impl AccessKey {
    /// Takes the hash that Nacos has, unless the user has replaced that very password.
    pub fn import_password(&mut self, root: Option<&Secret>, hash: PasswordHash) {
        let replaced = root.map(|root| ImportedPassword::Own(password_id(root, &hash)));
        if replaced.is_some() && self.imported_password == replaced {
            return;
        }
        if self.password_hash.as_ref().is_some_and(|it| *it != hash) {
            self.imported_password = Some(ImportedPassword::Replaced);
        }
        self.password_hash = Some(hash);
    }

    /// Lets imports go on after the user has changed the password that it had `before`.
    pub fn keep_following_import(&mut self, root: &Secret, before: &Self) {
        // An import would give the first user's key the password from Nacos again.
        if before.imported != Some(ImportState::Unchanged) || first_user::is_shared(before) {
            return;
        }
        self.imported = before.imported;
        self.imported_password = match before.imported_password {
            own @ Some(ImportedPassword::Own(_)) => own,
            _ => {
                before.password_hash.as_ref().map(|it| ImportedPassword::Own(password_id(root, it)))
            }
        };
    }

    /// Whether a valid token may stem from another password than the current one.
    pub fn has_earlier_tokens(&self, now_ms: u64) -> bool {
        self.imported_password == Some(ImportedPassword::Replaced)
            || self.secrets(now_ms).nth(1).is_some()
    }
}
