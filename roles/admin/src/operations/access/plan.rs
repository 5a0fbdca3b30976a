//! The commands for each change of users and roles.
//!
//! A command has the version after the stored one, so the meta state refuses it if another change came first.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_base::config::redaction::redact;
use rollcall_cluster::link::Secret;
use rollcall_core::limits;
use rollcall_meta_core::auth::{
    ANONYMOUS, AccessKey, AccessRole, AdminRole, ImportState, NacosPermission, PasswordHash,
    Pattern, Permission, RolePermissions, is_access_id,
};
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::DataInfoId;

use super::error::AccessError;
use super::temporary_key;

/// The commands of one step, in order.
pub(crate) type Plan = Result<Vec<MetaCommand>, AccessError>;

/// Version 1 marks the first user.
const FIRST_VERSION: i64 = 2;

/// Accepts what Nacos accepts as the name of a user or a role, as far as a request parameter can carry it.
pub(crate) fn check_name(name: &str) -> Result<(), Message> {
    let limit = limits::NAME_BYTES_MAX;
    if name.is_empty()
        || name.trim() != name
        || name.len() > limit
        || name.contains(char::is_control)
    {
        return Err(message!(
            "rule_of_names",
            "must have 1 to {limit} bytes, no control character, and no whitespace at either end",
            limit
        ));
    }
    Ok(())
}

fn next_version(meta: &MetaState, id: &DataInfoId) -> i64 {
    meta.provided(id).map_or(0, |it| it.version.saturating_add(1)).max(FIRST_VERSION)
}

pub(crate) fn put_key(meta: &MetaState, name: &str, key: &AccessKey) -> MetaCommand {
    let data_info_id = AccessKey::id(name);
    MetaCommand::Put {
        version: next_version(meta, &data_info_id),
        data_info_id,
        value: key.value(),
    }
}

pub(crate) fn role_command(meta: &MetaState, name: &str, role: &AccessRole) -> MetaCommand {
    let data_info_id = AccessRole::id(name);
    let version = next_version(meta, &data_info_id);
    MetaCommand::Put { version, data_info_id, value: role.value() }
}

/// Stores a role as it is, if it has a valid name and fits.
pub(crate) fn put_role(meta: &MetaState, name: &str, role: &AccessRole) -> Plan {
    let invalid = |why: Message| {
        AccessError::Invalid(message!("role_name_invalid", "the role name {why}", why))
    };
    let stored = meta.roles().find(name);
    if stored == Some(role) {
        return Ok(Vec::new());
    }
    if stored.is_none() {
        check_name(name).map_err(invalid)?;
        if redact(name) != name {
            return Err(invalid(message!(
                "name_is_public",
                "is public, and must not contain a secret"
            )));
        }
    }
    let (limit, before) =
        (limits::BOUND_PATTERNS_MAX, stored.map_or(0, AccessRole::bound_patterns));
    let total: usize = meta.roles().iter().map(|(_, it)| it.bound_patterns()).sum();
    if role.bound_patterns().saturating_sub(before) > limit.saturating_sub(total) {
        return Err(AccessError::Refused(message!(
            "role_pattern_limit",
            "the roles would exceed the limit of {limit} patterns, each counted once per member",
            limit
        )));
    }
    Ok(vec![role_command(meta, name, role)])
}

/// Stores an operator's change of a role, which a later import then leaves alone.
fn put_changed_role(meta: &MetaState, name: &str, mut role: AccessRole) -> Plan {
    if meta.roles().find(name) != Some(&role) {
        role.imported = role.imported.and(Some(ImportState::Changed));
    }
    put_role(meta, name, &role)
}

pub fn remove(meta: &MetaState, data_info_id: DataInfoId) -> MetaCommand {
    let version = meta.provided(&data_info_id).map_or(0, |it| it.version);
    MetaCommand::Remove { data_info_id, version }
}

/// The keys and roles that commands replace, as they were when the commands were made.
pub(crate) struct ReplacedValues(BTreeMap<DataInfoId, Option<Arc<str>>>);

impl ReplacedValues {
    pub(crate) fn by(meta: &MetaState, commands: &[MetaCommand]) -> Self {
        let ids = commands.iter().filter_map(MetaCommand::value_id).filter(|it| is_access_id(it));
        Self(ids.map(|id| (id.clone(), lasting_value(meta, id))).collect())
    }

