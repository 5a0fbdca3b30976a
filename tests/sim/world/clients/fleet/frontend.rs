//! The Nacos and `/v1` front ends of a simulated core. They turn the calls of the fleet into input of
//! the production virtual connections and config listeners, and deliver what those return.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_cluster::admission::connections::{Admission, ConnectionlessPermit};
use rollcall_core::access::{Caller, Guard, Protocol};
use rollcall_core::config_store::{ConfigListeners, ListenRequest, ListenerId};
use rollcall_core::leases::{LeaseReply, LeaseRequest};
use rollcall_core::virtual_connections::{
    ClientKind, Reply, TableEffect, TableHost, TableOptions, VirtualConnections,
};
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::ConfigStore;
use rollcall_meta_core::{MetaState, UnfilteredConfigs};
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, RegisterId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::config_store::ListenedConfig;
use rollcall_protocol::nacos::{Instance, InstanceFilter, Visibility};
use rollcall_protocol::support::budget::MemoryBudget;
use rollcall_protocol::support::tables::Seed;

use super::guests::{FLEET_KEY, GUEST_TICKET, GuestCall, principal};
use super::lists::InstanceList;
use super::queriers::FIRST_QUERIER_TICKET;
use super::releases::{config_name, config_of, gray_client};
use super::renewers::FIRST_RENEWER_TICKET;
use super::{CallKind, Delivery, SDKS, Sdk, Target};
use crate::world::faults::omissions::OmittedRule;
use crate::world::nodes::SimWorld;

#[derive(Debug)]
pub(in crate::world) enum Request {
    Register(Instance),
    Deregister(Instance),
    Subscribe,
    Unsubscribe,
    Query,
    /// With this UDP port.
    Poll(u16),
    Watch,
    Lease(LeaseRequest),
}

pub(in crate::world) enum FrontendInput {
    Call {
        ticket: u64,
        app: usize,
        connection: Option<ConnectId>,
        service: DataInfoId,
        request: Request,
    },
    HealthCheck(ConnectId),
    Close(ConnectId),
    /// A config listener has the content with this MD5.
    Listen(ConnectId, String),
    /// A client that was behind has read its pushes.
    Writable(ConnectId),
    Guest(GuestCall),
    /// The request of a renewer.
    Lease {
        ticket: u64,
        caller: Caller,
        request: LeaseRequest,
    },
}

/// The sockets of a core's virtual connections.
pub(in crate::world) struct VirtualSockets {
    limits: Arc<Admission>,
    omitted: Option<OmittedRule>,
    /// The calls whose clients have left. The kernel knows that even while the core does not run.
    pub(super) abandoned: BTreeSet<u64>,
    /// The one client that is behind with its pushes.
    blocked: Option<ConnectId>,
}

impl VirtualSockets {
    pub(in crate::world) fn new(limits: Arc<Admission>, omitted: Option<OmittedRule>) -> Self {
        Self { limits, omitted, abandoned: BTreeSet::new(), blocked: None }
    }
}

impl TableHost for VirtualSockets {
    type Call = u64;
    type Permit = Rc<ConnectionlessPermit>;

    fn admit(&self, address: Option<IpAddr>, holds_file: bool) -> Result<Self::Permit, String> {
        let permit = ConnectionlessPermit::acquire(&self.limits, address, holds_file).map(Rc::new);
        if self.omitted == Some(OmittedRule::PermitsReleased) {
            std::mem::forget(permit.clone());
        }
        permit.map_err(|error| error.to_string())
    }

    fn is_waiting(&self, ticket: &u64) -> bool {
        !self.abandoned.contains(ticket) || self.omitted == Some(OmittedRule::RetryNeedsClient)
    }

    fn has_room_for_response(&self, _: ConnectId) -> bool {
        true
    }

    fn has_room_for_push(&self, connection: ConnectId) -> bool {
        self.blocked != Some(connection)
    }
}

