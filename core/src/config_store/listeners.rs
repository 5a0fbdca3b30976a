//! The clients of one core that listen to config entries, and the notifications that they are
//! owed.
//!
//! A notification names an entry and carries no content. Each listen has at most one in flight, and
//! changes during that time are merged into the next, so a slow client needs no queue.
//!
//! An SDK can acknowledge a notification and then forget it. So it is repeated a few times, until the
//! client has shown that it has the content.
//!
//! ```text
//! idle ── change ──► due ── next_notification ──► sent ──► acknowledged ── has the content ──► idle
//!                     ▲────────────── timeout ──────┘            │
//!                     ▲────────────── timeout or change ─────────┘
//! ```

mod status;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey, ConfigStore, GrayClient};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::listeners::{
    GrayListeners, ListenerList, ListenerRow, ListenerState,
};
use rollcall_protocol::model::names::{ConnectId, Name};
use rollcall_protocol::nacos::config_store::ConfigName;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde::{Deserialize, Serialize};

use super::listen::{ListenKey, ListenRequest, Spelling, md5_for, normalized, too_many_for_client};
use crate::access::cut_offs::{AccessLoss, ClientAccess};
use crate::access::{ConfigGrant, Guard, Principal};
use crate::limits;

pub use status::{ListenSelection, ListenSlice, ListenStatus};

/// A client that listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ListenerId {
    /// A gRPC connection.
    Stream(ConnectId),
    /// A long poll, which ends with its first notifications.
    Poll(u64),
}

/// Selects the first listeners by state and address, from a slice of those of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerQuery {
    pub key: ConfigKey,
    /// The number of listeners before the slice.
    pub skipped: usize,
    /// The size of the slice.
    pub examined: usize,
    /// The last listener of the previous page.
    pub after: Option<(ListenerState, SocketAddr)>,
}

impl ListenerQuery {
    /// Selects as many listeners as a page holds, without examining the others.
    pub fn sample(key: &ConfigKey) -> Self {
        Self {
            key: key.clone(),
            skipped: 0,
            examined: limits::CONSOLE_REGISTRATIONS_MAX,
            after: None,
        }
    }
}

/// A message that an entry has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// Identifies the change and the spelling, so equal numbers stand for equal messages.
    pub number: u64,
    /// The entry.
    pub key: ListenKey,
    /// Whether the client was sent this notification before.
    pub is_retry: bool,
}

/// An entry that has listeners. It need not exist.
#[derive(Debug)]
struct Topic {
    /// Its versions as of the last write, from which each listener chooses.
    versions: Box<[Arc<ConfigEntry>]>,
    /// Whether it has had a version while it had listeners.
    was_stored: bool,
    /// The number of its latest change, unique among all topics.
    change: u64,
    /// Each listener, with its spelling of the namespace.
    listeners: BTreeSet<(ListenerId, Spelling)>,
}

impl Topic {
    fn number_for(&self, key: &ListenKey) -> u64 {
        Spelling::COUNT * self.change + key.spelling.number()
    }
}

#[derive(Debug)]
struct Listen {
    grant: ConfigGrant,
    /// If not, the listen is silent until the permission returns.
    is_allowed: bool,
    /// The client has no newer content than this node.
    is_verified: bool,
    /// The number of the notification in flight.
    sent: Option<u64>,
}

#[derive(Debug)]
struct SentNotification {
    key: ListenKey,
    sent_at: Instant,
    /// How often it was sent again since the last change.
    retries: u32,
    is_acknowledged: bool,
    /// The client has read the content that it announces.
    is_read: bool,
}

#[derive(Debug)]
struct Listener {
    peer: SocketAddr,
    client: GrayClient,
    listens: BTreeMap<ListenKey, Listen>,
    due: BTreeSet<ListenKey>,
    sent: BTreeMap<u64, SentNotification>,
}

impl Listener {
    fn new(request: &ListenRequest) -> Self {
        Self {
            peer: request.peer,
            client: request.client.clone(),
            listens: BTreeMap::new(),
            due: BTreeSet::new(),
            sent: BTreeMap::new(),
        }
    }

