//! The fuzzy watchers of one core: which names match their patterns, and what each has yet to be sent.
//!
//! A watcher is sent the difference to the names that it says it has, and then each change. A name that it
//! may not read is never mentioned, so it does not take a lost permission for a removal.

mod names;
mod watcher;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_meta_core::config_store::{ConfigChange, ConfigStore};
use rollcall_protocol::model::names::{ConnectId, DataInfoId, Name};
use rollcall_protocol::nacos::fuzzy_watch::{WatchKind, WatchPattern, WatchRequest};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use crate::access::{ConfigGrant, Guard, Principal};
use crate::limits;
use crate::query::names::ByName;
use names::KnownNames;
pub use watcher::WatchMessage;
use watcher::Watcher;

/// A connection, and what it watches.
pub type WatcherId = (ConnectId, WatchKind);

/// A kind of names in a namespace. That of services is an instance id.
type Scope = (WatchKind, Name);

#[derive(Default)]
pub struct FuzzyWatchers {
    names: KnownNames,
    patterns: BTreeMap<Scope, BTreeMap<Arc<WatchPattern>, BTreeSet<ConnectId>>>,
    watchers: BTreeMap<WatcherId, Watcher>,
    /// Those that have got something to send.
    ready: BTreeSet<WatcherId>,
    /// The watches of services that wait for names which are newer than their requests.
    unsynced: BTreeSet<(Name, ConnectId)>,
    /// The number of polls for those that have begun.
    poll_count: u64,
}

impl FuzzyWatchers {
    pub fn has_watchers(&self, kind: WatchKind) -> bool {
        self.patterns.range((kind, Name::new())..).next().is_some_and(|(scope, _)| scope.0 == kind)
    }

    /// The instance ids whose services are watched, and whether their names are known.
    pub fn service_namespaces(&self) -> impl Iterator<Item = (&Name, bool)> {
        let scopes = self.patterns.keys().take_while(|it| it.0 == WatchKind::Service);
        scopes.map(|it| (&it.1, self.names.knows(it)))
    }

    /// Starts or repeats a watch. The client may know services that this core has not seen yet, so that sync
    /// waits for [`Self::end_poll`].
    pub fn watch(
        &mut self,
        id: ConnectId,
        (guard, grant): (&Guard, ConfigGrant),
        namespace: &str,
        request: WatchRequest,
    ) -> Result<(), Refusal> {
        let (kind, pattern) = (request.kind, Arc::new(request.pattern.clone()));
        let scope = (kind, Name::from(namespace));
        self.check_room((id, kind), &scope, &request)?;
        let fresh = Watcher::new(guard, grant.clone());
        fresh.check_permission(&scope)?;
        self.watchers.entry((id, kind)).or_insert(fresh);
        self.set_grant((id, kind), guard, grant);
        let watchers = self.patterns.entry(scope.clone()).or_default();
        watchers.entry(Arc::clone(&pattern)).or_default().insert(id);
        let watcher = self.watchers.get_mut(&(id, kind)).expect("it was just inserted");
        let waits = kind == WatchKind::Service
            && !(request.received.is_empty() && self.names.knows(&scope));
        watcher.watch(pattern, scope.clone(), request, waits.then_some(self.poll_count));
        if watcher.sync(&self.names, &scope, 0) {
            self.unsynced.insert((scope.1, id));
        }
        self.ready.insert((id, kind));
        Ok(())
    }

    pub fn begin_poll(&mut self) {
        self.poll_count += 1;
    }

    /// The services of this instance id are at least as new as the last [`Self::begin_poll`].
    pub fn end_poll(&mut self, namespace: &Name) {
        let scope = (WatchKind::Service, namespace.clone());
        self.unsynced.retain(|(its_namespace, connection)| {
            let id = (*connection, WatchKind::Service);
            self.watchers.get_mut(&id).is_some_and(|watcher| {
                self.ready.extend((its_namespace == namespace).then_some(id));
                its_namespace != namespace || watcher.sync(&self.names, &scope, self.poll_count)
            })
        });
    }

    fn check_room(
        &self,
        id: WatcherId,
        scope: &Scope,
        request: &WatchRequest,
    ) -> Result<(), Refusal> {
        let own = self.watchers.get(&id).map(|it| &it.patterns);
        let is_new = own.is_none_or(|it| !it.contains_key(&request.pattern));
        let is_shared =
            self.patterns.get(scope).is_some_and(|it| it.contains_key(&request.pattern));
        let total = self.patterns.values().map(BTreeMap::len).sum::<usize>();
        let queued =
            self.watchers.values().map(Watcher::queued).sum::<usize>() + request.received.len();
        let message =
            if is_new && own.is_some_and(|it| it.len() >= limits::FUZZY_PATTERNS_PER_CLIENT_MAX) {
                format!(
                    "too many patterns on one connection: limit is {}",
                    limits::FUZZY_PATTERNS_PER_CLIENT_MAX
                )
            } else if !is_shared && total >= limits::FUZZY_PATTERNS_MAX {
                format!(
                    "too many different patterns on one core: limit is {}",
                    limits::FUZZY_PATTERNS_MAX
                )
            } else if queued > limits::FUZZY_QUEUED_NAMES_MAX {
                "too many names are waiting to be sent; retry".to_owned()
            } else {
                return Ok(());
            };
        Err(Refusal::new(RefusalKind::Busy, message))
    }

