//! The patterns of one connection, and its unsent messages.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rollcall_meta_core::auth::{Permission, Rights};
use rollcall_protocol::nacos::fuzzy_watch::{SyncBatch, WatchKind, WatchPattern, WatchRequest};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::Scope;
use super::names::KnownNames;
use crate::access::{ConfigGrant, Guard};
use crate::limits;

/// What a watcher is sent.
#[derive(Debug, PartialEq)]
pub enum WatchMessage {
    Sync(SyncBatch),
    /// A key, and whether it exists.
    Change(Arc<str>, bool),
}

pub(super) struct Watcher {
    pub(super) grant: ConfigGrant,
    /// `None` while access control is off.
    rights: Option<Rights>,
    pub(super) patterns: BTreeMap<Arc<WatchPattern>, Scope>,
    /// The requests that wait for the names of their namespace, each with the last poll that is too old for it.
    unsynced: BTreeMap<Arc<WatchPattern>, (WatchRequest, Option<u64>)>,
    /// These are sent first, so that no later change is undone.
    batches: VecDeque<SyncBatch>,
    changes: BTreeMap<Arc<str>, bool>,
    pub(super) has_overflowed: bool,
}

fn rights_of(guard: &Guard, grant: &ConfigGrant) -> Option<Rights> {
    (!guard.is_open()).then(|| guard.config_rights(grant).to_shared())
}

fn permission(kind: WatchKind) -> Permission {
    match kind {
        WatchKind::Service => Permission::Subscribe,
        WatchKind::Config => Permission::ReadConfig,
    }
}

fn allows(rights: Option<&Rights>, (kind, namespace): &Scope, [group, name]: [&str; 2]) -> bool {
    rights.is_none_or(|it| it.allows_names(permission(*kind), [name, namespace, group]))
}

impl Watcher {
    pub(super) fn new(guard: &Guard, grant: ConfigGrant) -> Self {
        let (patterns, unsynced, batches, changes) = Default::default();
        let rights = rights_of(guard, &grant);
        Self { grant, rights, patterns, unsynced, batches, changes, has_overflowed: false }
    }

    pub(super) fn check_permission(&self, (kind, namespace): &Scope) -> Result<(), Refusal> {
        if self.rights.as_ref().is_none_or(|it| it.reaches(permission(*kind), namespace)) {
            return Ok(());
        }
        let user = self.grant.principals().next().map_or("anonymous", |it| &it.name);
        let message = format!(
            "permission denied for {user} to watch this namespace; grant access with `rollcall access add-key`"
        );
        Err(Refusal::new(RefusalKind::Denied, message).of(user, &format_args!("{namespace}/*/*")))
    }

    pub(super) fn may_read(&self, scope: &Scope, name: [&str; 2]) -> bool {
        allows(self.rights.as_ref(), scope, name)
    }

    /// About the number of names that it holds.
    pub(super) fn queued(&self) -> usize {
        let received = self.unsynced.values().map(|it| it.0.received.len());
        received.sum::<usize>()
            + self.batches.len() * limits::FUZZY_BATCH_NAMES
            + self.changes.len()
    }

    pub(super) fn watch(
        &mut self,
        pattern: Arc<WatchPattern>,
        scope: Scope,
        request: WatchRequest,
        stale_poll: Option<u64>,
    ) {
        self.batches.retain(|it| it.pattern != pattern);
        self.patterns.insert(Arc::clone(&pattern), scope);
        self.unsynced.insert(pattern, (request, stale_poll));
    }

    pub(super) fn cancel(&mut self, pattern: &WatchPattern) -> Option<Scope> {
        self.batches.retain(|it| *it.pattern != *pattern);
        self.unsynced.remove(pattern);
        self.patterns.remove(pattern)
    }

    /// Compares what the client has with the names as of this poll. Returns whether a request of the scope still waits.
    pub(super) fn sync(&mut self, names: &KnownNames, scope: &Scope, poll: u64) -> bool {
        let is_due = |pattern: &Arc<WatchPattern>, (_, stale_poll): &mut (_, Option<u64>)| {
            self.patterns[pattern] == *scope && names.knows(scope) && *stale_poll < Some(poll)
        };
        for (pattern, (mut request, _)) in Vec::from_iter(self.unsynced.extract_if(.., is_due)) {
            let readable = names.matches(scope, &pattern).filter(|it| self.may_read(scope, *it));
            let keys = readable.map(|it| scope.0.key(&pattern.namespace, it));
            let mut missing =
                Vec::from_iter(keys.filter(|it| !request.received.remove(it))).into_iter();
            let count = missing.len().div_ceil(limits::FUZZY_BATCH_NAMES);
            for number in 1..=count + usize::from(request.is_first) {
                let keys = missing.by_ref().take(limits::FUZZY_BATCH_NAMES).collect();
                let (pattern, is_first_sync) = (Arc::clone(&pattern), request.is_first);
                self.batches.push_back(SyncBatch {
                    pattern,
                    keys,
                    is_first_sync,
                    number: number.min(count),
                    count,
                });
            }
            for key in
                request.received.into_iter().filter(|it| it.len() <= limits::FUZZY_KEY_BYTES_MAX)
            {
                let name = scope.0.parts_of(&key).filter(|it| pattern.matches(*it));
                if name
                    .is_some_and(|it| self.may_read(scope, it) && !names.is_unconfirmed(scope, it))
                {
                    self.on_change(key.into(), false);
                }
            }
        }
        self.unsynced.keys().any(|it| self.patterns[it] == *scope)
    }

    /// Returns whether its rights have changed. It is then sent the names that it could not read before.
    pub(super) fn set_grant(
        &mut self,
        guard: &Guard,
        grant: ConfigGrant,
        names: &KnownNames,
    ) -> bool {
        let before = std::mem::replace(&mut self.rights, rights_of(guard, &grant));
        self.grant = grant;
        if before == self.rights {
            return false;
        }
        for (pattern, scope) in self.patterns.clone() {
            for name in names.matches(&scope, &pattern) {
                if self.may_read(&scope, name) && !allows(before.as_ref(), &scope, name) {
                    self.on_change(scope.0.key(&pattern.namespace, name).into(), true);
                }
            }
        }
        true
    }

    pub(super) fn on_change(&mut self, key: Arc<str>, exists: bool) {
        self.has_overflowed |= self.changes.len() >= limits::FUZZY_CHANGES_PER_CLIENT_MAX;
        if !self.has_overflowed {
            self.changes.insert(key, exists);
        }
    }

    pub(super) fn next_message(&mut self) -> Option<WatchMessage> {
        let batch = self.batches.pop_front().map(WatchMessage::Sync);
        batch.or_else(|| {
            self.changes.pop_first().map(|(key, exists)| WatchMessage::Change(key, exists))
        })
    }
}