pub(in crate::world) struct SimFrontend {
    pub(in crate::world) table: VirtualConnections<VirtualSockets>,
    pub(in crate::world) listeners: ConfigListeners,
    pub(in crate::world) configs: Arc<ConfigStore>,
    /// The version of the push that the table is handling. The responses that it causes have that list.
    pub(in crate::world) pushed_version: Option<DatumVersion>,
    /// The application of each connection that gets pushes.
    apps: BTreeMap<ConnectId, usize>,
    pollers: BTreeMap<SocketAddr, ConnectId>,
}

pub(super) fn address_of(app: usize, port: u16) -> SocketAddr {
    ([10, 1, 0, app as u8], port).into()
}

impl SimFrontend {
    pub(in crate::world) fn new(
        now: Now,
        core: CoreId,
        seed: Seed,
        sockets: VirtualSockets,
        settings: &MetaState,
        memory: &Arc<MemoryBudget>,
    ) -> Self {
        let options = TableOptions {
            core,
            seed,
            zone: "zone".into(),
            visibility: Visibility::default(),
            guard: Guard::default(),
            memory: Arc::clone(memory),
        };
        Self {
            table: VirtualConnections::new(now, sockets, options),
            listeners: ConfigListeners::default(),
            configs: Arc::new(settings.configs().clone()),
            pushed_version: None,
            apps: BTreeMap::new(),
            pollers: BTreeMap::new(),
        }
    }

    fn open(&mut self, app: usize, kind: ClientKind, port: u16) -> ConnectId {
        let peer = address_of(app, port);
        let id = match kind {
            ClientKind::Grpc => {
                let id = self.table.open_grpc(peer, peer);
                self.table.set_sdk(id, SDKS[app].reported(), peer)
            }
            kind => self.table.open(kind, peer, peer).expect("only guests have a limit"),
        };
        self.apps.insert(id, app);
        id
    }

    fn poller(&mut self, app: usize, port: u16) -> ConnectId {
        let existing = self.pollers.get(&address_of(app, port)).copied();
        let existing = existing.filter(|&id| self.table.is_open(id));
        let id = existing.unwrap_or_else(|| self.open(app, ClientKind::Poller, port));
        self.pollers.insert(address_of(app, port), id);
        id
    }

    /// An application presents its key if the node has keys.
    fn caller(&self, app: usize) -> Caller {
        let principal = (!self.table.guard().is_open()).then(|| principal(FLEET_KEY));
        Caller::new(principal, address_of(app, 4_000), Protocol::NacosHttp)
    }

    fn on_call(
        &mut self,
        ticket: u64,
        app: usize,
        connection: Option<ConnectId>,
        service: &DataInfoId,
        request: Request,
    ) {
        let caller = self.caller(app);
        let guard = self.table.guard().clone();
        let grant =
            |permission| guard.authorize(&caller, permission, service).expect("its key stays");
        let (publish, subscribe) = (|| grant(Permission::Publish), || grant(Permission::Subscribe));
        let filter = InstanceFilter {
            clusters: "".into(),
            only_healthy: false,
            is_grouped: connection.is_none(),
        };
        let (id, table) = (|| connection.expect("it has a connection"), &mut self.table);
        match request {
            Request::Register(instance) => {
                table.set_instances(id(), &publish(), &[instance], ticket)
            }
            Request::Deregister(instance) => table.deregister(id(), &publish(), &instance, ticket),
            Request::Subscribe => table.subscribe(id(), &subscribe(), filter, ticket),
            Request::Unsubscribe => {
                table.unsubscribe(id(), service, "");
                table.query(id(), &subscribe(), filter, ticket);
            }
            Request::Query => table.query(id(), &subscribe(), filter, ticket),
            Request::Watch => table.watch(id(), &subscribe(), RegisterId::new("watch"), ticket),
            Request::Lease(request) => table.lease(&caller, request, ticket),
            Request::Poll(port) => {
                let poller = self.poller(app, port);
                self.table.poll(poller, &subscribe(), filter, ticket);
            }
        }
    }

