//! The gateway of a simulated core: the production table and config listeners, driven as the
//! worker drives them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rollcall_core::auth::Permission;
use rollcall_core::cluster::link::PeerSilence;
use rollcall_core::engine::ClientEffect;
use rollcall_core::gateway::config_store::{ConfigListeners, ListenRequest, ListenerId};
use rollcall_core::gateway::homes::{HomeCandidate, Homes};
use rollcall_core::gateway::leases::{LeaseEvent, LeaseReply, LeaseRequest};
use rollcall_core::gateway::{Caller, Guard, Protocol};
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::meta::{MetaCommand, MetaState, drained};
use rollcall_core::model::closing::{CloseReason, SocketEndedBy};
use rollcall_core::model::names::{ConnectId, CoreId, DataInfoId, NodeCore, NodeId, RegisterId};
use rollcall_core::model::version::DatumVersion;
use rollcall_core::protocol::nacos::config_store::ListenedConfig;
use rollcall_core::protocol::nacos::{Instance, InstanceFilter, Visibility};
use rollcall_core::session::{self, Session};
use rollcall_core::support::tables::Seed;
use rollcall_core::virtual_connections::{
    ClientKind, GatewayEffect, GatewayHost, GatewayTable, LeaseRoute, Reply, TableOptions,
};

use super::lists::InstanceList;
use super::settings::{config_name, config_of};
use super::{CallKind, Delivery, SDKS, Sdk, Target, persistent};
use crate::owners::NEVER;
use crate::owners::nodes::ClusterWorld;
use crate::owners::omissions::OmittedRule;
use crate::owners::workers::CoreInput;

