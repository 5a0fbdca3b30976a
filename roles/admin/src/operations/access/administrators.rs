//! The guard for the last administrator.
//!
//! A key with a generated secret usually belongs to an application, and no person may know that secret.
//! It therefore does not stand in for the last administrator with a password.

use std::collections::BTreeMap;

use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, AdminRole, EffectiveKey};
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::AccessError;
use super::effects::edited_key;

/// The keys that can administer the cluster, and whether each has a password.
type Administrators = BTreeMap<Box<str>, bool>;

/// A change that removes an administrator, or takes the role from one.
pub(super) struct Demotion {
    before: Administrators,
    after: Administrators,
}

impl Demotion {
    /// `None` if every administrator is still one after the commands.
    pub(super) fn by(meta: &MetaState, commands: &[MetaCommand]) -> Option<Self> {
        let edits = EffectiveKey::edits(meta, commands);
        let edited = |name: &str| edited_key(name, edits[name].as_deref());
        let is_demoted = |name: &str| {
            EffectiveKey::find(meta, name).is_some_and(|it| administers(name, &it))
                && !edited(name).is_some_and(|it| administers(name, &it))
        };
        if !edits.keys().any(|name| is_demoted(name)) {
            return None;
        }
        let before = administrators(meta);
        let mut after = before.clone();
        for name in edits.keys() {
            match edited(name).filter(|it| administers(name, it)) {
                Some(key) => after.insert(name.clone(), key.password_hash.is_some()),
                None => after.remove(name),
            };
        }
        Some(Self { before, after })
    }

    /// The refusal, if the change would leave no administrator.
    pub(super) fn lockout(&self) -> Option<AccessError> {
        lockout(&self.before, &self.after)
    }

    /// The same for the settings once the change is committed.
    pub(super) fn lockout_in(&self, meta: &MetaState) -> Option<AccessError> {
        lockout(&self.before, &administrators(meta))
    }

    /// What an operator who has overridden the guard must know.
    pub(super) fn warning(&self) -> Option<Message> {
        self.after.is_empty().then(|| {
            message!("no_administrator_left", "no key is left with the admin role administer; managing keys needs the admin token or an operator certificate")
        })
    }
}

fn lockout(before: &Administrators, after: &Administrators) -> Option<AccessError> {
    // The caller that replaces a password with a generated secret receives that secret.
    let has_person = |keys: &Administrators| {
        keys.iter().any(|(name, has_password)| *has_password || before.get(name) == Some(&true))
    };
    if after.is_empty() {
        Some(AccessError::LastAdministrator)
    } else if has_person(before) && !has_person(after) {
        Some(AccessError::LastAdministratorWithPassword)
    } else {
        None
    }
}

fn administers(name: &str, key: &AccessKey) -> bool {
    key.power() == AdminRole::Administer && name != ANONYMOUS && !key.lacks_hash()
}

fn administrators(meta: &MetaState) -> Administrators {
    let keys = EffectiveKey::all(meta).into_iter().filter(|(name, key)| administers(name, key));
    keys.map(|(name, key)| (name, key.password_hash.is_some())).collect()
}
