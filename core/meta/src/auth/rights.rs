//! What one caller may do. The client ports and the admin ports both decide with this type.

use std::sync::Arc;

use rollcall_protocol::model::names::DataInfoId;

use super::{ANONYMOUS, AdminRole, EffectiveKey, Pattern, Permission};
use crate::MetaState;
use crate::config_store::{ConfigCondition, ConfigKey, DEFAULT_NAMESPACE};

/// Only a `*` can match a `*`.
const ANY: &str = "*";

/// The permissions of a caller's keys and of the anonymous key. The default allows nothing.
///
/// A data core borrows the keys, so that a check touches no counter that other cores share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights<K = Arc<EffectiveKey>> {
    keys: [Option<K>; 3],
    /// Whether the caller may use every config entry. Entries often hold passwords, so no admin role but
    /// the highest grants this.
    has_all_configs: bool,
    is_read_only: bool,
    /// Whether lists also show the entries that the caller may not read.
    pub lists_all: bool,
}

impl Rights {
    /// The rights of the key with this name, or of a caller without one.
    pub fn find(settings: &MetaState, name: Option<&str>) -> Self {
        let find = |name: &str| EffectiveKey::find(settings, name).map(Arc::new);
        Self::of_keys([name, None], find)
    }

    /// The key that [`Self::find`] has found under its name.
    pub fn named_key(&self) -> Option<&Arc<EffectiveKey>> {
        self.keys[0].as_ref()
    }
}

impl Rights<&Arc<EffectiveKey>> {
    /// The same rights, for work on another thread.
    pub fn to_shared(&self) -> Rights {
        let Self { keys, has_all_configs, is_read_only, lists_all } = *self;
        Rights { keys: keys.map(Option::<&_>::cloned), has_all_configs, is_read_only, lists_all }
    }
}

impl<K: AsRef<EffectiveKey>> Rights<K> {
    /// The rights of a caller who may use every config entry.
    pub fn all_configs() -> Self {
        Self { has_all_configs: true, ..Self::of_keys([None; 2], |_| None) }
    }

    #[inline]
    pub(super) fn of_keys(names: [Option<&str>; 2], find: impl Fn(&str) -> Option<K>) -> Self {
        let keys = [names[0].and_then(&find), names[1].and_then(&find), find(ANONYMOUS)];
        let mut own = keys[..2].iter().flatten();
        let has_all_configs = own.any(|it| it.as_ref().power() == AdminRole::Administer);
        Self { keys, has_all_configs, is_read_only: false, lists_all: false }
    }

    /// These rights without any change of config entries.
    #[must_use]
    pub fn read_only(self) -> Self {
        Self { is_read_only: true, ..self }
    }

    /// The patterns that the keys have for exactly this permission.
    pub fn patterns(&self, permission: Permission) -> impl Iterator<Item = &Pattern> {
        self.keys.iter().flatten().flat_map(move |it| it.as_ref().patterns(permission))
    }

    /// Whether the caller has a permission for a service.
    #[inline]
    pub fn allows_service(&self, permission: Permission, service: &DataInfoId) -> bool {
        self.has_pattern(permission, Some(service.instance_id()), &|it| it.covers(service))
    }

    #[inline]
    fn has_pattern(
        &self,
        permission: Permission,
        namespace: Option<&str>,
        test: &impl Fn(&Pattern) -> bool,
    ) -> bool {
        self.keys.iter().flatten().any(|it| it.as_ref().has_pattern(permission, namespace, test))
    }

    /// Whether the caller has a permission where its pattern passes `test`. Only a pattern that can match in
    /// `namespace` may pass it.
    #[inline]
    fn allows_where(
        &self,
        permission: Permission,
        namespace: Option<&str>,
        test: impl Fn(&Pattern) -> bool,
    ) -> bool {
        let has = |permission| self.has_pattern(permission, namespace, &test);
        match permission {
            Permission::Publish | Permission::Subscribe => has(permission),
            Permission::WriteConfig | Permission::ProposeConfig if self.is_read_only => false,
            _ if self.has_all_configs => true,
            Permission::ProposeConfig => has(permission) || has(Permission::WriteConfig),
            _ => has(permission),
        }
    }

    /// Whether the caller has a permission for some service or config entry.
    pub fn has_any(&self, permission: Permission) -> bool {
        self.allows_where(permission, None, |_| true)
    }