/// The pause after which a worker reports a stall.
const STALL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(in crate::owners) enum Request {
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

pub(in crate::owners) enum GatewayInput {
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
    Lease(LeaseEvent),
    Apply(MetaCommand),
    Replace(Box<MetaState>),
    CutOff(bool),
    Behind(bool),
}

/// The sockets of a core. One client at a time may be behind with its pushes.
#[derive(Default)]
pub(super) struct Sockets {
    blocked: Option<(ConnectId, Instant)>,
}

impl GatewayHost for Sockets {
    type Call = u64;
    type Permit = ();

    fn admit(&self, _: Option<IpAddr>, _: bool) -> Result<(), String> {
        Ok(())
    }

    fn has_room_for_response(&self, _: ConnectId) -> bool {
        true
    }

    fn has_room_for_push(&self, connection: ConnectId) -> bool {
        self.blocked.is_none_or(|(it, _)| it != connection)
    }
}

pub(in crate::owners) struct SimGateway {
    pub(super) table: GatewayTable<Sockets>,
    /// When the next round of health probes is due.
    probes_at: Instant,
    pub(super) has_table: bool,
    listeners: ConfigListeners,
    /// The application of each connection that gets pushes.
    apps: BTreeMap<ConnectId, usize>,
    pollers: BTreeMap<SocketAddr, ConnectId>,
    sessions: Vec<HomeCandidate>,
    unreachable: Vec<NodeId>,
    is_draining: bool,
    /// The connections that the node is about to close, and when.
    moving: Vec<(Instant, ConnectId)>,
    wakes_at: Instant,
}

pub(super) fn address_of(app: usize, port: u16) -> SocketAddr {
    ([10, 1, 0, app as u8], port).into()
}

fn caller(app: usize) -> Caller {
    Caller::anonymous(address_of(app, 4_000), Protocol::NacosHttp)
}

impl SimGateway {
    pub(in crate::owners) fn new(now: Now, core: CoreId, seed: Seed) -> Box<Self> {
        let options = TableOptions {
            core,
            seed,
            zone: "zone".into(),
            visibility: Visibility::default(),
            guard: Guard::default(),
        };
        Box::new(Self {
            table: GatewayTable::new(now, Sockets::default(), options),
            probes_at: now.monotonic,
            has_table: false,
            listeners: ConfigListeners::default(),
            apps: BTreeMap::new(),
            pollers: BTreeMap::new(),
            sessions: Vec::new(),
            unreachable: Vec::new(),
            is_draining: false,
            moving: Vec::new(),
            wakes_at: NEVER,
        })
    }

    pub(in crate::owners) fn wakes_at(&self) -> Instant {
        self.wakes_at
    }

    pub(in crate::owners) fn has_clients(&self) -> bool {
        self.table.connection_count() > 0
    }

    /// Begins a turn. A core that runs long after its timeout has stalled.
    pub(in crate::owners) fn set_time(&mut self, now: Now) {
        self.table.set_time(now);
        if now.monotonic.since(self.wakes_at) >= STALL {
            self.table.on_stall();
        }
    }

    /// Returns whether renewals wait on this core, or for their homes.
    pub(in crate::owners) fn on_probed(
        &mut self,
        now: Now,
        links: &[PeerSilence],
        http_lag: Duration,
    ) -> bool {
        let links = links.to_vec();
        self.table.set_time(now);
        self.table.on_lease_event(LeaseEvent::Probed { links, http_lag });
        self.table.delays_renewals()
    }

    fn open(&mut self, app: usize, kind: ClientKind, port: u16) -> ConnectId {
        let peer = address_of(app, port);
        let id = match kind {
            ClientKind::Grpc => {
                let id = self.table.open_grpc(peer, peer);
                self.table.set_sdk(id, SDKS[app].reported(), peer)
            }
            kind => self.table.open(kind, peer, peer).expect("there is no limit"),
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

    fn on_call(
        &mut self,
        ticket: u64,
        app: usize,
        connection: Option<ConnectId>,
        service: &DataInfoId,
        request: Request,
    ) {
        let grant = |permission| {
            Guard::default()
                .authorize(&caller(app), permission, service)
                .expect("there are no keys")
        };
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
            Request::Lease(request) => table.lease(&caller(app), request, ticket),
            Request::Poll(port) => {
                let poller = self.poller(app, port);
                self.table.poll(poller, &subscribe(), filter, ticket);
            }
        }
    }

    /// Returns the content that the client reads if the entry is reported as changed. A barrier
    /// passes once this core has the content `committed`, and until then the client listens again.
    fn listen(
        &mut self,
        (target, id): (Target, ConnectId),
        md5: String,
        settings: &MetaState,
        committed: u64,
    ) -> Option<Delivery> {
        let (app, store, listener) =
            (*self.apps.get(&id)?, settings.configs(), ListenerId::Stream(id));
        let listened = [ListenedConfig { name: config_name(), md5 }];
        let request = ListenRequest::new(&caller(app), &listened, &Guard::default(), store)
            .expect("it is valid");
        let content = config_of(settings);
        if self.listeners.needs_barrier(Some(listener), &request) && content.0 < committed {
            return Some(Delivery::Config(app, target, None));
        }
        self.listeners.listen(listener, &request, store).expect("there is room");
        self.listeners.changes_for(&request).first()?;
        Some(Delivery::Config(app, target, Some(content)))
    }

    fn on_settings(&mut self, session: &Session) {
        self.listeners.on_replaced(session.settings().configs());
    }

    fn handle_timeouts(&mut self, now: Instant) {
        for (_, id) in self.moving.extract_if(.., |(at, _)| *at <= now) {
            self.table.close(id, SocketEndedBy::Us(CloseReason::Drain));
        }
        if let Some((id, _)) = self.table.host.blocked.take_if(|(_, until)| *until <= now) {
            self.table.on_writable(id);
        }
        if self.table.next_timeout().is_some_and(|at| at <= now) {
            self.table.handle_timeout();
        }
    }
}

impl ClusterWorld {
    fn gateway(&mut self, node: usize, core: CoreId) -> &mut SimGateway {
        let gateway = self.process_mut(node).worker(core).gateway.as_deref_mut();
        gateway.expect("the world has a fleet")
    }

    fn target_at(&self, node: usize, core: CoreId) -> Target {
        Target { node, process: self.process(node).number, core }
    }

    /// Opens a connection at a core that answers.
    pub(super) fn open_for(&mut self, app: usize, target: Target, kind: ClientKind) -> ConnectId {
        let now = self.now_at(target.node);
        let gateway = self.gateway(target.node, target.core);
        gateway.table.set_time(now);
        let id = gateway.open(app, kind, 4_000);
        self.send_to(target, GatewayInput::HealthCheck(id));
        id
    }

    /// Makes a client fall behind with its pushes for a while.
    pub(super) fn block_pushes(&mut self, target: Target, id: ConnectId) {
        let until = self.now.monotonic + self.fleet.delay(1_000);
        self.gateway(target.node, target.core).table.host.blocked.get_or_insert((id, until));
    }

    pub(in crate::owners) fn tell_gateways(
        &mut self,
        node: usize,
        input: impl Fn(&Self) -> GatewayInput,
    ) {
        let has_fleet = self.scenario.has_fleet;
        for core in self.cores_of(node).filter(|_| has_fleet) {
            self.post(node, core, CoreInput::Gateway(Box::new(input(self))));
        }
    }

    pub(in crate::owners) fn on_gateway_input(
        &mut self,
        node: usize,
        core: CoreId,
        input: GatewayInput,
    ) {
        if let GatewayInput::Lease(event) = &input {
            self.log(|| format!("n{} {core:?} leases receive {event:?}", node + 1));
        }
        let target = self.target_at(node, core);
        let worker = self.processes[node].as_mut().expect("it runs").worker(core);
        let (engine, gateway) = (&mut worker.engine, worker.gateway.as_mut().expect("it has one"));
        match input {
            GatewayInput::Call { ticket, app, connection, service, request } => {
                gateway.on_call(ticket, app, connection, &service, request)
            }
            GatewayInput::HealthCheck(id) => gateway.table.mark_active(id),
            GatewayInput::Close(id) => gateway.table.close(id, SocketEndedBy::Peer),
            GatewayInput::Listen(id, md5) => {
                let has_barrier = self.omitted != Some(OmittedRule::ListenersSpared);
                let committed = config_of(self.meta.state().settings()).0 * u64::from(has_barrier);
                self.fleet.inbox.extend(gateway.listen(
                    (target, id),
                    md5,
                    engine.session().settings(),
                    committed,
                ));
            }
            GatewayInput::Lease(event) => gateway.table.on_lease_event(event),
            GatewayInput::Apply(command) => {
                engine.apply_setting(command);
                gateway.on_settings(engine.session());
            }
            GatewayInput::Replace(state) => {
                engine.replace_settings(state);
                gateway.on_settings(engine.session());
            }
            GatewayInput::CutOff(is_cut_off) => gateway.table.set_cut_off(is_cut_off),
            GatewayInput::Behind(is_behind) => gateway.listeners.set_behind(is_behind),
        }
    }

    /// Does the gateway's part of an input that is for the whole core.
    pub(in crate::owners) fn show_to_gateway(
        &mut self,
        node: usize,
        core: CoreId,
        input: &CoreInput,
    ) {
        match input {
            _ if !self.scenario.has_fleet => {}
            CoreInput::Table { table, .. } | CoreInput::SavedTable(table) => {
                let settings = self.process(node).control.membership.state().settings();
                let stopping = Vec::from_iter(drained::stopping_nodes(settings, table));
                let sessions = table.sessions().iter().map(|it| HomeCandidate {
                    node: it.node,
                    incarnation: it.incarnation,
                    is_stopping: stopping.contains(&it.node),
                    ..HomeCandidate::default()
                });
                self.gateway(node, core).sessions = sessions.collect();
                self.gateway(node, core).has_table = true;
                self.update_homes(node, core);
            }
            CoreInput::Unreachable(nodes) => {
                self.gateway(node, core).unreachable.clone_from(nodes);
                self.update_homes(node, core);
            }
            CoreInput::Linked(peer) | CoreInput::LinkedFrom(NodeCore { node: peer, .. }) => {
                let table = &mut self.gateway(node, core).table;
                table.on_lease_event(LeaseEvent::Linked(*peer));
            }
            CoreInput::Load(signs) => {
                let table = &mut self.gateway(node, core).table;
                table.on_lease_event(LeaseEvent::ClusterLoad(*signs));
            }
            CoreInput::Session(session::Event::Draining) => {
                let gateway = self.gateway(node, core);
                gateway.is_draining = true;
                gateway.table.stop();
            }
            CoreInput::MoveClients(window) => {
                let now = self.now.monotonic;
                let SimGateway { table, is_draining, moving, .. } = self.gateway(node, core);
                if !*is_draining {
                    table.ask_to_move();
                }
                let ids = Vec::from_iter(
                    table.connection_ids().filter(|&id| *is_draining || table.can_move(id)),
                );
                let times = (1..).map(|rank| now + *window * rank / ids.len().max(1) as u32);
                *moving = times.zip(ids.iter().copied()).collect();
            }
            _ => {}
        }
    }

    fn update_homes(&mut self, node: usize, core: CoreId) {
        let cores = self.process(node).me().weight;
        let worker = self.process_mut(node).worker(core);
        let (me, gateway) = (worker.engine.me(), worker.gateway.as_mut().expect("it has one"));
        for session in &mut gateway.sessions {
            session.is_unreachable = gateway.unreachable.contains(&session.node);
        }
        let homes = Homes::new(me, cores, gateway.sessions.clone());
        gateway.table.on_lease_event(LeaseEvent::Homes(homes));
    }

    /// Handles what is due, and passes the queued events to the engine.
    pub(in crate::owners) fn feed_from_gateway(&mut self, node: usize, core: CoreId) {
        let now = self.now_at(node);
        self.gateway(node, core).handle_timeouts(now.monotonic);
        self.perform_gateway_effects(node, core, DatumVersion::UNKNOWN);
        let process = self.process_mut(node);
        let (worker, last) = (&mut process.workers[core.index()], &mut process.stamp);
        let gateway = worker.gateway.as_mut().expect("it has one");
        let is_round_due = gateway.probes_at <= now.monotonic;
        if is_round_due {
            gateway.probes_at = now.monotonic + limits::PROBE_ROUND_INTERVAL;
        }
        persistent::poll(&mut worker.engine, is_round_due);
        gateway.table.publish_stored(worker.engine.stored().home());
        gateway.table.feed(&mut worker.engine, || {
            *last = (now.wall_ms << 16).max(*last + 1);
            *last
        });
    }

    /// Takes the gateway's part of the engine's output.
    pub(in crate::owners) fn return_to_gateway(&mut self, node: usize, core: CoreId) {
        let (now, target) = (self.now.monotonic, self.target_at(node, core));
        let output = &mut self.process_mut(node).worker(core).engine.output;
        let effects =
            Vec::from_iter(output.clients.extract_if(.., |it| it.connect_id().is_gateway()));
        let endings = std::mem::take(&mut output.ended_overrides);
        for (number, result) in std::mem::take(&mut output.barriers) {
            self.gateway(node, core).table.on_barrier(number, result);
        }
        endings.iter().for_each(|it| self.check_ending(it));
        for effect in effects {
            let worker = self.process_mut(node).worker(core);
            let (session, mut version) = (worker.engine.session(), DatumVersion::UNKNOWN);
            if let ClientEffect::Push { connect_id, request_id } = effect {
                version =
                    session.push_content(connect_id, request_id).map_or(version, |it| it.version);
            }
            worker.gateway.as_mut().expect("it has one").table.on_effect(effect, session);
            self.perform_gateway_effects(node, core, version);
        }
        for (route, message) in self.gateway(node, core).table.take_lease_messages() {
            match route {
                LeaseRoute::Core(core) => self.send_to(
                    Target { core, ..target },
                    GatewayInput::Lease(LeaseEvent::Message(message)),
                ),
                LeaseRoute::Node(to) if self.send_lease(node, core, to, &message) => {}
                LeaseRoute::Node(_) => {
                    self.gateway(node, core).table.on_lease_event(LeaseEvent::Unsent(message))
                }
            }
        }
        self.perform_gateway_effects(node, core, DatumVersion::UNKNOWN);
        self.notify_listeners(target);
        self.check_history(node, core);
        let SimGateway { table, moving, wakes_at, probes_at, .. } = self.gateway(node, core);
        let timeouts = [
            table.next_timeout(),
            Some(*probes_at),
            table.host.blocked.map(|it| it.1),
            moving.first().map(|it| it.0),
            (!table.is_idle()).then_some(now),
        ];
        *wakes_at = timeouts.into_iter().flatten().min().unwrap_or(NEVER).max(now);
    }

    fn notify_listeners(&mut self, target: Target) {
        let now = self.now.monotonic;
        for listener in self.gateway(target.node, target.core).listeners.take_ready() {
            let SimGateway { listeners, apps, .. } = self.gateway(target.node, target.core);
            if let (ListenerId::Stream(id), Some(notification)) =
                (listener, listeners.next_notification(listener, now))
            {
                listeners.on_acknowledged(listener, notification.number);
                let delivery = Delivery::Config(apps[&id], target, None);
                self.fleet.inbox.push(delivery);
            }
        }
    }

    /// `version` is that of the push which has caused the effects.
    fn perform_gateway_effects(&mut self, node: usize, core: CoreId, version: DatumVersion) {
        let target = self.target_at(node, core);
        while let Some(effect) = self.gateway(node, core).table.next_effect() {
            let SimGateway { table, apps, listeners, .. } = self.gateway(node, core);
            let delivery = match effect {
                GatewayEffect::Respond(ticket, result) => {
                    let (moving, cut_off) = (table.refuse_if_moving(), table.refuse_if_cut_off());
                    let call = self.fleet.calls.get(&ticket);
                    let is_nacos = call.is_some_and(|it| SDKS[it.app] == Sdk::Java1);
                    let is_heartbeat = call.is_some_and(|it| it.kind == CallKind::Heartbeat);
                    let is_renewal = matches!(result, Ok(Reply::Lease(LeaseReply::Renewed { .. })));
                    // As the HTTP handlers do.
                    let is_repeated = if is_nacos { is_heartbeat } else { is_renewal };
                    let result = if is_repeated { moving.and(result) } else { result };
                    let result = if is_renewal { cut_off.and(result) } else { result };
                    self.mix_up_calls(ticket);
                    Some(Delivery::Response(ticket, result, version))
                }
                GatewayEffect::Push(id, list) => {
                    table.acknowledge(id, list.number);
                    Some(Delivery::Push(
                        apps[&id],
                        target,
                        id,
                        InstanceList::parse(&list.json, list.version),
                    ))
                }
                GatewayEffect::Close(id, ended_by) => {
                    table.on_closed(id, ended_by);
                    None
                }
                GatewayEffect::Ended(id) => {
                    listeners.close(ListenerId::Stream(id));
                    apps.remove(&id).map(|app| Delivery::Closed(app, target, id))
                }
                GatewayEffect::Probe(_) | GatewayEffect::StoredRefused(..) => None,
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
