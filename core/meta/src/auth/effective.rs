//! What a key may do once its roles are counted. Every permission check uses this.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Deref;
use std::sync::OnceLock;

use super::{AccessKey, AccessRole, AccessRoles, KeyEdits, Pattern, Permission};
use crate::state::AccessValues;
use crate::{MetaCommand, MetaState};

/// Up to this many patterns of a permission are compared faster than they are looked up.
const UNINDEXED_PATTERNS_MAX: usize = 8;
/// The namespace under which the index has the patterns that can match several.
const ANY_NAMESPACE: &str = "*";

/// A key with the permissions and the admin role of its roles. It is never stored.
#[derive(Clone, Debug, Default)]
pub struct EffectiveKey {
    key: AccessKey,
    /// Sorted. It is built on first use, because each core has all keys and few of them are in use.
    index: OnceLock<Box<[IndexedPattern]>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct IndexedPattern {
    bucket: Bucket,
    /// Its position among the patterns of its permission.
    position: u32,
}

/// A permission and the hash of a namespace. A collision only adds a pattern to compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Bucket(Permission, u32);

impl Bucket {
    fn of(permission: Permission, namespace: &str) -> Self {
        Self(permission, BuildHasherDefault::<DefaultHasher>::new().hash_one(namespace) as u32)
    }
}

impl PartialEq for EffectiveKey {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Eq for EffectiveKey {}

impl Deref for EffectiveKey {
    type Target = AccessKey;

    fn deref(&self) -> &AccessKey {
        &self.key
    }
}

impl EffectiveKey {
    pub(super) fn new(name: &str, mut key: AccessKey, roles: &AccessRoles) -> Self {
        let own = Vec::from_iter(roles.permissions_of(name));
        if own.is_empty() {
            return Self::of_merged(key);
        }
        let merged = |permission| {
            let of_roles = own.iter().flat_map(|it| it.all_patterns(permission));
            let mut seen = BTreeSet::new();
            let all = key.patterns(permission).iter().chain(of_roles);
            Vec::from_iter(all.filter(|it| seen.insert(*it)).cloned())
        };
        [key.publish, key.subscribe, key.read_config, key.write_config, key.propose_config] =
            Permission::ALL.map(merged);
        key.power = own.iter().map(|it| it.may).chain([key.power()]).max();
        Self::of_merged(key)
    }

    /// For a key that already has the permissions of its roles.
    pub(super) fn of_merged(key: AccessKey) -> Self {
        Self { key, index: OnceLock::new() }
    }

    /// Returns the key with this name.
    pub fn find(settings: &MetaState, name: &str) -> Option<Self> {
        Some(Self::new(name, AccessKey::find(settings, name)?, settings.roles()))
    }

    /// Like [`Self::find`], for the keys at some point in time.
    pub fn find_in(values: &AccessValues, name: &str) -> Option<Self> {
        let stored =
            values.of_key(name).filter_map(|it| serde_json::from_str(it.value.as_deref()?).ok());
        Some(Self::new(name, stored.last()?, values.roles()))
    }

    /// Returns all keys by name.
    pub fn all(settings: &MetaState) -> BTreeMap<Box<str>, Self> {
        let keys = AccessKey::all(settings).into_iter().map(|(name, key)| {
            let key = Self::new(&name, key, settings.roles());
            (name, key)
        });
        keys.collect()
    }

    /// What these commands would make of each key that they name, or whose permissions they change
    /// through a role.
    pub fn edits(settings: &MetaState, commands: &[MetaCommand]) -> KeyEdits {
        let (mut keys, mut after) = (BTreeMap::new(), AccessRoles::clone(settings.roles()));
        for command in commands {
            let (id, value) = match command {
                MetaCommand::Put { data_info_id, value, .. } => (data_info_id, Some(value)),
                MetaCommand::Remove { data_info_id, .. } => (data_info_id, None),
                _ => continue,
            };
            if AccessKey::is_key_id(id) {
                keys.insert(id.data_id(), value.and_then(|it| AccessKey::from_stored(id, it)));
            } else if AccessRole::is_role_id(id) {
                after.set(id.data_id(), value.and_then(|it| AccessRole::from_stored(id, it)));
            }
        }
        let members = BTreeSet::from_iter(settings.roles().differing_members(&after));
        let mut edits = KeyEdits::new();
        for name in members.into_iter().filter(|it| !keys.contains_key(it)) {
            if let Some(key) = AccessKey::find(settings, name) {
                edits.insert(name.into(), Some(Self::new(name, key, &after).value()));
            }
        }
        for (name, key) in keys {
            edits.insert(name.into(), key.map(|it| Self::new(name, it, &after).value()));
        }
        edits
    }

