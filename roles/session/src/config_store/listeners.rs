//! Drives a core's table of configuration listeners: sends its notifications to gRPC connections,
//! and wakes its long polls.

use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_base::messages::control::FindNeverStored;
use rollcall_cluster::stats::Stats;
use rollcall_core::access::Caller;
use rollcall_core::config_store::{
    ConfigListeners, ListenKey, ListenRequest, ListenerId, ListenerQuery,
};
use rollcall_core::sdk_answers;
use rollcall_io::clock::CoreClock;
use rollcall_io::executor::rt;
use rollcall_meta_core::config_store::{ConfigKey, GrayClient};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::listeners::ListenerList;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::nacos::GrpcMessage;
use rollcall_protocol::nacos::config_store::{ConfigName, ListenedConfig, response};
use rollcall_protocol::nacos::push_order::PushKind;
use rollcall_protocol::refusal::Refusal;

use super::ClientConfigs;
use crate::gateway::{Gateway, GrpcClient};

/// The listeners of all clients of one core. The worker has it, and a handler has only [`ClientConfigs`].
pub(crate) struct ListenerDriver {
    pub(super) gateway: Rc<Gateway>,
    table: RefCell<ConfigListeners>,
    /// The waiting long polls. Dropping a sender wakes its poll.
    polls: RefCell<BTreeMap<u64, oneshot::Sender<()>>>,
    last_poll: Cell<u64>,
    /// The last notification by its number. The listeners of a change share it.
    encoded: RefCell<Option<(u64, GrpcMessage)>>,
    counts: NotificationCounts,
}

#[derive(Default)]
struct NotificationCounts {
    pushed: Cell<u64>,
    retried: Cell<u64>,
    polled: Cell<u64>,
}

impl ListenerDriver {
    pub(crate) fn new(gateway: Rc<Gateway>) -> Self {
        let (table, polls, last_poll, encoded, counts) = Default::default();
        Self { gateway, table, polls, last_poll, encoded, counts }
    }

    /// The table of this core's listeners.
    pub(crate) fn table(&self) -> Ref<'_, ConfigListeners> {
        self.table.borrow()
    }

    /// Changes the table, and delivers what becomes due.
    pub(crate) fn update(&self, update: impl FnOnce(&mut ConfigListeners)) {
        update(&mut self.table.borrow_mut());
        let (ready, now) = (self.table.borrow_mut().take_ready(), CoreClock::monotonic());
        for id in ready {
            match id {
                ListenerId::Stream(id) => {
                    if let Some(connection) = self.gateway.grpc_client(id) {
                        self.send_due(&connection, now);
                    }
                }
                ListenerId::Poll(number) => drop(self.polls.borrow_mut().remove(&number)),
            }
        }
    }

    /// Notifies a client of every entry that it listens to, so that it listens again. Returns false if
    /// there is none.
    pub(crate) fn notify_all(&self, connection: &GrpcClient) -> bool {
        /// No change has this number, so its acknowledgement is ignored.
        const NO_CHANGE: u64 = 0;
        let table = self.table.borrow();
        let mut keys = table.listens_of(ListenerId::Stream(connection.id())).peekable();
        let has_listens = keys.peek().is_some();
        for key in keys.take_while(|_| connection.outbox.has_room()) {
            connection.outbox.send(response::notification(NO_CHANGE, &key.name()), None);
        }
        has_listens
    }

    /// Ends all long polls, after the node has begun to ask its clients to move.
    pub(crate) fn end_polls(&self) {
        self.polls.take();
    }

    /// A slice of this core's listeners of an entry, after the first `skipped`.
    pub(crate) fn list(&self, query: &ListenerQuery) -> ListenerList {
        self.table.borrow().list(query, |id, row| {
            if let Some(connection) = self.gateway.grpc_client(id) {
                row.client =
                    connection.client_info.borrow().client_version.clone().unwrap_or_default();
                row.app = self.gateway.table().app(id).into();
            }
        })
    }

    /// Reports this core's config listeners and long polls in `stats`.
    pub(crate) fn add_stats(&self, stats: &mut Stats) {
        stats.config_listeners = self.table.borrow().listen_count() as u64;
        stats.config_long_polls = self.polls.borrow().len() as u64;
        stats.config_notifications_push = self.counts.pushed.get();
        stats.config_notifications_retry = self.counts.retried.get();
        stats.config_notifications_long_poll = self.counts.polled.get();
    }

    pub(super) fn is_used(&self) -> bool {
        self.table.borrow().listen_count() > 0
    }

    /// Sends the connection's notifications that are due, as far as it has room.
    fn send_due(&self, connection: &GrpcClient, now: Instant) {
        let id = ListenerId::Stream(connection.id());
        let (mut table, mut encoded) = (self.table.borrow_mut(), self.encoded.borrow_mut());
        while connection.outbox.has_room()
            && let Some(notification) = table.next_notification(id, now)
        {
            let number = notification.number;
            encoded.take_if(|(known, _)| *known != number);
            let encode = || (number, response::notification(number, &notification.key.name()));
            let (_, message) = encoded.get_or_insert_with(encode);
            connection.push_order.borrow_mut().on_push(PushKind::Config, number);
            connection.outbox.send(message.clone(), None);
            let NotificationCounts { pushed, retried, .. } = &self.counts;
            let counter = if notification.is_retry { retried } else { pushed };
            counter.update(|count| count + 1);
        }
    }
}

