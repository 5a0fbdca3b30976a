//! The Nacos front end of one core: maps the gRPC and HTTP APIs onto the [`SharedParts`].
//!
//! `Nacos` owns the gRPC connections, and routes each request to the handler of its API: `naming`,
//! `config_store`, `ai` or `tools`.
//!
//! ```text
//! gRPC call ──► gateway ──► Session ──► Answer ──► gRPC response
//!                              └──────► Push ────► a waiting call, and the client stream
//! ```
//!
//! Clients that use HTTP hold no connection, and any core may get any of their requests. Their
//! instances are leases or persistent instances.

mod admission;
mod ai;
mod config_store;
mod grpc_calls;
mod http;
mod naming;
mod operation;
mod route_table;
mod router;
mod setup;
mod tools;
mod versions;

use std::borrow::Cow;
use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_base::messages::PollMessage;
use rollcall_cluster::admission::AdmissionCounts;
use rollcall_cluster::stats::Stats;
use rollcall_core::access::Protocol;
use rollcall_core::query::ClientInfo;
use rollcall_core::worker::ClusterTopology;
use rollcall_io::grpc::{self, GrpcSendQueue, GrpcServer};
use rollcall_io::http::Http2Connection;
use rollcall_io::net::{NetOptions, SocketBacklog, TransportKind};
use rollcall_io::tls::PeerCertificate;
use rollcall_meta_core::config_store::GrayClient;
use rollcall_meta_core::{MetaState, time_scale};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::nacos::config_store::response::notification_number;
use rollcall_protocol::nacos::push_order::PushKind;
use rollcall_protocol::nacos::ref_time::TimeScale;
use rollcall_protocol::nacos::request::{NacosRequestError, NacosStreamMessage};
use rollcall_protocol::nacos::response;
use rollcall_protocol::nacos::sdk::Sdk;
use rollcall_protocol::refusal::Refusal;

use crate::gateway::{Gateway, GrpcClient};
use crate::shared::SharedParts;
use config_store::ConfigStoreHandler;
use naming::NamingHandler;
use tools::ToolHandler;

pub(crate) use http::error_response;
pub(crate) use operation::NacosOperation;
pub(crate) use router::{allowed_methods, body_bytes_max};

/// The Nacos clients of one core.
pub struct Nacos {
    gateway: Rc<Gateway>,
    shared: SharedParts,
    /// The client addresses whose requests are logged.
    traced_clients: Arc<[IpAddr]>,
    /// `[nacos] check_names`.
    configured_check: Option<bool>,
    /// `[nacos] compress_pushes`.
    compresses_pushes: bool,
    server: RefCell<Option<GrpcServer<Self>>>,
    naming: NamingHandler,
    config_store: ConfigStoreHandler,
    tools: ToolHandler,
    overload_responses: admission::OverloadResponses,
}

impl Nacos {
    pub(crate) fn new(
        shared: SharedParts,
        traced_clients: Arc<[IpAddr]>,
        configured_check: Option<bool>,
        compresses_pushes: bool,
    ) -> Self {
        Self {
            naming: NamingHandler::new(shared.clone()),
            config_store: ConfigStoreHandler::new(&shared),
            tools: ToolHandler::new(shared.clone()),
            gateway: Rc::clone(&shared.gateway),
            shared,
            traced_clients,
            configured_check,
            compresses_pushes,
            server: RefCell::default(),
            overload_responses: admission::OverloadResponses::default(),
        }
    }

    /// Reads the stored settings that requests depend on, at startup and after each change.
    pub fn on_settings(&self, meta: &MetaState) {
        // The clients of an upgraded registry may use names that earlier releases accepted.
        let is_new = time_scale::current(meta) == TimeScale::Milliseconds;
        let checks_names = self.configured_check.unwrap_or(is_new);
        self.config_store.set_checks_names(checks_names);
        self.naming.set_checks_names(checks_names);
        self.naming.load_switches(meta);
    }