    /// Whether a pattern of a permission passes `test`. Patterns that cannot match in `namespace` may be skipped.
    #[inline]
    pub(super) fn has_pattern(
        &self,
        permission: Permission,
        namespace: Option<&str>,
        test: &impl Fn(&Pattern) -> bool,
    ) -> bool {
        let patterns = self.patterns(permission);
        match namespace.filter(|_| patterns.len() > UNINDEXED_PATTERNS_MAX) {
            Some(namespace) => self.has_indexed_pattern(permission, namespace, test),
            None => patterns.iter().any(test),
        }
    }

    fn has_indexed_pattern(
        &self,
        permission: Permission,
        namespace: &str,
        test: &dyn Fn(&Pattern) -> bool,
    ) -> bool {
        let (index, patterns) =
            (self.index.get_or_init(|| self.build_index()), self.patterns(permission));
        [namespace, ANY_NAMESPACE].into_iter().any(|namespace| {
            let bucket = Bucket::of(permission, namespace);
            let from = index[index.partition_point(|it| it.bucket < bucket)..].iter();
            from.take_while(|it| it.bucket == bucket)
                .any(|it| test(&patterns[it.position as usize]))
        })
    }

    fn build_index(&self) -> Box<[IndexedPattern]> {
        let mut index = Vec::new();
        for permission in Permission::ALL {
            for (pattern, position) in self.patterns(permission).iter().zip(0..) {
                let namespace = pattern.namespace().filter(|it| !it.contains('*'));
                let bucket = Bucket::of(permission, namespace.unwrap_or(ANY_NAMESPACE));
                index.push(IndexedPattern { bucket, position });
            }
        }
        index.sort_unstable();
        index.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{ANONYMOUS, AccessKeys, AdminRole, NacosPermission, RolePermissions};
    use rollcall_protocol::model::names::DataInfoId;

    fn put_key(name: &str) -> MetaCommand {
        let key = AccessKey::new(vec!["own".into()], Vec::new(), AdminRole::Nothing, 1);
        MetaCommand::Put { data_info_id: AccessKey::id(name), version: 1, value: key.value() }
    }

    fn put_role(name: &str, resource: &str, members: &[&str], version: i64) -> MetaCommand {
        let nacos = vec![NacosPermission::new(resource, "rw", false).unwrap()];
        let role = AccessRole {
            permissions: RolePermissions { nacos, may: AdminRole::Read, ..Default::default() },
            members: members.iter().map(|&it| it.into()).collect(),
            imported: None,
        };
        MetaCommand::Put { data_info_id: AccessRole::id(name), version, value: role.value() }
    }

    fn after(commands: impl IntoIterator<Item = MetaCommand>) -> MetaState {
        let mut settings = MetaState::default();
        for command in commands {
            settings.apply(command).unwrap();
            // Later commands must update the index.
            settings.roles();
        }
        settings
    }

    fn may_publish(settings: &MetaState, key: &str, service: &str, namespace: &str) -> bool {
        let mut keys = AccessKeys::new(None);
        keys.reload(settings);
        keys.allows(Some(key), Permission::Publish, &DataInfoId::new(service, namespace, "G"))
    }

    #[test]
    fn a_member_has_its_own_permissions_and_those_of_its_roles() {
        let settings =
            after([put_key("ann"), put_key("bob"), put_role("shop", "shop:*:*", &["ann"], 1)]);

        assert!(may_publish(&settings, "ann", "cart", "shop"));
        assert!(may_publish(&settings, "ann", "own", "payroll"));
        assert!(!may_publish(&settings, "ann", "cart", "payroll"));
        assert!(!may_publish(&settings, "bob", "cart", "shop"));
        assert_eq!(EffectiveKey::find(&settings, "ann").unwrap().power(), AdminRole::Read);
        assert_eq!(AccessKey::find(&settings, "ann").unwrap().power(), AdminRole::Nothing);
    }

    #[test]
    fn a_check_compares_only_the_patterns_that_can_match_in_its_namespace() {
        let of_teams = (0..1_000).map(|it| Pattern::from(&*format!("cart#@#team-{it}")));
        let publish = of_teams.chain(["pay", "mail#@#team-1*"].map(Pattern::from)).collect();
        let key = AccessKey::new(publish, vec!["*".into()], AdminRole::Nothing, 1);
        let key = EffectiveKey::of_merged(key);

        for name in ["cart", "pay", "mail", "other"] {
            for namespace in ["team-0", "team-17", "team-999", "team-1000", "*"] {
                let covers = |it: &Pattern| it.covers_names([name, namespace, "G"]);
                let compared = std::cell::Cell::new(0);
                let is_allowed = key.has_pattern(Permission::Publish, Some(namespace), &|it| {
                    compared.update(|count| count + 1);
                    covers(it)
                });

                assert_eq!(is_allowed, key.publish.iter().any(covers), "{name} in {namespace}");
                assert!(compared.get() <= 4, "{name} in {namespace}");
            }
        }
    }

    #[test]
    fn a_change_or_a_removal_of_a_role_reaches_its_members() {
        let start = || [put_key("ann"), put_role("team", "shop:*:*", &["ann"], 1)].into_iter();
        let removal = MetaCommand::Remove { data_info_id: AccessRole::id("team"), version: 1 };

        let changed = after(start().chain([put_role("team", "payroll:*:*", &["ann"], 2)]));
        let removed = after(start().chain([removal]));

        assert!(may_publish(&changed, "ann", "cart", "payroll"));
        assert!(!may_publish(&changed, "ann", "cart", "shop"));
        assert!(!may_publish(&removed, "ann", "cart", "shop"));
    }

    #[test]
    fn reloaded_keys_follow_each_change_that_affects_a_member_and_no_other() {
        let mut settings = after([put_key("ann"), put_key("bob")]);
        let mut keys = AccessKeys::new(None);
        keys.reload(&settings);
        for (command, is_change) in [
            (put_role("team", "shop:*:*", &[], 1), false),
            (put_role("team", "shop:*:*", &["ann"], 2), true),
            (put_role("team", "payroll:*:*", &["ann"], 3), true),
            (put_role("same", "payroll:*:*", &["ann"], 1), false),
            (put_role("team", "payroll:*:*", &["bob"], 4), true),
            (MetaCommand::Remove { data_info_id: AccessRole::id("same"), version: 1 }, true),
        ] {
            settings.apply(command).unwrap();

            assert_eq!(keys.reloaded(&settings).is_some(), is_change);
            keys.reload(&settings);
            for (name, key) in EffectiveKey::all(&settings) {
                assert_eq!(keys.find(&name), Some(&*key));
            }
        }
    }

    #[test]
    fn a_reload_reads_only_the_keys_that_changed_since_the_previous_one() {
        let names = Vec::from_iter((0..500).map(|it| format!("k{it}")));
        let roles = names.iter().map(|it| put_role(it, "shop:*:*", &[it], 1));
        let mut settings = after(roles.chain(names.iter().map(|it| put_key(it))));
        let mut keys = AccessKeys::new(None);
        keys.reload(&settings);
        for (command, expected) in [
            (put_key("new"), "new"),
            (put_role("idle", "shop:*:*", &["absent"], 1), "absent"),
            (put_role("k7", "shop:*:*", &["k7", "k8"], 2), "k8"),
            (put_role("k9", "payroll:*:*", &["k9"], 2), "k9"),
            (MetaCommand::Remove { data_info_id: AccessKey::id("k3"), version: 1 }, "k3"),
        ] {
            settings.apply(command).unwrap();

            let source = keys.source().clone();
            assert_eq!(settings.access_values().differing_keys(&source), [expected].into());
            keys.reload(&settings);
            assert_eq!(keys.find(expected), EffectiveKey::find(&settings, expected).as_deref());
        }
    }

    #[test]
    fn a_role_is_no_key_and_grants_nothing_to_clients_without_one() {
        let role = put_role("ann", "shop:*:*", &["ann", ANONYMOUS], 1);
        let (alone, with_keys) = (after([role.clone()]), after([role, put_key(ANONYMOUS)]));

        assert!(!AccessKey::any_exists(&alone) && AccessKey::all(&alone).is_empty());
        assert!(!may_publish(&with_keys, "ann", "cart", "shop"));
    }

    #[test]
    fn the_edits_of_commands_equal_their_result_and_name_only_affected_keys() {
        let start = [
            put_key("ann"),
            put_key("bob"),
            put_key("eve"),
            put_role("team", "shop:*:*", &["ann", "bob"], 1),
        ];
        for (commands, names) in [
            (vec![put_role("team", "shop:*:*", &["ann", "eve", "gone"], 2)], vec!["bob", "eve"]),
            (vec![put_role("team", "payroll:*:*", &["ann"], 2)], vec!["ann", "bob"]),
            (vec![put_role("more", "a:*:*", &["new"], 1), put_key("new")], vec!["new"]),
        ] {
            let edits = EffectiveKey::edits(&after(start.clone()), &commands);

            let result = after(start.iter().cloned().chain(commands));
            let expected = names.into_iter().map(|name| {
                (name.into(), EffectiveKey::find(&result, name).map(|key| key.value()))
            });
            assert_eq!(edits, expected.collect());
        }
    }
}