    /// Returns `None` if it does not listen to the entry.
    fn state(&self, key: &ListenKey) -> Option<ListenerState> {
        let listen = self.listens.get(key)?;
        let sent = listen.sent.and_then(|number| self.sent.get(&number));
        Some(match sent.is_some_and(|it| !it.is_acknowledged) || self.due.contains(key) {
            _ if !listen.is_allowed => ListenerState::Denied,
            true => ListenerState::Pending,
            false => ListenerState::Notified,
        })
    }

    fn is_denied(&self) -> bool {
        self.listens.values().all(|it| !it.is_allowed)
    }

    /// Forgets the notifications of one listen. Returns the one in flight, with its number.
    fn settle(&mut self, key: &ListenKey) -> Option<(u64, SentNotification)> {
        self.due.remove(key);
        let number = self.listens.get_mut(key)?.sent.take()?;
        Some((number, self.sent.remove(&number)?))
    }

    /// Returns whether a notification has become due.
    fn check_permissions(&mut self, guard: &Guard) -> bool {
        let (mut toggled, mut is_due) = (Vec::new(), false);
        for (key, listen) in &mut self.listens {
            let is_allowed = guard.covers_config(&listen.grant, Permission::ReadConfig, &key.key);
            if std::mem::replace(&mut listen.is_allowed, is_allowed) != is_allowed {
                toggled.push(key.clone());
            }
        }
        for key in toggled {
            self.settle(&key);
            is_due |= self.on_change(key);
        }
        is_due
    }

    /// Returns whether a notification has become due.
    fn on_change(&mut self, key: ListenKey) -> bool {
        let Some(listen) = self.listens.get(&key).filter(|it| it.is_allowed) else {
            return false;
        };
        match listen.sent.and_then(|number| self.sent.get_mut(&number)) {
            Some(sent) if !sent.is_acknowledged => {
                sent.retries = 0;
                false
            }
            _ => self.due.insert(key),
        }
    }
}

/// The listeners of one core. Its driver reports every change of the store before it handles another
/// request, so no change falls between a comparison and the listen that follows it.
#[derive(Debug, Default)]
pub struct ConfigListeners {
    topics: BTreeMap<ConfigKey, Topic>,
    listeners: BTreeMap<ListenerId, Listener>,
    /// The listeners whose notifications have become due.
    ready: BTreeSet<ListenerId>,
    listen_count: usize,
    last_change: u64,
    /// Clients may have newer content from another node, so all notifications wait.
    may_be_behind: bool,
}

impl ConfigListeners {
    /// The number of pairs of client and listened entry.
    pub fn listen_count(&self) -> usize {
        self.listen_count
    }

    /// The entries that a client listens to.
    pub fn listens_of(&self, id: ListenerId) -> impl Iterator<Item = &ListenKey> {
        self.listeners.get(&id).into_iter().flat_map(|it| it.listens.keys())
    }

    /// Fails if a client may read none of the entries that it listens to.
    pub fn check_listens(&self, id: ListenerId, guard: &Guard) -> Result<(), Refusal> {
        let denied = self.listeners.get(&id).filter(|it| it.is_denied());
        let first = denied.and_then(|it| it.listens.first_key_value());
        first.map_or(Ok(()), |(key, it)| {
            guard.check_config(&it.grant, Permission::ReadConfig, &key.key)
        })
    }

    /// Like [`ClientAccess::check`], for the listens of a client.
    pub fn check_access(
        &self,
        id: ListenerId,
        after: &Guard,
        login: Option<&Arc<Principal>>,
        client: &mut ClientAccess,
    ) {
        for (key, listen) in self.listeners.get(&id).into_iter().flat_map(|it| &it.listens) {
            let adopted = login.and_then(|it| listen.grant.with_login(after, it));
            let grant = adopted.as_ref().unwrap_or(&listen.grant);
            if listen.is_allowed && !after.covers_config(grant, Permission::ReadConfig, &key.key) {
                client.add(AccessLoss::Listen(key.key.to_string()));
            }
        }
    }

