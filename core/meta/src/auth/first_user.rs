//! The first user: the access key that nodes create from their configuration.
//!
//! Its command has the lowest version, so the settings refuse it once they have that key or its
//! removal. Any number of nodes may therefore propose it, at any time.
//!
//! A full store forgets removals, and a cluster imports none from a single node. A separate record
//! therefore keeps a removed user from being created again.

use super::provisional::is_password_id;
use super::{
    ANONYMOUS, AccessKey, AdminRole, ImportState, KeySecret, PasswordHash, Pattern, STORE_GROUP,
};
use crate::cluster_settings::first_user_id;
use crate::state::FIRST_USER_VERSION;
use crate::{MetaCommand, MetaState};
use rollcall_cluster::link::Secret;

/// Whether the user must be created: it has never existed, and no other key can log in.
pub fn is_due(settings: &MetaState, name: &str) -> bool {
    settings.provided(&AccessKey::id(name)).is_none()
        && settings.provided(&first_user_id()).is_none()
        && settings.values_in(STORE_GROUP).all(|(id, _)| id.data_id() == ANONYMOUS)
}

fn with_all_permissions() -> AccessKey {
    let all = || vec![Pattern::from("*")];
    AccessKey::new(all(), all(), AdminRole::Administer, 0).with_config(all(), all())
}

/// The command that creates the user, with all permissions.
pub fn command(root: &Secret, name: &str, hash: PasswordHash) -> MetaCommand {
    let mut key = with_all_permissions();
    key.password_hash = Some(hash);
    key.identify_password(root, None, 0);
    MetaCommand::Put {
        data_info_id: AccessKey::id(name),
        version: FIRST_USER_VERSION,
        value: key.value(),
    }
}

/// The command that records that the user has existed, if that record is missing.
pub fn missing_record(settings: &MetaState, name: &str) -> Option<MetaCommand> {
    let data_info_id = first_user_id();
    let is_missing = settings.provided(&AccessKey::id(name)).is_some()
        && settings.provided(&data_info_id).is_none();
    is_missing.then(|| MetaCommand::Put { data_info_id, version: 1, value: "created".into() })
}

/// Whether a key is as the nodes have created it.
pub fn is_unchanged(settings: &MetaState, name: &str) -> bool {
    settings.provided(&AccessKey::id(name)).is_some_and(|it| it.version == FIRST_USER_VERSION)
}

/// Whether a key is the first user, and also serves an administrator of Nacos.
pub fn is_shared(key: &AccessKey) -> bool {
    key.previous.iter().any(KeySecret::is_endless)
}

/// Whether the stored `key` is the first user, with all its permissions and nothing from Nacos.
pub fn is_unshared(settings: &MetaState, name: &str, key: &AccessKey) -> bool {
    // The record has no name, so a rotated user is recognized by how it was created.
    let is_first_user = is_unchanged(settings, name)
        || settings.provided(&first_user_id()).is_some()
            && is_password_id(key.generation())
            && *key == with_all_permissions().with_secrets_of(key);
    is_first_user && key.imported.is_none()
}

/// A shared key without the password and the tokens of the administrator of Nacos.
pub fn without_administrator(shared: &AccessKey) -> Option<AccessKey> {
    // The entries before the user's own secret were added while the key was shared.
    let mut secrets = shared.previous.iter().skip_while(|it| !it.is_endless()).cloned();
    let own = secrets.next()?;
    let mut key = shared.clone();
    key.aliases.retain(|&it| it != shared.born_ms);
    key.born_ms = own.born_ms;
    key.password_hash = own.password_hash;
    key.previous = secrets.collect();
    key.imported = None;
    Some(key)
}