    /// Starts the gRPC server.
    pub(crate) fn serve_grpc(
        self: &Rc<Self>,
        listeners: Vec<TcpListener>,
        transport: TransportKind,
        settings: NetOptions,
    ) -> std::io::Result<()> {
        let SharedParts { gateway, admission, .. } = &self.shared;
        let server = GrpcServer::new(
            gateway.core,
            listeners,
            transport,
            settings,
            &gateway.wake_handle,
            Arc::clone(admission),
            Rc::clone(self),
        )?;
        self.server.replace(Some(server));
        Ok(())
    }

    /// Serves gRPC on a connection that arrived on the HTTP port.
    pub(crate) fn take_over(&self, connection: Http2Connection) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.take_over(connection);
        }
    }

    /// Reads from the gRPC connections. Returns false if there was no input.
    pub fn poll_grpc(&self, now: Now, unserved_newcomers: u64) -> bool {
        let mut server = self.server.borrow_mut();
        server.as_mut().is_some_and(|server| {
            server.handshakes_mut().set_unserved_newcomers(unserved_newcomers);
            server.poll(now)
        })
    }

    /// How far this core is behind with the gRPC connections.
    pub fn backlog(&self) -> SocketBacklog {
        let server = self.server.borrow();
        server.as_ref().map(GrpcServer::backlog).unwrap_or_default()
    }

    /// The new connections of the gRPC port that could not start at once.
    pub fn handshake_counts(&self) -> AdmissionCounts {
        let server = self.server.borrow();
        server.as_ref().map(|it| it.handshakes().counts()).unwrap_or_default()
    }

    /// How long the input of the gRPC connections waits to be read.
    pub(crate) fn input_lag(&self, now: Instant) -> Duration {
        self.server.borrow().as_ref().map_or(Duration::ZERO, |it| it.input_lag(now))
    }

    /// Writes the pending output of the gRPC connections.
    pub fn flush(&self) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.flush();
        }
    }

    /// Adds the traffic of the gRPC connections to `stats`.
    pub fn add_traffic_stats(&self, stats: &mut Stats) {
        if let Some(server) = &*self.server.borrow() {
            server.report_traffic(stats);
        }
    }

    /// The bytes of a gRPC connection.
    pub fn traffic_of(&self, id: ConnectId) -> Option<ClientTraffic> {
        let client = self.gateway.grpc_client(id)?;
        self.server.borrow_mut().as_mut()?.traffic_of(&client.outbox)
    }

    /// Sets the peer nodes, for the server list.
    pub fn set_peers(&self, peers: Arc<ClusterTopology>) {
        self.tools.set_peers(peers);
    }

    /// Handles a poll that another core forwarded, or the response to one of this core.
    pub fn on_poll_message(&self, message: PollMessage) {
        self.naming.on_poll_message(message);
    }

    /// Returns whether the gRPC server lets the core sleep. If it does, any further input wakes the
    /// core.
    pub(crate) fn prepare_sleep(&self, now: Now, deadline: Option<Instant>) -> bool {
        let mut server = self.server.borrow_mut();
        server.as_mut().is_none_or(|server| server.prepare_sleep(now, deadline))
    }

    /// Closes the gRPC listeners.
    pub(crate) fn stop_accepting(&self) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.stop_accepting();
        }
    }

    /// Checks gRPC timeouts, forgets ended pollers, and clears caches.
    pub(crate) fn sweep(self: &Rc<Self>, now: Instant) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.expire_calls(now);
        }
        self.naming.forget_ended_pollers();
        self.gateway.close_stalled();
        // A saturated core has no time to encode the same entries again. The cache has its own size limit.
        if !self.shared.requests.borrow().has_waiting() {
            self.config_store.clear_query_cache();
        }
        self.gateway.datagrams.take();
    }

    /// Restarts the gRPC server's timers after a stall of this core.
    pub(crate) fn on_stall(&self, now: Now) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.on_stall(now);
        }
    }

    #[inline]
    fn on_acknowledged(&self, id: ConnectId, kind: PushKind, number: u64, is_accepted: bool) {
        match (kind, u32::try_from(number)) {
            (PushKind::List, Ok(number)) => {
                self.gateway.update_untimed(|table| table.on_acknowledged(id, number, is_accepted))
            }
            (PushKind::Config, _) if is_accepted => {
                self.shared.configs.on_config_acknowledged(id, number)
            }
            _ => {}
        }
    }
}