    /// One page of the long polls, with what each would lose under the keys `after`, and the next `start`.
    pub fn poll_access(&self, after: &Guard, start: u64) -> (Vec<ClientAccess>, Option<u64>) {
        let mut rows = Vec::new();
        for (&id, listener) in self.listeners.range(ListenerId::Poll(start)..) {
            if let ListenerId::Poll(number) = id
                && rows.len() >= limits::QUERY_ROWS_MAX
            {
                return (rows, Some(number));
            }
            // All listens of a poll share one grant.
            let principals = listener.listens.values().take(1).flat_map(|it| it.grant.principals());
            let mut client = ClientAccess::new(listener.peer, None, principals.cloned().collect());
            self.check_access(id, after, None, &mut client);
            rows.push(client);
        }
        (rows, None)
    }

    /// The number of an entry's listeners, and the rows that a query selects. `describe` adds what is
    /// known about a gRPC connection.
    pub fn list(
        &self,
        query: &ListenerQuery,
        describe: impl Fn(ConnectId, &mut ListenerRow),
    ) -> ListenerList {
        let Some(topic) = self.topics.get(&query.key) else {
            return ListenerList::default();
        };
        let mut key = ListenKey { key: query.key.clone(), spelling: Spelling::AsStored };
        let slice = topic.listeners.iter().skip(query.skipped).take(query.examined);
        let mut found = Vec::from_iter(slice.filter_map(|&(id, spelling)| {
            key.spelling = spelling;
            let listener = self.listeners.get(&id)?;
            let address = SocketAddr::new(listener.peer.ip().to_canonical(), listener.peer.port());
            let position = (listener.state(&key)?, address);
            (Some(position) > query.after).then_some((position, id, listener))
        }));
        found.sort_by_key(|(position, ..)| *position);
        // One more than a page shows that another follows.
        found.truncate(limits::CONSOLE_REGISTRATIONS_MAX + 1);
        let rows = found.into_iter().map(|((state, address), id, listener)| {
            let version = listener.client.choose(&topic.versions);
            let mut row = ListenerRow {
                address,
                is_long_poll: matches!(id, ListenerId::Poll(_)),
                state,
                app: Name::new(),
                client: Name::new(),
                node: Name::new(),
                gray: version.map_or("", |it| it.gray_name()).into(),
                beta_address: listener.client.address.to_string().into(),
                tag: listener.client.tag.clone(),
            };
            if let ListenerId::Stream(id) = id {
                describe(id, &mut row);
            }
            row
        });
        // The counts of all slices are added up.
        let gray =
            if query.skipped == 0 { self.count_gray(topic) } else { GrayListeners::default() };
        ListenerList { count: topic.listeners.len(), listeners: rows.collect(), gray }
    }

    fn count_gray(&self, topic: &Topic) -> GrayListeners {
        let mut counts = GrayListeners::default();
        if topic.versions.iter().all(|it| it.gray().is_none()) {
            return counts;
        }
        for listener in topic.listeners.iter().filter_map(|(id, _)| self.listeners.get(id)) {
            if let Some(rule) = listener.client.choose(&topic.versions).and_then(|it| it.gray()) {
                counts.add(rule.name(), 1);
                if rule.beta_addresses().is_some() {
                    counts.beta_addresses.insert(listener.client.address.to_string().into());
                }
            }
        }
        counts
    }

    /// Records whether other nodes may have newer entries.
    pub fn set_behind(&mut self, may_be_behind: bool) {
        self.may_be_behind = may_be_behind;
        let waiting = self.listeners.iter().filter(|(_, it)| !it.due.is_empty());
        self.ready.extend(waiting.map(|(&id, _)| id));
    }