    /// Returns the content that the client reads if the entry is reported as changed. A barrier
    /// passes once this core has its content of `committed`, and until then the client listens again.
    fn listen(
        &mut self,
        (target, id): (Target, ConnectId),
        md5: String,
        committed: Option<&ConfigStore>,
    ) -> Option<Delivery> {
        let app = *self.apps.get(&id)?;
        let store = &*self.configs;
        let listener = ListenerId::Stream(id);
        let listened = [ListenedConfig { name: config_name(), md5 }];
        let request = ListenRequest::new(
            &self.caller(app),
            &gray_client(app),
            &listened,
            self.table.guard(),
            store,
        )
        .expect("it is valid");
        let content = config_of(store, app);
        let committed = committed.map_or(0, |it| config_of(it, app).0);
        if self.listeners.needs_barrier(Some(listener), &request) && content.0 < committed {
            return Some(Delivery::Config(app, target, None));
        }
        self.listeners.listen(listener, &request, store).expect("there is room");
        self.listeners.changes_for(&request).first()?;
        Some(Delivery::Config(app, target, Some(content)))
    }
}

impl SimWorld {
    pub(super) fn frontend(&mut self, node: usize, core: CoreId) -> &mut SimFrontend {
        &mut self.core_mut(node, core).frontend
    }

    fn target_at(&self, node: usize, core: CoreId) -> Target {
        Target { node, process: self.process(node).number, core }
    }

    /// Opens a connection at a core that answers.
    pub(super) fn open_for(&mut self, app: usize, target: Target, kind: ClientKind) -> ConnectId {
        let now = self.now_at(target.node);
        let frontend = self.frontend(target.node, target.core);
        frontend.table.set_time(now);
        let id = frontend.open(app, kind, 4_000);
        self.send_to(target, FrontendInput::HealthCheck(id));
        id
    }

    /// Makes a client fall behind with its pushes for a while.
    pub(super) fn block_pushes(&mut self, target: Target, id: ConnectId) {
        let until = self.now.monotonic + self.fleet.delay(1_000);
        let blocked = &mut self.frontend(target.node, target.core).table.host.blocked;
        if blocked.is_none() {
            *blocked = Some(id);
            self.fleet.blocked.push((until, target, id));
        }
    }

    pub(in crate::world) fn on_frontend_input(
        &mut self,
        node: usize,
        core: CoreId,
        input: FrontendInput,
    ) {
        let now = self.now_at(node);
        let frontend = self.frontend(node, core);
        frontend.table.set_time(now);
        match input {
            FrontendInput::Call { ticket, app, connection, service, request } => {
                frontend.on_call(ticket, app, connection, &service, request);
            }
            FrontendInput::HealthCheck(id) => frontend.table.mark_active(id),
            FrontendInput::Close(id) => frontend.table.close(id, SocketEndedBy::Peer),
            FrontendInput::Writable(id) => {
                frontend.table.host.blocked = None;
                frontend.table.on_writable(id);
            }
            FrontendInput::Guest(call) => {
                // The shard has the permits of leases, so the front end leaks one in its place.
                if frontend.table.host.omitted == Some(OmittedRule::PermitsReleased) {
                    _ = frontend.table.host.admit(Some(super::guests::ADDRESS.ip()), false);
                }
                call.start(&mut frontend.table)
            }
            FrontendInput::Lease { ticket, caller, request } => {
                // As the HTTP server does.
                if frontend.table.host.is_waiting(&ticket) {
                    frontend.table.lease(&caller, request, ticket);
                }
            }
            FrontendInput::Listen(id, md5) => {
                let has_barrier = self.omitted != Some(OmittedRule::ListenersSpared);
                let committed = has_barrier.then(|| self.meta.state().settings().configs().clone());
                let target = self.target_at(node, core);
                let delivery =
                    self.frontend(node, core).listen((target, id), md5, committed.as_ref());
                self.fleet.inbox.extend(delivery);
                self.notify_listeners(node, core);
            }
        }
        self.perform_frontend_effects(node, core);
    }

    /// Asks a gRPC client to reconnect to the node with this host name.
    pub(in crate::world) fn redirect(&mut self, node: usize, id: ConnectId, host: &str) {
        if let Some(&app) = self.frontend(node, id.core).apps.get(&id) {
            let to = host.parse().expect("the index of a node");
            self.fleet.inbox.push(Delivery::Redirect(app, self.target_at(node, id.core), id, to));
        }
    }

