//! Drives a core's fuzzy watchers: follows the names that they need, and sends their messages.
//!
//! A task for each kind of names runs only while it has watchers, so other requests pay nothing.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use rollcall_base::messages::control::{FollowNames, ListNames};
use rollcall_core::access::Caller;
use rollcall_core::fuzzy_watch::{FuzzyWatchers, WatchMessage, WatcherId};
use rollcall_core::limits;
use rollcall_core::query::names::{NameChanges, NameFollow};
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::{ConnectId, Name};
use rollcall_protocol::nacos::NacosService;
use rollcall_protocol::nacos::fuzzy_watch::{WatchKind, WatchRequest};
use rollcall_protocol::refusal::Refusal;

use crate::config_store::ClientConfigs;
use crate::control::ControlClient;
use crate::gateway::{Gateway, GrpcClient};

pub(crate) struct WatchDriver {
    gateway: Rc<Gateway>,
    control: Rc<ControlClient>,
    configs: Rc<ClientConfigs>,
    table: RefCell<FuzzyWatchers>,
    /// By [`WatchKind`].
    is_following: [Cell<bool>; 2],
}

impl WatchDriver {
    pub(crate) fn new(
        gateway: Rc<Gateway>,
        control: Rc<ControlClient>,
        configs: Rc<ClientConfigs>,
    ) -> Self {
        Self {
            gateway,
            control,
            configs,
            table: RefCell::default(),
            is_following: Default::default(),
        }
    }

    /// Changes the table, and sends what becomes due.
    pub(crate) fn update(&self, update: impl FnOnce(&mut FuzzyWatchers)) {
        update(&mut self.table.borrow_mut());
        let ready = self.table.borrow_mut().take_ready();
        ready.into_iter().for_each(|id| self.send_due(id));
    }

    pub(crate) fn on_writable(&self, id: ConnectId) {
        for kind in [WatchKind::Service, WatchKind::Config] {
            if self.is_following[kind as usize].get() {
                self.send_due((id, kind));
            }
        }
    }

    fn send_due(&self, id @ (connection, kind): WatcherId) {
        let Some(client) = self.gateway.grpc_client(connection) else {
            return self.table.borrow_mut().close(connection);
        };
        if self.table.borrow().has_overflowed(id) {
            return client.outbox.close(SocketEndedBy::Us(CloseReason::Stalled));
        }
        let next = || client.outbox.has_room().then(|| self.table.borrow_mut().next_message(id))?;
        for message in std::iter::from_fn(next) {
            let encoded = match message {
                WatchMessage::Sync(batch) => kind.sync(&batch),
                WatchMessage::Change(key, exists) => kind.change(&key, exists),
            };
            client.outbox.send(encoded, None);
        }
    }

    pub(crate) async fn on_request(
        self: &Rc<Self>,
        client: &GrpcClient,
        caller: &Caller,
        mut request: WatchRequest,
    ) -> Result<(), Refusal> {
        let (kind, spelled) = (request.kind, request.pattern.namespace.clone());
        if request.is_cancellation {
            self.update(|table| table.cancel((client.id(), kind), &request.pattern));
            return Ok(());
        }
        let age = Clock::monotonic().since(client.opened_at);
        if let Some(rest) = limits::FUZZY_SETTLING_TIME.checked_sub(age)
            && !request.is_first
        {
            rt::sleep(rest).await;
        }
        let grant = self.configs.config_grant(caller);
        let namespace = match kind {
            WatchKind::Service => NacosService { namespace: spelled, ..Default::default() }
                .id()
                .instance_id()
                .to_owned(),
            WatchKind::Config => {
                self.forget_never_stored(caller, &mut request).await?;
                self.update(|table| self.configs.show_names(table));
                self.configs.resolve_namespace(&spelled).to_owned()
            }
        };
        let mut result = Ok(());
        // A call can outlast its connection.
        if !client.outbox.is_closed() {
            let guard = self.gateway.auth.guard.borrow().clone();
            self.update(|table| {
                result = table.watch(client.id(), (&guard, grant), &namespace, request)
            });
        }
        if !self.is_following[kind as usize].replace(true) {
            rt::spawn(Rc::clone(self).follow(kind));
        }
        result
    }

    /// A node that lags, or has lost its data, must not report entries as removed.
    async fn forget_never_stored(
        &self,
        caller: &Caller,
        request: &mut WatchRequest,
    ) -> Result<(), Refusal> {
        let namespace = self.configs.resolve_namespace(&request.pattern.namespace);
        let key_of = |text: &str| {
            let [group, data_id] = WatchKind::Config.parts_of(text)?;
            ConfigKey::new(namespace, group, data_id).ok()
        };
        let known = request.received.iter().filter_map(|it| key_of(it)).collect();
        let never_stored = self.configs.never_stored_among(caller, known).await?;
        request.received.retain(|it| key_of(it).is_some_and(|key| !never_stored.contains(&key)));
        Ok(())
    }

    async fn follow(self: Rc<Self>, kind: WatchKind) {
        let mut services = ServiceFollower::default();
        while self.table.borrow().has_watchers(kind) {
            let pause = match kind {
                WatchKind::Service => services.poll(&self).await,
                WatchKind::Config => {
                    self.update(|table| self.configs.show_names(table));
                    limits::FUZZY_CONFIG_INTERVAL
                }
            };
            rt::sleep(pause).await;
        }
        self.update(FuzzyWatchers::forget_unwatched);
        self.is_following[kind as usize].set(false);
    }
}

#[derive(Default)]
struct ServiceFollower {
    cursors: BTreeMap<u64, u64>,
    /// The instance ids whose names have been listed since the last gap.
    current: BTreeSet<Name>,
}

impl ServiceFollower {
    /// Returns the pause before the next poll. The cursors precede a listing, so no change falls between them.
    async fn poll(&mut self, driver: &WatchDriver) -> std::time::Duration {
        let watched = Vec::from_iter(
            driver.table.borrow().service_namespaces().map(|(it, is_known)| (it.clone(), is_known)),
        );
        self.current.retain(|it| watched.contains(&(it.clone(), true)));
        let instance_ids = self.current.iter().map(Name::to_string).collect();
        let follow = NameFollow { cursors: std::mem::take(&mut self.cursors), instance_ids };
        driver.update(FuzzyWatchers::begin_poll);
        let found = driver.control.request(FollowNames(follow)).await;
        let pause = if found.is_some() {
            limits::FUZZY_SERVICE_INTERVAL
        } else {
            limits::FUZZY_LISTING_INTERVAL
        };
        let found = found.unwrap_or(NameChanges { has_gap: true, ..NameChanges::default() });
        self.cursors = found.cursors;
        if found.has_gap {
            self.current.clear();
        }
        driver.update(|table| {
            found.changes.iter().for_each(|(id, exists)| table.set_service(id, *exists))
        });
        for (instance_id, _) in watched {
            if !self.current.contains(&instance_id)
                && let Some(names) = driver.control.request(ListNames(instance_id.clone())).await
            {
                driver.update(|table| table.set_services(&instance_id, names));
                self.current.insert(instance_id.clone());
            }
            if self.current.contains(&instance_id) {
                driver.update(|table| table.end_poll(&instance_id));
            }
        }
        pause
    }
}
