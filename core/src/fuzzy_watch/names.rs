//! The names that exist, as far as watchers need them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_meta_core::config_store::{ConfigKey, ConfigStore};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::fuzzy_watch::{WatchKind, WatchPattern};

use super::Scope;
use crate::query::names::ByName;

#[derive(Default)]
pub(super) struct KnownNames {
    pub(super) configs: Option<Arc<ConfigStore>>,
    pub(super) services: BTreeMap<Scope, BTreeSet<ByName>>,
}

impl KnownNames {
    pub(super) fn knows(&self, scope: &Scope) -> bool {
        match scope.0 {
            WatchKind::Service => self.services.contains_key(scope),
            WatchKind::Config => self.configs.is_some(),
        }
    }

    /// Whether a name that does not exist may yet turn out to.
    pub(super) fn is_unconfirmed(&self, scope: &Scope, [group, name]: [&str; 2]) -> bool {
        let store = self.configs.as_ref().filter(|_| scope.0 == WatchKind::Config);
        let unconfirmed = store.and_then(|it| it.unconfirmed());
        unconfirmed.is_some_and(|it| {
            ConfigKey::new(&scope.1, group, name).is_ok_and(|key| it.get(&key).is_some())
        })
    }

    /// The group and the name of each match.
    pub(super) fn matches<'a>(
        &'a self,
        scope: &'a Scope,
        pattern: &'a WatchPattern,
    ) -> impl Iterator<Item = [&'a str; 2]> {
        let (namespace, [group, name]) = (scope.1.as_str(), pattern.start());
        // An empty group would stand for the default one.
        let first =
            ByName(DataInfoId::new(name, namespace, if group.is_empty() { "\0" } else { group }));
        let services = self.services.get(scope).map(|it| it.range(first..)).into_iter().flatten();
        let store = self.configs.as_ref().filter(|_| scope.0 == WatchKind::Config);
        let keys = store
            .into_iter()
            .flat_map(move |it| it.iter_from([namespace, group, name]))
            .map(|it| it.key());
        let keys = keys
            .take_while(move |it| it.namespace() == namespace)
            .map(|it| [it.group(), it.data_id()]);
        let all = services.map(|it| [it.0.group(), it.0.data_id()]).chain(keys);
        all.take_while(|it| pattern.reaches(*it)).filter(|it| pattern.matches(*it))
    }
}