    /// Fails if the commands would undo a different change that has come since.
    pub(crate) fn check_current(
        &self,
        meta: &MetaState,
        commands: &[MetaCommand],
    ) -> Result<(), AccessError> {
        let is_outdated = commands.iter().any(|command| {
            let (id, wanted) = match command {
                MetaCommand::Put { data_info_id, value, .. } => (data_info_id, Some(value)),
                MetaCommand::Remove { data_info_id, .. } => (data_info_id, None),
                _ => return false,
            };
            self.0.get(id).is_some_and(|expected| {
                ![expected.as_ref(), wanted].contains(&lasting_value(meta, id).as_ref())
            })
        });
        let why = message!(
            "access_changed",
            "another request has changed the key or role meanwhile; retry"
        );
        if is_outdated { Err(AccessError::Outdated(why)) } else { Ok(()) }
    }

    /// The commands that bring these values back.
    pub(super) fn reversal(self, meta: &MetaState) -> Vec<MetaCommand> {
        let puts = self.0.into_iter().filter_map(|(data_info_id, value)| {
            let version = next_version(meta, &data_info_id);
            Some(MetaCommand::Put { data_info_id, version, value: value? })
        });
        puts.collect()
    }
}

/// A stored value, unless it is the temporary key of a restore.
fn lasting_value(meta: &MetaState, id: &DataInfoId) -> Option<Arc<str>> {
    let value = meta.provided(id)?.value.clone()?;
    (!temporary_key::is_stored_in(id, &value)).then_some(value)
}

fn user(meta: &MetaState, name: &str) -> Result<AccessKey, AccessError> {
    if name == ANONYMOUS {
        return Err(AccessError::Invalid(message!(
            "anonymous_is_no_user",
            "the key {name} stands for clients without credentials; change it with `rollcall access add-key` or `remove-key`",
            name = ANONYMOUS
        )));
    }
    AccessKey::find(meta, name).ok_or_else(|| AccessError::UnknownUser(name.to_owned()))
}

fn role(meta: &MetaState, name: &str) -> Result<AccessRole, AccessError> {
    meta.roles().find(name).cloned().ok_or_else(|| AccessError::UnknownRole(name.to_owned()))
}

/// Removes a name from all roles.
pub(crate) fn unbind_all(meta: &MetaState, user: &str) -> Vec<MetaCommand> {
    let roles = meta.roles().names_of(user).filter_map(|name| {
        let mut role = meta.roles().find(name)?.clone();
        role.members.remove(user);
        Some(role_command(meta, name, &role))
    });
    roles.collect()
}

/// Removes a name that has no key from all roles, so that the next key of that name inherits none.
pub(crate) fn clear_stale_bindings(meta: &MetaState, user: &str) -> Vec<MetaCommand> {
    if AccessKey::find(meta, user).is_some() { Vec::new() } else { unbind_all(meta, user) }
}

pub(super) fn new_user(
    meta: &MetaState,
    name: &str,
    hash: PasswordHash,
    root: &Secret,
    now_ms: u64,
) -> AccessKey {
    let mut key = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Nothing, now_ms);
    key.follow_removal(meta, name);
    key.password_hash = Some(hash);
    key.identify_password(root, None, now_ms);
    key
}

/// Creates the key, if the roles that it is about to get exist.
pub(super) fn add_user(meta: &MetaState, name: &str, key: &AccessKey, roles: &[String]) -> Plan {
    if AccessKey::find(meta, name).is_some() {
        return Err(AccessError::UserExists(name.to_owned()));
    }
    roles.iter().try_for_each(|it| role(meta, it).map(drop))?;
    let mut commands = unbind_all(meta, name);
    commands.push(put_key(meta, name, key));
    Ok(commands)
}

pub(super) fn remove_user(meta: &MetaState, name: &str) -> Plan {
    user(meta, name)?;
    Ok(vec![remove(meta, AccessKey::id(name))])
}

/// A user's next password, and who has chosen it.
pub(super) struct PasswordChange<'a> {
    pub(super) hash: PasswordHash,
    pub(super) root: &'a Secret,
    /// Set if the user itself makes the change: the time of the secret that it has proved to hold.
    pub(super) own_secret_ms: Option<u64>,
}