    /// Whether a client may have brought newer content from another node. The driver must then pass a
    /// Raft barrier first, because a node notices only after a while that it is behind.
    pub fn needs_barrier(&self, id: Option<ListenerId>, request: &ListenRequest) -> bool {
        let known = id.and_then(|id| self.listeners.get(&id));
        let is_verified = |key| {
            known.and_then(|it| it.listens.get(key)).is_some_and(|it: &Listen| it.is_verified)
        };
        let mut changed = request.listens.iter().filter(|it| it.is_allowed && !it.is_current);
        !self.may_be_behind && changed.any(|it| !is_verified(&it.key))
    }

    /// The missing entries that the client has content of, unless this core has seen their deletion. The driver
    /// must ask the history whether they were deleted, and [ignore](ListenRequest::ignore_absence) the others.
    pub fn unexplained(&self, request: &ListenRequest) -> BTreeSet<ConfigKey> {
        let missing = request.listens.iter().filter(|it| it.is_missing).map(|it| &it.key.key);
        missing.filter(|key| !self.was_stored(key)).cloned().collect()
    }

    /// Whether this core has seen a version of an entry that has listeners.
    pub fn was_stored(&self, key: &ConfigKey) -> bool {
        self.topics.get(key).is_some_and(|it| it.was_stored)
    }

    /// Whether other nodes may have newer entries.
    pub fn may_be_behind(&self) -> bool {
        self.may_be_behind
    }

    /// The entries that the response to a request reports as changed. While this node may be behind,
    /// the client is notified of them later instead.
    pub fn changes_for(&self, request: &ListenRequest) -> Vec<ConfigName> {
        if self.may_be_behind {
            return Vec::new();
        }
        request.changed()
    }

    /// Adds all listens of a request, or none. `store` is the one that the request was compared with.
    pub fn listen(
        &mut self,
        id: ListenerId,
        request: &ListenRequest,
        store: &ConfigStore,
    ) -> Result<(), Refusal> {
        // Clients without any permission must not take the room of the others.
        let is_half_full = 2 * self.listen_count > limits::CONFIG_LISTENED_KEYS_PER_CORE_MAX;
        if is_half_full && !request.listens.iter().any(|it| it.is_allowed) {
            return Ok(());
        }
        self.check_room(id, request)?;
        let listener = self.listeners.entry(id).or_insert_with(|| Listener::new(request));
        for requested in &request.listens {
            let mut key = requested.key.clone();
            let entry = self.topics.entry(key.key);
            // All listeners share the memory of the topic's key.
            key.key = entry.key().clone();
            let topic = entry.or_insert_with(|| {
                self.last_change += 1;
                Topic {
                    was_stored: store.versions(&key.key).next().is_some(),
                    versions: store.versions(&key.key).cloned().collect(),
                    change: self.last_change,
                    listeners: BTreeSet::new(),
                }
            });
            self.listen_count += usize::from(topic.listeners.insert((id, key.spelling)));
            if requested.is_current || !requested.is_allowed {
                listener.settle(&key);
            }
            let was_verified = listener.listens.get(&key).is_some_and(|it| it.is_verified);
            let listen = Listen {
                is_verified: was_verified || requested.is_current || !self.may_be_behind,
                grant: request.grant.clone(),
                is_allowed: requested.is_allowed,
                sent: listener.listens.get(&key).and_then(|it| it.sent),
            };
            if self.may_be_behind && requested.is_allowed && !requested.is_current {
                listener.due.insert(key.clone());
            }
            listener.listens.insert(key, listen);
        }
        Ok(())
    }

    fn check_room(&self, id: ListenerId, request: &ListenRequest) -> Result<(), Refusal> {
        let known = self.listeners.get(&id).map(|it| &it.listens);
        let keys = request.listens.iter().map(|it| &it.key);
        let added: BTreeSet<_> =
            keys.filter(|key| known.is_none_or(|known| !known.contains_key(*key))).collect();
        if known.map_or(0, BTreeMap::len) + added.len() > limits::CONFIG_LISTENS_PER_CLIENT_MAX {
            return Err(too_many_for_client());
        }
        let topics = added.iter().filter(|it| !self.topics.contains_key(&it.key));
        let listens_max = limits::CONFIG_LISTENS_PER_CORE_MAX;
        let keys_max = limits::CONFIG_LISTENED_KEYS_PER_CORE_MAX;
        if self.listen_count + added.len() > listens_max
            || self.topics.len() + topics.count() > keys_max
        {
            let message = format!(
                "too many configuration listeners on this core: limit is {listens_max}, for {keys_max} different entries"
            );
            return Err(Refusal::new(RefusalKind::Busy, message));
        }
        Ok(())
    }