/// A long poll that waits for a change. It stops listening when it is dropped.
pub(crate) struct ConfigPoll {
    configs: Rc<ClientConfigs>,
    number: u64,
    woken: oneshot::Receiver<()>,
    client: IpAddr,
    /// The request, if the client may have newer content than this node.
    unverified: Option<Box<PolledEntries>>,
}

/// What a long poll has asked for.
pub(crate) struct PolledEntries {
    pub(crate) caller: Caller,
    pub(crate) client: GrayClient,
    pub(crate) listened: Vec<ListenedConfig>,
}

impl ConfigPoll {
    /// Returns the entries that have changed, as soon as there is one, or none after `timeout`.
    /// Fails if the node asks its clients to move, or the client has lost its permission.
    pub(crate) async fn changes(mut self, timeout: Duration) -> Result<Vec<ConfigName>, Refusal> {
        if rt::timeout(timeout, &mut self.woken).await.is_some() && self.unverified.is_some() {
            self.configs.gateway.refuse_if_moving()?;
            self.configs.control.catch_up(self.client).await?;
        }
        let driver = &self.configs.listeners;
        let (id, now) = (ListenerId::Poll(self.number), CoreClock::monotonic());
        let due = iter::from_fn(|| driver.table.borrow_mut().next_notification(id, now));
        let mut due: Vec<_> = due.map(|it| it.key).collect();
        // This node may now have the client's content. A notification would make the client read it again, at any node, and so
        // at one that still lags.
        if let Some(polled) = self.unverified.as_deref().filter(|_| !due.is_empty()) {
            let compared =
                self.configs.listen_request(&polled.caller, &polled.client, &polled.listened)?;
            let (names, store) = (compared.changed(), self.configs.current());
            let differing =
                BTreeSet::from_iter(names.iter().flat_map(|it| ListenKey::of(&store, it)));
            due.retain(|it| differing.contains(it));
        }
        // The end of a lag and a granted permission also wake the listens of entries that have never existed.
        let unseen = due.iter().map(|it| &it.key).filter(|it| !driver.table().was_stored(it));
        let unseen = unseen.cloned().collect();
        let never_stored = self.configs.never_stored(self.client, unseen).await?;
        let changed = due.iter().filter(|it| !never_stored.contains(&it.key));
        let changed: Vec<_> = changed.map(ListenKey::name).collect();
        if changed.is_empty() {
            self.configs.gateway.refuse_if_moving()?;
            if self.configs.current().is_used() {
                driver.table.borrow().check_listens(id, &self.configs.guard.borrow())?;
            }
        }
        driver.counts.polled.update(|count| count + changed.len() as u64);
        Ok(changed)
    }
}

impl Drop for ConfigPoll {
    fn drop(&mut self) {
        let driver = &self.configs.listeners;
        driver.polls.borrow_mut().remove(&self.number);
        driver.table.borrow_mut().close(ListenerId::Poll(self.number));
    }
}

impl ClientConfigs {
    /// Checks a request to listen, and compares it with the entries, after catching up with the cluster if
    /// the client may be ahead. To miss no change, pass the result on without a wait.
    pub(crate) async fn compare_current_configs(
        &self,
        id: Option<ConnectId>,
        caller: &Caller,
        client: &GrayClient,
        listened: &[ListenedConfig],
    ) -> Result<ListenRequest, Refusal> {
        let request = self.listen_request(caller, client, listened)?;
        if let Some(refusal) = &request.partial_refusal {
            self.gateway.auth.refuse(caller.protocol, caller.peer, refusal);
        }
        let needs_barrier =
            || self.listeners.table.borrow().needs_barrier(id.map(ListenerId::Stream), &request);
        let is_cluster = self.gateway.table().cluster().is_cluster;
        let passes_barrier = is_cluster && needs_barrier();
        // A node that has meanwhile noticed that it is behind reports no change.
        if passes_barrier
            && let Err(refusal) = self.control.catch_up(caller.peer.ip()).await
            && needs_barrier()
        {
            return Err(refusal);
        }
        let unexplained = match self.listeners.table() {
            table if table.may_be_behind() => BTreeSet::new(),
            table => table.unexplained(&request),
        };
        if !passes_barrier && unexplained.is_empty() {
            return Ok(request);
        }
        let never_stored = self.never_stored(caller.peer.ip(), unexplained).await?;
        let mut request = self.listen_request(caller, client, listened)?;
        request.ignore_absence(&never_stored);
        Ok(request)
    }

