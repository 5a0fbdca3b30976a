//! The first user: the access key that nodes create from their configuration.
//!
//! Its command has the lowest version, so the settings refuse it once they have that key or its
//! removal. Any number of nodes may therefore propose it, at any time.
//!
//! A full store forgets removals, and a cluster imports none from a single node. A separate record
//! therefore keeps a removed user from being created again.

use super::{ANONYMOUS, AccessKey, AdminRole, PasswordHash, Pattern, STORE_GROUP};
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

/// The command that creates the user, with all permissions.
pub fn command(root: &Secret, name: &str, hash: PasswordHash) -> MetaCommand {
    let all = || vec![Pattern::from("*")];
    let mut key = AccessKey::new(all(), all(), AdminRole::Administer, 0).with_config(all(), all());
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

    #[test]
    fn a_late_proposal_replaces_no_user_and_undoes_no_change() {
        for second in [create(b'a'), put("nacos"), remove("nacos")] {
            let mut settings = after(vec![create(b'a'), second]);

            assert!(settings.apply(create(b'b')).is_err());
        }
    }
}