    /// Removes one listen.
    pub fn unlisten(&mut self, id: ListenerId, key: &ListenKey) {
        if let Some(listener) = self.listeners.get_mut(&id) {
            listener.settle(key);
            listener.listens.remove(key);
            self.leave_topic(id, key.clone());
        }
    }

    /// Removes a listener.
    pub fn close(&mut self, id: ListenerId) {
        self.ready.remove(&id);
        for key in self.listeners.remove(&id).into_iter().flat_map(|it| it.listens.into_keys()) {
            self.leave_topic(id, key);
        }
    }

    fn leave_topic(&mut self, id: ListenerId, key: ListenKey) {
        if let Entry::Occupied(mut topic) = self.topics.entry(key.key) {
            let listeners = &mut topic.get_mut().listeners;
            self.listen_count -= usize::from(listeners.remove(&(id, key.spelling)));
            if listeners.is_empty() {
                topic.remove();
            }
        }
    }

    /// Handles a write that may have changed an entry. Only the listeners whose content differs are notified.
    pub fn on_change(&mut self, key: &ConfigKey, store: &ConfigStore) {
        let Some(topic) = self.topics.get_mut(key) else {
            return;
        };
        let before = std::mem::replace(&mut topic.versions, store.versions(key).cloned().collect());
        topic.was_stored |= !topic.versions.is_empty();
        let mut is_numbered = false;
        for &(id, spelling) in &topic.listeners {
            let Some(listener) = self.listeners.get_mut(&id) else {
                continue;
            };
            if md5_for(&listener.client, &before) == md5_for(&listener.client, &topic.versions) {
                continue;
            }
            if !std::mem::replace(&mut is_numbered, true) {
                self.last_change += 1;
                topic.change = self.last_change;
            }
            if listener.on_change(ListenKey { key: key.clone(), spelling }) {
                self.ready.insert(id);
            }
        }
    }

    /// Handles a snapshot, which may have changed any entry.
    pub fn on_replaced(&mut self, store: &ConfigStore) {
        let topics = self.topics.iter();
        let changed: Vec<_> = topics
            .filter(|(key, topic)| {
                !topic.versions.iter().map(Arc::as_ptr).eq(store.versions(key).map(Arc::as_ptr))
            })
            .map(|(key, _)| key.clone())
            .collect();
        changed.iter().for_each(|key| self.on_change(key, store));
    }

    /// Silences the listens that `guard` does not allow. Those that it allows again are notified,
    /// because they may have missed a change. A long poll that has lost its last listen becomes ready too.
    pub fn on_keys_changed(&mut self, guard: &Guard) {
        for (&id, listener) in &mut self.listeners {
            let is_waiting = matches!(id, ListenerId::Poll(_)) && !listener.is_denied();
            if listener.check_permissions(guard) || is_waiting && listener.is_denied() {
                self.ready.insert(id);
            }
        }
    }

    /// Gives the permissions of `login` to a client's listens that no key stands behind.
    pub fn set_login(&mut self, id: ListenerId, guard: &Guard, login: &Arc<Principal>) {
        let Some(listener) = self.listeners.get_mut(&id) else {
            return;
        };
        for listen in listener.listens.values_mut() {
            if let Some(adopted) = listen.grant.with_login(guard, login) {
                listen.grant = adopted;
            }
        }
        if listener.check_permissions(guard) {
            self.ready.insert(id);
        }
    }