    /// Whether the caller has a permission for a config entry.
    #[inline]
    pub fn allows(&self, permission: Permission, key: &ConfigKey) -> bool {
        self.allows_names(permission, [key.data_id(), key.namespace(), key.group()])
    }

    /// Whether the caller has a permission for a name, a namespace and a group.
    #[inline]
    pub fn allows_names(&self, permission: Permission, names: [&str; 3]) -> bool {
        self.allows_where(permission, Some(names[1]), |it| it.covers_names(names))
    }

    /// Whether the caller has a permission for a name in the AI registry. Only `*` and a pattern that starts
    /// with `ai/` stand for those, so that one such as `a*` opens none.
    pub fn allows_ai(&self, permission: Permission, [name, namespace, group]: [&str; 3]) -> bool {
        let name = format!("ai/{name}");
        self.allows_where(permission, Some(namespace), |it| {
            (it.name() == ANY || it.name().starts_with("ai/"))
                && it.covers_names([&name, namespace, group])
        })
    }

    /// Whether the caller has a permission for something that a namespace can hold.
    pub fn reaches(&self, permission: Permission, namespace: &str) -> bool {
        self.allows_where(permission, Some(namespace), |it| it.reaches_namespace(namespace))
    }

    /// Whether one pattern matches every possible entry of a namespace, or of all namespaces.
    pub fn covers_all(&self, permission: Permission, namespace: Option<&str>) -> bool {
        self.allows_names(permission, [ANY, namespace.unwrap_or(ANY), ANY])
    }

    pub fn may_list(&self, key: &ConfigKey) -> bool {
        self.lists_all || self.may_read(key)
    }

    pub fn may_read(&self, key: &ConfigKey) -> bool {
        self.allows(Permission::ReadConfig, key)
    }

    pub fn may_read_all(&self) -> bool {
        self.covers_all(Permission::ReadConfig, None)
    }

    pub fn may_write(&self, key: &ConfigKey) -> bool {
        self.allows(Permission::WriteConfig, key)
    }

    pub fn may_propose(&self, key: &ConfigKey) -> bool {
        self.allows(Permission::ProposeConfig, key)
    }

    /// Whether the caller may put a condition on a write. Its outcome can confirm a guess of the content.
    pub fn may_expect(&self, key: &ConfigKey, condition: &ConfigCondition) -> bool {
        matches!(condition, ConfigCondition::Any | ConfigCondition::Absent) || self.may_read(key)
    }

    /// Whether the caller may create a namespace, or remove one with its drafts. All clients share the
    /// namespaces, so no pattern grants this.
    pub fn may_change_namespaces(&self) -> bool {
        self.has_all_configs && !self.is_read_only
    }

    /// The namespace to propose for a new entry: the default one, unless the caller can write only elsewhere.
    pub fn home_namespace(&self) -> &str {
        if self.reaches(Permission::ProposeConfig, DEFAULT_NAMESPACE) {
            return DEFAULT_NAMESPACE;
        }
        let all = [Permission::WriteConfig, Permission::ProposeConfig].map(|it| self.patterns(it));
        let mut named = all.into_iter().flatten().filter_map(Pattern::namespace);
        named.find(|it| !it.contains('*')).unwrap_or(DEFAULT_NAMESPACE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::AccessKey;

    fn of_writer(patterns: &str) -> Rights {
        let write_config = patterns.split(' ').map(Pattern::from).collect();
        let key = AccessKey { write_config, ..AccessKey::default() };
        let key = Arc::new(EffectiveKey::of_merged(key));
        Rights::of_keys([Some("writer"), None], |it| (it == "writer").then(|| Arc::clone(&key)))
    }

    #[test]
    fn a_new_entry_is_proposed_in_a_namespace_that_the_caller_can_write() {
        for (patterns, expected) in
            [("*", "public"), ("*#@#shop a#@#public", "public"), ("*#@#dev* a#@#shop", "shop")]
        {
            assert_eq!(of_writer(patterns).home_namespace(), expected);
        }
    }

    #[test]
    fn read_only_rights_change_nothing() {
        let key = ConfigKey::new("", "DEFAULT_GROUP", "a").expect("a key");

        for rights in [of_writer("*"), Rights::all_configs()] {
            assert!(rights.may_write(&key) && rights.may_propose(&key));
            let rights = rights.read_only();
            assert!(!rights.may_propose(&key) && !rights.may_change_namespaces());
            assert!(!rights.may_write(&key));
        }
    }
}