    /// Like [`Self::never_stored`], for the keys that a client has. If one is missing, this node catches up first.
    pub(crate) async fn never_stored_among(
        &self,
        caller: &Caller,
        mut keys: BTreeSet<ConfigKey>,
    ) -> Result<BTreeSet<ConfigKey>, Refusal> {
        keys.retain(|it| self.current().get(it).is_none());
        if !keys.is_empty() {
            self.catch_up(caller).await?;
        }
        self.never_stored(caller.peer.ip(), keys).await
    }

    /// Those of the `keys` for which the store is known to have never had an entry.
    async fn never_stored(
        &self,
        client: IpAddr,
        keys: BTreeSet<ConfigKey>,
    ) -> Result<BTreeSet<ConfigKey>, Refusal> {
        if keys.is_empty() || self.current().is_pristine() {
            return Ok(keys);
        }
        self.control.read(client, FindNeverStored(keys)).await?
    }

    fn listen_request(
        &self,
        caller: &Caller,
        client: &GrayClient,
        listened: &[ListenedConfig],
    ) -> Result<ListenRequest, Refusal> {
        let store = self.configs();
        let keys = listened.iter().filter_map(|it| ListenKey::of(&store, &it.name).ok());
        self.feed.listen(keys.map(|it| it.key));
        ListenRequest::new(caller, client, listened, &self.guard.borrow(), &self.current())
    }

    /// The entries that the response to a request reports as changed.
    pub(crate) fn changed_configs(&self, request: &ListenRequest) -> Vec<ConfigName> {
        self.listeners.table.borrow().changes_for(request)
    }

    fn listen(&self, id: ListenerId, request: &ListenRequest) -> Result<(), Refusal> {
        self.listeners.table.borrow_mut().listen(id, request, &self.store.borrow())
    }

    /// Notifies a gRPC connection of changes until it closes.
    pub(crate) fn listen_to_configs(
        &self,
        connection: &GrpcClient,
        request: &ListenRequest,
    ) -> Result<(), Refusal> {
        // A call can outlast its connection.
        if connection.outbox.is_closed() {
            return Ok(());
        }
        if sdk_answers::notifies_before_move(connection.sdk.get()) {
            self.gateway.table().refuse_if_sent_away(connection.id())?;
        }
        let id = ListenerId::Stream(connection.id());
        self.listen(id, request)?;
        // The setup may have arrived while the request waited.
        self.listeners.update(|table| table.set_client(id, &connection.gray.borrow()));
        Ok(())
    }

    /// Records the address and the tag that a connection has declared.
    pub(crate) fn set_gray_client(&self, connection: &GrpcClient, client: GrayClient) {
        self.listeners
            .update(|table| table.set_client(ListenerId::Stream(connection.id()), &client));
        connection.gray.replace(client);
    }

    pub(crate) fn unlisten_configs(&self, id: ConnectId, listened: &[ListenedConfig]) {
        let store = self.configs();
        let keys = listened.iter().filter_map(|it| ListenKey::of(&store, &it.name).ok());
        self.listeners.update(|table| {
            keys.for_each(|key| table.unlisten(ListenerId::Stream(id), &key));
        });
    }

    /// Starts a long poll.
    pub(crate) fn poll_configs(
        self: &Rc<Self>,
        polled: PolledEntries,
        request: &ListenRequest,
    ) -> Result<ConfigPoll, Refusal> {
        self.gateway.refuse_if_moving()?;
        let driver = &self.listeners;
        driver.last_poll.update(|last| last + 1);
        let (number, (sender, woken)) = (driver.last_poll.get(), oneshot::channel());
        self.listen(ListenerId::Poll(number), request)?;
        driver.polls.borrow_mut().insert(number, sender);
        Ok(ConfigPoll {
            configs: Rc::clone(self),
            number,
            woken,
            client: polled.caller.peer.ip(),
            unverified: (!request.changed().is_empty()).then(|| Box::new(polled)),
        })
    }

    pub(crate) fn on_config_acknowledged(&self, id: ConnectId, number: u64) {
        self.listeners.update(|table| table.on_acknowledged(ListenerId::Stream(id), number));
    }

    /// Records the response to a query. `md5` is empty if the entry is missing.
    pub(crate) fn on_config_read(&self, connection: &GrpcClient, name: &ConfigName, md5: &str) {
        if sdk_answers::query_confirms_notification(connection.sdk.get()) {
            let mut table = self.listeners.table.borrow_mut();
            table.on_read(ListenerId::Stream(connection.id()), name, md5, &self.store.borrow());
        }
    }

    /// Continues the notifications of a connection that has room again.
    pub(crate) fn resume_config_notifications(&self, connection: &GrpcClient) {
        self.listeners.send_due(connection, CoreClock::monotonic());
    }

    pub(crate) fn close_config_listener(&self, id: ConnectId) {
        self.listeners.table.borrow_mut().close(ListenerId::Stream(id));
    }
}