    /// Changes what the gray rules see of a client, because a request can overtake the setup of its connection.
    pub fn set_client(&mut self, id: ListenerId, client: &GrayClient) {
        let Some(listener) = self.listeners.get_mut(&id).filter(|it| it.client != *client) else {
            return;
        };
        let former = std::mem::replace(&mut listener.client, client.clone());
        let differs =
            |topic: &Topic| md5_for(&former, &topic.versions) != md5_for(client, &topic.versions);
        let keys =
            listener.listens.keys().filter(|it| self.topics.get(&it.key).is_some_and(differs));
        for key in keys.cloned().collect::<Vec<_>>() {
            listener.settle(&key);
            if listener.on_change(key) {
                self.ready.insert(id);
            }
        }
    }

    /// Handles a client's acknowledgement.
    pub fn on_acknowledged(&mut self, id: ListenerId, number: u64) {
        let Some(listener) = self.listeners.get_mut(&id) else {
            return;
        };
        let Some(sent) = listener.sent.get_mut(&number) else {
            return;
        };
        let key = sent.key.clone();
        let is_latest = self.topics.get(&key.key).map(|it| it.number_for(&key)) == Some(number);
        if is_latest && !sent.is_read && sent.retries < limits::CONFIG_NOTIFY_REPEATS_MAX {
            sent.is_acknowledged = true;
            listener.due.remove(&key);
            return;
        }
        listener.settle(&key);
        if !is_latest && listener.on_change(key) {
            self.ready.insert(id);
        }
    }

    /// Records that a client has read an entry. `md5` is empty if the entry is missing.
    pub fn on_read(&mut self, id: ListenerId, name: &ConfigName, md5: &str, store: &ConfigStore) {
        if let Some(listener) = self.listeners.get_mut(&id).filter(|it| !it.sent.is_empty())
            && let Ok(key) = ListenKey::of(store, name)
            && let Some(topic) = self.topics.get(&key.key)
            && md5_for(&listener.client, &topic.versions) == normalized(md5)
            && let Some(sent) = listener.sent.get_mut(&topic.number_for(&key))
        {
            sent.is_read = true;
            if sent.is_acknowledged {
                listener.settle(&key);
            }
        }
    }

    /// Makes the notifications due again that their clients have not acted on in time.
    pub fn handle_timeout(&mut self, now: Instant) {
        for (&id, listener) in &mut self.listeners {
            for sent in listener.sent.values() {
                let timeout = limits::CONFIG_NOTIFY_TIMEOUT * 2_u32.pow(sent.retries.min(16));
                if now.since(sent.sent_at) >= timeout.min(limits::CONFIG_NOTIFY_TIMEOUT_MAX) {
                    listener.due.insert(sent.key.clone());
                    self.ready.insert(id);
                }
            }
        }
    }

    /// Takes the listeners whose notifications have become due. What the driver does not send stays
    /// due, and it asks for that when the connection has room again.
    pub fn take_ready(&mut self) -> BTreeSet<ListenerId> {
        if self.may_be_behind {
            return BTreeSet::new();
        }
        std::mem::take(&mut self.ready)
    }

    /// Takes a listener's next notification, and counts it as sent.
    pub fn next_notification(&mut self, id: ListenerId, now: Instant) -> Option<Notification> {
        let listener = self.listeners.get_mut(&id).filter(|_| !self.may_be_behind)?;
        let key = listener.due.pop_first()?;
        let number = self.topics.get(&key.key)?.number_for(&key);
        let repeated = listener.settle(&key).filter(|(sent, _)| *sent == number);
        let retries = repeated.map_or(0, |(_, sent)| sent.retries.saturating_add(1));
        listener.listens.get_mut(&key)?.sent = Some(number);
        let sent = SentNotification {
            key: key.clone(),
            sent_at: now,
            retries,
            is_acknowledged: false,
            is_read: false,
        };
        listener.sent.insert(number, sent);
        Some(Notification { number, key, is_retry: retries > 0 })
    }
}

#[cfg(test)]
mod tests;