pub(super) fn set_password(
    meta: &MetaState,
    name: &str,
    change: &PasswordChange<'_>,
    now_ms: u64,
) -> Plan {
    let before = user(meta, name)?;
    if before.password_hash.is_none() {
        return Err(AccessError::Refused(message!(
            "key_has_no_password",
            "key {name:?} has a generated secret and no password; replace it with `rollcall access rotate-key`",
            name
        )));
    }
    if change.own_secret_ms.is_some_and(|it| it != before.born_ms) {
        return Err(AccessError::Refused(message!(
            "password_just_changed",
            "another request has just changed the password"
        )));
    }
    let mut key = before.clone();
    let rotated = key.rotate(Some(change.hash.clone()), now_ms, now_ms);
    rotated.map_err(|error| AccessError::Refused(error.to_message()))?;
    key.identify_password(change.root, Some(&before), now_ms);
    key.imported = key.imported.and(Some(ImportState::Changed));
    if change.own_secret_ms.is_some() {
        key.keep_following_import(change.root, &before);
    }
    Ok(vec![put_key(meta, name, &key)])
}

pub(super) fn add_role(meta: &MetaState, name: &str, permissions: &RolePermissions) -> Plan {
    match meta.roles().find(name) {
        Some(_) => {
            Err(AccessError::Refused(message!("role_exists", "role {name:?} already exists", name)))
        }
        None => set_role(meta, name, permissions),
    }
}

pub(super) fn set_role(meta: &MetaState, name: &str, permissions: &RolePermissions) -> Plan {
    let stored = role(meta, name).unwrap_or_default();
    put_changed_role(meta, name, AccessRole { permissions: permissions.clone(), ..stored })
}

/// A change of one part of a role.
#[derive(Clone, Debug)]
pub enum RoleEdit {
    SetAdminRole(AdminRole),
    AddPattern(Permission, Pattern),
    RemovePattern(Permission, Pattern),
}

pub(super) fn edit_role(meta: &MetaState, name: &str, edit: &RoleEdit) -> Plan {
    let mut role = role(meta, name)?;
    let RolePermissions { patterns, may, .. } = &mut role.permissions;
    match edit {
        RoleEdit::SetAdminRole(admin_role) => *may = *admin_role,
        RoleEdit::AddPattern(permission, pattern) if patterns.of(*permission).contains(pattern) => {
            return Err(AccessError::AlreadyGranted(name.to_owned()));
        }
        RoleEdit::AddPattern(permission, pattern) => {
            patterns.of_mut(*permission).push(pattern.clone())
        }
        RoleEdit::RemovePattern(permission, pattern) => {
            if patterns.of_mut(*permission).extract_if(.., |it| it == pattern).count() == 0 {
                return Err(AccessError::NotGranted(name.to_owned()));
            }
        }
    }
    put_changed_role(meta, name, role)
}

pub(crate) fn remove_role(meta: &MetaState, name: &str) -> Plan {
    role(meta, name)?;
    Ok(vec![remove(meta, AccessRole::id(name))])
}

pub(super) fn grant(meta: &MetaState, name: &str, permission: &NacosPermission) -> Plan {
    let mut role = role(meta, name)?;
    if role.permissions.nacos.iter().any(|it| it.is(&permission.resource, &permission.action)) {
        return Err(AccessError::AlreadyGranted(name.to_owned()));
    }
    role.permissions.nacos.push(permission.clone());
    put_changed_role(meta, name, role)
}

pub(super) fn revoke(meta: &MetaState, name: &str, resource: &str, action: &str) -> Plan {
    let mut role = role(meta, name)?;
    if role.permissions.nacos.extract_if(.., |it| it.is(resource, action)).count() == 0 {
        return Err(AccessError::NotGranted(name.to_owned()));
    }
    put_changed_role(meta, name, role)
}

pub(super) fn bind(meta: &MetaState, member: &str, name: &str, creates_role: bool) -> Plan {
    user(meta, member)?;
    let mut role = match role(meta, name) {
        Err(_) if creates_role => AccessRole::default(),
        found => found?,
    };
    if !role.members.insert(member.into()) {
        return Err(AccessError::AlreadyBound { user: member.to_owned(), role: name.to_owned() });
    }
    put_changed_role(meta, name, role)
}