    pub fn cancel(&mut self, id: WatcherId, pattern: &WatchPattern) {
        let Some(watcher) = self.watchers.get_mut(&id) else {
            return;
        };
        let scope = watcher.cancel(pattern);
        if watcher.patterns.is_empty() {
            self.watchers.remove(&id);
            self.unsynced.retain(|it| (it.1, WatchKind::Service) != id);
        }
        let Some((patterns, scope)) = scope.and_then(|it| Some((self.patterns.get_mut(&it)?, it)))
        else {
            return;
        };
        if patterns.get_mut(pattern).is_some_and(|ids| ids.remove(&id.0) && ids.is_empty()) {
            patterns.remove(pattern);
        }
        if patterns.is_empty() {
            self.patterns.remove(&scope);
            self.names.services.remove(&scope);
        }
    }

    /// Lets go of the config entries, unless they are watched.
    pub fn forget_unwatched(&mut self) {
        if !self.has_watchers(WatchKind::Config) {
            self.names.configs = None;
        }
    }

    pub fn close(&mut self, connection: ConnectId) {
        for id in [WatchKind::Service, WatchKind::Config].map(|kind| (connection, kind)) {
            let patterns =
                self.watchers.get(&id).into_iter().flat_map(|it| it.patterns.keys().cloned());
            Vec::from_iter(patterns).iter().for_each(|it| self.cancel(id, it));
        }
    }

    /// Applies changed keys.
    pub fn set_keys(&mut self, guard: &Guard) {
        let grants = self.watchers.iter().map(|(id, it)| (*id, it.grant.clone()));
        Vec::from_iter(grants).into_iter().for_each(|(id, grant)| self.set_grant(id, guard, grant));
    }

    /// Applies a login that a connection has presented after it began to watch.
    pub fn set_login(&mut self, connection: ConnectId, guard: &Guard, login: &Arc<Principal>) {
        for id in [WatchKind::Service, WatchKind::Config].map(|kind| (connection, kind)) {
            if let Some(grant) =
                self.watchers.get(&id).and_then(|it| it.grant.with_login(guard, login))
            {
                self.set_grant(id, guard, grant);
            }
        }
    }

    fn set_grant(&mut self, id: WatcherId, guard: &Guard, grant: ConfigGrant) {
        if self.watchers.get_mut(&id).is_some_and(|it| it.set_grant(guard, grant, &self.names)) {
            self.ready.insert(id);
        }
    }

    /// Must precede a watch of config entries.
    pub fn set_configs(&mut self, store: &Arc<ConfigStore>) {
        let Some(before) =
            self.names.configs.replace(Arc::clone(store)).filter(|it| !Arc::ptr_eq(it, store))
        else {
            return;
        };
        for ConfigChange::Stored(entry) | ConfigChange::Removed(entry) in before.changes_to(store) {
            let key = entry.key();
            let [existed, exists] = [&before, store].map(|it| it.read(|it| it.get(key).map(drop)));
            // What is unconfirmed is not absent.
            if let Ok(exists) = exists
                && existed != Ok(exists)
            {
                let scope = (WatchKind::Config, key.namespace().into());
                self.announce(&scope, [key.group(), key.data_id()], exists.is_some());
            }
        }
    }

    /// Sets all services of an instance id.
    pub fn set_services(&mut self, namespace: &Name, services: BTreeSet<ByName>) {
        let scope = (WatchKind::Service, namespace.clone());
        if !self.patterns.contains_key(&scope) {
            return;
        }
        if let Some(known) = self.names.services.get(&scope) {
            let changes = known
                .symmetric_difference(&services)
                .map(|it| (it.0.clone(), services.contains(it)));
            return Vec::from_iter(changes)
                .iter()
                .for_each(|(id, exists)| self.set_service(id, *exists));
        }
        self.names.services.insert(scope, services);
    }

    pub fn set_service(&mut self, service: &DataInfoId, exists: bool) {
        let (scope, name) =
            ((WatchKind::Service, service.instance_id().into()), ByName(service.clone()));
        let known = self.names.services.get_mut(&scope);
        if known.is_some_and(|it| if exists { it.insert(name) } else { it.remove(&name) }) {
            self.announce(&scope, [service.group(), service.data_id()], exists);
        }
    }

    fn announce(&mut self, scope: &Scope, name: [&str; 2], exists: bool) {
        let patterns = self.patterns.get(scope).into_iter().flatten();
        for (pattern, connections) in patterns.filter(|(it, _)| it.matches(name)) {
            let key: Arc<str> = scope.0.key(&pattern.namespace, name).into();
            for id in connections.iter().map(|it| (*it, scope.0)) {
                if let Some(watcher) =
                    self.watchers.get_mut(&id).filter(|it| it.may_read(scope, name))
                {
                    watcher.on_change(Arc::clone(&key), exists);
                    self.ready.insert(id);
                }
            }
        }
    }

    pub fn take_ready(&mut self) -> BTreeSet<WatcherId> {
        std::mem::take(&mut self.ready)
    }

    pub fn next_message(&mut self, id: WatcherId) -> Option<WatchMessage> {
        self.watchers.get_mut(&id)?.next_message()
    }

    /// Whether a watcher has missed changes, because it reads too slowly. It must connect again.
    pub fn has_overflowed(&self, id: WatcherId) -> bool {
        self.watchers.get(&id).is_some_and(|it| it.has_overflowed)
    }
}

#[cfg(test)]
mod tests;