/// The key that accepts the passwords of both the first user and `imported`, if that is an
/// administrator of Nacos with the same name. Clients need the one password, and the operator may have
/// no credential but the other.
pub fn shared_with(
    settings: &MetaState,
    name: &str,
    imported: &AccessKey,
    now_ms: u64,
) -> Option<AccessKey> {
    let is_administrator = imported.power() >= AdminRole::Operate;
    let mut key = AccessKey::find(settings, name).filter(|_| is_administrator)?;
    let password_hash = imported.password_hash.clone();
    if key.imported == Some(ImportState::Unchanged) {
        return is_shared(&key).then_some(AccessKey { password_hash, ..key });
    }
    if !is_unshared(settings, name, &key) {
        return None;
    }
    key.rotate(password_hash, now_ms, u64::MAX).ok()?;
    // The tokens of Nacos count for a secret that is one of the key's generations.
    key.add_alias(key.born_ms);
    key.imported = Some(ImportState::Unchanged);
    Some(key)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The command of a node whose root secret consists of this byte.
    pub(crate) fn create(root: u8) -> MetaCommand {
        let root = Secret::new(&[root; 32]).expect("a secret");
        let hash = PasswordHash::parse(&format!("$2a$10${}", ".".repeat(53)));
        command(&root, "nacos", hash.expect("a hash"))
    }

    pub(crate) fn record_user() -> MetaCommand {
        missing_record(&after(vec![create(b'a')]), "nacos").expect("a missing record")
    }

    pub(crate) fn put(name: &str) -> MetaCommand {
        let value = AccessKey::default().value();
        MetaCommand::Put { data_info_id: AccessKey::id(name), version: 7, value }
    }

    pub(crate) fn remove(name: &str) -> MetaCommand {
        MetaCommand::Remove { data_info_id: AccessKey::id(name), version: 8 }
    }

    pub(crate) fn after(commands: Vec<MetaCommand>) -> MetaState {
        let mut settings = MetaState::default();
        for command in commands {
            settings.apply(command).expect("a valid command");
        }
        settings
    }

    #[test]
    fn the_user_is_due_only_while_nobody_can_log_in_and_it_has_never_existed() {
        for (commands, expected) in [
            (vec![], true),
            (vec![put(ANONYMOUS)], true),
            (vec![put("orders"), remove("orders")], true),
            (vec![put("orders")], false),
            (vec![create(b'a')], false),
            (vec![create(b'a'), remove("nacos")], false),
        ] {
            assert_eq!(is_due(&after(commands.clone()), "nacos"), expected, "{commands:?}");
        }
    }

    #[test]
    fn the_user_is_recorded_only_after_its_creation_and_once() {
        for commands in [vec![], vec![put("orders")], vec![create(b'a'), record_user()]] {
            assert!(missing_record(&after(commands), "nacos").is_none());
        }
    }

    #[test]
    fn the_user_is_not_due_after_its_removal_is_forgotten() {
        let mut commands = vec![create(b'a'), record_user(), remove("nacos")];
        for number in 0..crate::limits::PROVIDED_VALUES_MAX {
            let name = format!("other-{number}");
            let removal = MetaCommand::Remove { data_info_id: AccessKey::id(&name), version: 9 };
            commands.extend([put(&name), removal]);
        }

        let settings = after(commands);

        assert_eq!(settings.provided(&AccessKey::id("nacos")), None);
        assert!(!is_due(&settings, "nacos"));
    }

    const NOW_MS: u64 = 1_800_000_000_000;

    fn imported(role: AdminRole, digit: &str) -> AccessKey {
        let password_hash = PasswordHash::parse(&format!("$2a$10${}", digit.repeat(53)));
        AccessKey { password_hash, ..AccessKey::new(Vec::new(), Vec::new(), role, NOW_MS) }
    }

    fn with_user(key: &AccessKey) -> MetaState {
        let change = MetaCommand::Put {
            data_info_id: AccessKey::id("nacos"),
            version: 7,
            value: key.value(),
        };
        after(vec![create(b'a'), record_user(), change])
    }

    #[test]
    fn an_administrator_of_nacos_adds_its_password_until_the_next_rotation() {
        let first = AccessKey::find(&after(vec![create(b'a')]), "nacos").expect("a key");
        let mut rotated = first.clone();
        rotated.rotate(None, NOW_MS - 1, NOW_MS - 1).expect("room");
        let [one, other] = ["1", "2"].map(|it| imported(AdminRole::Operate, it));

        for (settings, own) in [(after(vec![create(b'a')]), first), (with_user(&rotated), rotated)]
        {
            let shared = shared_with(&settings, "nacos", &one, NOW_MS).expect("the first user");
            let mut key =
                shared_with(&with_user(&shared), "nacos", &other, NOW_MS).expect("shared");

            let hashes = Vec::from_iter(key.secrets(2 * NOW_MS).map(|it| it.password_hash));
            assert_eq!(hashes, [other.password_hash.clone(), own.password_hash.clone()]);
            assert_eq!((key.power(), key.generation()), (own.power(), own.generation()));
            assert!(key.has_imported_secret(NOW_MS) && key.overlap_until_ms(NOW_MS).is_none());
            key.rotate(None, NOW_MS, NOW_MS).expect("room");
            assert!(key.secrets(NOW_MS).count() == 1 && !key.has_imported_secret(NOW_MS));
        }
    }

    #[test]
    fn no_other_user_of_nacos_gets_the_role_and_no_other_key_is_shared() {
        let settings = after(vec![create(b'a'), record_user()]);
        let first = AccessKey::find(&settings, "nacos").expect("a key");
        let narrowed = AccessKey { publish: Vec::new(), ..first.clone() };
        let changed = AccessKey { imported: Some(ImportState::Changed), ..first };

        assert_eq!(
            shared_with(&settings, "nacos", &imported(AdminRole::Nothing, "1"), NOW_MS),
            None
        );
        for key in [narrowed, changed, AccessKey { born_ms: NOW_MS, ..with_all_permissions() }] {
            let administrator = imported(AdminRole::Operate, "1");
            assert_eq!(shared_with(&with_user(&key), "nacos", &administrator, NOW_MS), None);
        }
    }

    #[test]
    fn a_late_proposal_replaces_no_user_and_undoes_no_change() {
        for second in [create(b'a'), put("nacos"), remove("nacos")] {
            let mut settings = after(vec![create(b'a'), second]);

            assert!(settings.apply(create(b'b')).is_err());
        }
    }
}