    pub(in crate::world) fn notify_listeners(&mut self, node: usize, core: CoreId) {
        let now = self.now.monotonic;
        for listener in self.frontend(node, core).listeners.take_ready() {
            let listeners = &mut self.frontend(node, core).listeners;
            if let (ListenerId::Stream(id), Some(notification)) =
                (listener, listeners.next_notification(listener, now))
            {
                listeners.on_acknowledged(listener, notification.number);
                self.notify_listener(node, id);
            }
        }
    }

    /// Makes a gRPC client listen to the config entry again. Returns false if it is no application.
    pub(in crate::world) fn notify_listener(&mut self, node: usize, id: ConnectId) -> bool {
        let Some(&app) = self.frontend(node, id.core).apps.get(&id) else {
            return false;
        };
        self.fleet.inbox.push(Delivery::Config(app, self.target_at(node, id.core), None));
        true
    }

    pub(in crate::world) fn perform_frontend_effects(&mut self, node: usize, core: CoreId) {
        let version =
            self.frontend(node, core).pushed_version.take().unwrap_or(DatumVersion::UNKNOWN);
        let target = self.target_at(node, core);
        while let Some(effect) = self.frontend(node, core).table.next_effect() {
            let SimFrontend { table, apps, listeners, .. } = self.frontend(node, core);
            let delivery = match effect {
                TableEffect::Respond(GUEST_TICKET, result) => {
                    self.on_guest_response(&result);
                    None
                }
                TableEffect::Respond(ticket @ FIRST_QUERIER_TICKET.., result) => {
                    Some(Delivery::Queried(ticket, result))
                }
                TableEffect::Respond(ticket @ FIRST_RENEWER_TICKET.., result) => {
                    let is_cut_off = table.refuse_if_cut_off().is_err();
                    self.on_renewer_response(ticket, &result, is_cut_off);
                    None
                }
                TableEffect::Respond(ticket, result) => {
                    let (moving, cut_off) = (table.refuse_if_moving(), table.refuse_if_cut_off());
                    let call = self.fleet.calls.get(&ticket);
                    let is_nacos = call.is_some_and(|it| SDKS[it.app] == Sdk::Java1);
                    let is_heartbeat = call.is_some_and(|it| it.kind == CallKind::Heartbeat);
                    let is_renewal = matches!(
                        result,
                        Ok(Reply::Lease(
                            LeaseReply::Renewed { .. } | LeaseReply::FullHeartbeatDue { .. }
                        ))
                    );
                    // As the HTTP handlers do.
                    let is_repeated = if is_nacos { is_heartbeat } else { is_renewal };
                    let result = if is_repeated { moving.and(result) } else { result };
                    let result = if is_renewal { cut_off.and(result) } else { result };
                    self.mix_up_calls(ticket);
                    Some(Delivery::Response(ticket, result, version))
                }
                TableEffect::Push(id, list) => {
                    table.acknowledge(id, list.number);
                    let app = apps.get(&id).copied();
                    assert!(app.is_some() || !table.is_open(id), "a querier gets a push");
                    app.map(|app| Delivery::Push(app, target, id, InstanceList::of_push(&list)))
                }
                TableEffect::Close(id, ended_by) => {
                    table.on_closed(id, ended_by);
                    None
                }
                TableEffect::Ended(id) => {
                    listeners.close(ListenerId::Stream(id));
                    apps.remove(&id).map(|app| Delivery::Closed(app, target, id))
                }
                TableEffect::Probe(_) => None,
            };
            self.fleet.inbox.extend(delivery);
        }
    }

    /// With that rule omitted, a list goes to the connection's latest subscribe call, whatever its service.
    fn mix_up_calls(&mut self, ticket: u64) {
        if self.omitted != Some(OmittedRule::CallsKeyedByService) {
            return;
        }
        let calls = &mut self.fleet.calls;
        let own = calls[&ticket];
        let mut alike = calls
            .values_mut()
            .filter(|it| (it.app, it.connection, it.kind) == (own.app, own.connection, own.kind));
        if let Some(latest) = alike.next_back().filter(|it| it.kind == CallKind::Subscribe) {
            let latest = std::mem::replace(latest, own);
            calls.insert(ticket, latest);
        }
    }
}