pub(super) fn unbind(meta: &MetaState, member: &str, name: &str) -> Plan {
    let mut role = role(meta, name)?;
    if !role.members.remove(member) {
        return Err(AccessError::NotBound { user: member.to_owned(), role: name.to_owned() });
    }
    put_changed_role(meta, name, role)
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::MetaRefusal;
    use rollcall_meta_core::auth::{Pattern, PatternSet};

    use super::super::administrators::Demotion;
    use super::*;

    fn removes_last_administrator(meta: &MetaState, commands: &[MetaCommand]) -> bool {
        Demotion::by(meta, commands).is_some_and(|it| it.lockout().is_some())
    }

    fn run(meta: &mut MetaState, plan: impl Fn(&MetaState) -> Plan) {
        for command in plan(meta).expect("a valid change") {
            meta.apply(command).expect("a valid change");
        }
    }

    fn key() -> AccessKey {
        AccessKey::new(Vec::new(), Vec::new(), AdminRole::Nothing, 1)
    }

    /// The users `ann` and `bob`. Only `ann` has the role `admins`.
    fn start() -> MetaState {
        let mut meta = MetaState::default();
        let permissions = RolePermissions { may: AdminRole::Administer, ..Default::default() };
        run(&mut meta, |it| set_role(it, "admins", &permissions));
        for name in ["ann", "bob"] {
            run(&mut meta, |it| add_user(it, name, &key(), &[]));
        }
        run(&mut meta, |it| bind(it, "ann", "admins", false));
        meta
    }

    #[test]
    fn of_two_changes_of_one_role_the_second_must_plan_again() {
        let mut meta = start();
        let stale = [bind(&meta, "bob", "admins", false), remove_role(&meta, "admins")];
        run(&mut meta, |it| unbind(it, "ann", "admins"));

        for command in stale.into_iter().flat_map(|it| it.expect("a valid change")) {
            assert!(matches!(meta.apply(command), Err(MetaRefusal::NotNewer { .. })));
        }
    }

    #[test]
    fn a_reset_ends_the_proof_of_the_previous_password() {
        let root = Secret::new(b"what only the nodes know").expect("long enough");
        let hash = |letter: &str| {
            PasswordHash::parse(&format!("$2b$10${}", letter.repeat(53))).expect("a hash")
        };
        let (mut meta, eve) = (start(), new_user(&start(), "eve", hash("e"), &root, 1));
        run(&mut meta, |it| add_user(it, "eve", &eve, &[]));
        let change = |own_secret_ms| PasswordChange { hash: hash("u"), root: &root, own_secret_ms };
        assert!(set_password(&meta, "eve", &change(Some(eve.born_ms)), 2).is_ok());

        run(&mut meta, |it| set_password(it, "eve", &change(None), 2));

        assert!(set_password(&meta, "eve", &change(Some(eve.born_ms)), 3).is_err());
    }

    #[test]
    fn a_user_inherits_no_role_from_an_earlier_user_of_its_name() {
        let mut meta = start();
        run(&mut meta, |it| remove_user(it, "ann"));

        run(&mut meta, |it| add_user(it, "ann", &key(), &[]));

        assert_eq!(meta.roles().names_of("ann").count(), 0);
    }

    #[test]
    fn every_way_to_remove_the_last_administrator_is_recognized() {
        let plans: [fn(&MetaState) -> Plan; 4] = [
            |it| remove_user(it, "ann"),
            |it| unbind(it, "ann", "admins"),
            |it| remove_role(it, "admins"),
            |it| set_role(it, "admins", &RolePermissions::default()),
        ];
        let (alone, mut with_another) = (start(), start());
        let root = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Administer, 1);
        run(&mut with_another, |it| add_user(it, "root", &root, &[]));

        for plan in plans {
            assert!(removes_last_administrator(&alone, &plan(&alone).expect("a valid change")));
            assert!(!removes_last_administrator(
                &with_another,
                &plan(&with_another).expect("a valid change")
            ));
        }
        assert!(!removes_last_administrator(
            &alone,
            &remove_user(&alone, "bob").expect("a valid change")
        ));
    }

    #[test]
    fn the_patterns_of_all_members_are_limited() {
        let mut meta = start();
        let publish = vec![Pattern::from("a"); limits::BOUND_PATTERNS_MAX / 2 + 1];
        let patterns = PatternSet { publish, ..PatternSet::default() };
        let permissions = RolePermissions { patterns, ..RolePermissions::default() };
        run(&mut meta, |it| set_role(it, "admins", &permissions));

        assert!(matches!(bind(&meta, "bob", "admins", false), Err(AccessError::Refused(_))));
        assert!(unbind(&meta, "ann", "admins").is_ok());
    }
}