impl grpc::GrpcService for Nacos {
    type Connection = GrpcClient;

    fn compresses_pushes(&self) -> bool {
        self.compresses_pushes
    }

    fn opened(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        line: Rc<GrpcSendQueue>,
    ) -> Rc<GrpcClient> {
        self.gateway.open_grpc(peer, local, line)
    }

    fn on_forwarded(&self, connection: &GrpcClient) {
        connection.is_forwarded.set(true);
    }

    fn on_certificate(&self, connection: &GrpcClient, certificate: &PeerCertificate) {
        self.shared.logins.on_certificate(connection, certificate);
    }

    fn on_request(self: &Rc<Self>, connection: &Rc<GrpcClient>, call: u32, message: Cow<'_, [u8]>) {
        self.admit_call(connection, call, message);
    }

    fn on_stream_message(&self, connection: &GrpcClient, message: &[u8]) {
        self.gateway.update(|table| table.mark_active(connection.id()));
        let decoded = NacosStreamMessage::decode(message);
        match decoded {
            Ok(NacosStreamMessage::Setup {
                app,
                client_version,
                labels,
                client_ip,
                gray_tag,
                wants_abilities,
            }) => {
                let is_first = connection.app_permit.borrow().is_none();
                if !self.admit(connection, &app) {
                    return;
                }
                if is_first {
                    self.gateway.set_sdk(connection.id(), Sdk::parse(&client_version));
                }
                let mut names = self.gateway.names.borrow_mut();
                let labels = labels.iter();
                let labels = labels.map(|(name, value)| (names.intern(name), names.intern(value)));
                let client_info = ClientInfo {
                    labels: labels.collect(),
                    client_version: Some(names.intern(&client_version)),
                    connection: Some(self.gateway.table().name_of(connection.id()).into()),
                };
                connection.client_info.replace(client_info);
                self.shared.configs.set_gray_client(
                    connection,
                    GrayClient::new(connection.peer.ip(), &client_ip, &gray_tag),
                );
                self.gateway.update_untimed(|table| table.set_app(connection.id(), &app));
                if wants_abilities {
                    connection.outbox.send(response::abilities(), None);
                }
            }
            Ok(NacosStreamMessage::Response { request_id, is_accepted }) => {
                let (kind, number) = match notification_number(&request_id) {
                    None => (PushKind::List, request_id.parse().ok()),
                    number => (PushKind::Config, number),
                };
                if let Some(number) = number {
                    connection.push_order.borrow_mut().on_response_with_id(kind);
                    self.on_acknowledged(connection.id(), kind, number, is_accepted);
                }
            }
            Ok(NacosStreamMessage::ResponseWithoutId { kind, is_accepted }) => {
                let number = connection.push_order.borrow_mut().on_response_without_id(kind);
                if let Some(number) = number {
                    self.on_acknowledged(connection.id(), kind, number, is_accepted);
                }
            }
            Err(error) => {
                // A client whose setup is invalid must not escape the limit of its application.
                if matches!(error, NacosRequestError::InvalidField(_)) {
                    return self.reset(connection, &error.into());
                }
                let connection = connection.id();
                tracing::debug!(target: "rollcall::nacos", %connection, %error, "ignoring an unrecognized message on a Nacos client stream");
            }
        }
    }

    fn on_refused(&self, connection: &GrpcClient, refusal: &Refusal) {
        self.shared.auth.refuse(Protocol::NacosGrpc, connection.peer, refusal);
    }

    fn sent(&self, connection: &GrpcClient, number: u32) {
        self.gateway.update_untimed(|table| table.on_sent(connection.id(), number));
    }

    fn on_writable(&self, connection: &GrpcClient) {
        self.shared.configs.resume_config_notifications(connection);
        self.shared.watchers.on_writable(connection.id());
        self.gateway.update_untimed(|table| table.on_writable(connection.id()));
    }

    fn closed(self: &Rc<Self>, connection: &GrpcClient, ended_by: SocketEndedBy) {
        self.end_held_calls(connection);
        self.shared.configs.close_config_listener(connection.id());
        self.shared.watchers.update(|table| table.close(connection.id()));
        self.gateway.update(|table| table.on_closed(connection.id(), ended_by));
    }
}
