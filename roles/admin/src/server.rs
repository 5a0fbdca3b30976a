//! The admin HTTP server: it admits a request, calls its handler and records the outcome.

pub(super) mod routes;
mod sign_in;

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::{fmt, io};

use hyper::Method;
use rollcall_base::admin_client::port_hint::PortHint;
use rollcall_base::http::access::{AccessPolicy, bearer};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_core::gateway::{Protocol, Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_io::http::{
    Admitted, HandoffChannel, HttpLimits, HttpListener, HttpRefusal, HttpRequest, HttpResponse,
    HttpServer, HttpService, Preparation, RequestHead, Urgency,
};

use super::api::session_nodes::{self, Reach};
use super::api::{self, ApiCall};
use super::auth::access::{self, AdminGrant};
use super::auth::audit::AuditLog;
use super::auth::tickets::Tickets;
use super::console::{self, RecentHistory};
use super::endpoint::{
    AdminChange, ConfigAction, DataEndpoint, DiscoveryEndpoint, Endpoint, MetaEndpoint,
    SessionEndpoint,
};
use super::metrics::{self, ResponseCounts};
use super::node::{AdminNode, NodePhase};
use super::{Role, auth, gather, history};
use routes::RouteMatch;

/// The state shared by all admin ports of a node.
pub struct AdminServer {
    node: Rc<dyn AdminNode>,
    pub(super) access: AccessPolicy,
    audit: AuditLog,
    tickets: Tickets,
    history: Rc<RefCell<RecentHistory>>,
    warnings: Rc<api::discovery::DiscoveryWarnings>,
    responses: RefCell<ResponseCounts>,
    session_port: Cell<u16>,
    /// Whether `/readyz/replicated` has succeeded.
    has_replicas: Cell<bool>,
}

impl AdminServer {
    /// Creates the server for `node` with the given access policy.
    pub fn new(node: Rc<dyn AdminNode>, access: AccessPolicy) -> Rc<Self> {
        Rc::new(Self {
            node,
            tickets: Tickets::new(&access),
            access,
            audit: AuditLog::default(),
            history: Rc::default(),
            warnings: Rc::default(),
            responses: RefCell::default(),
            session_port: Cell::default(),
            has_replicas: Cell::default(),
        })
    }

    /// Starts serving the port of `role`. Connections that request a path matching `is_client_path`
    /// are handed over through `to_clients`. The caller stops the returned server.
    pub fn serve(
        self: &Rc<Self>,
        role: Role,
        listeners: Vec<HttpListener>,
        to_clients: Option<HandoffChannel>,
        is_client_path: fn(&str) -> bool,
    ) -> io::Result<HttpServer> {
        if let (Role::Session, Some(listener)) = (role, listeners.first()) {
            self.session_port.set(listener.local_addr().port());
        }
        let port = AdminPort {
            admin: Rc::clone(self),
            role,
            to_clients: to_clients.clone(),
            is_client_path,
        };
        let limits =
            HttpLimits::default().with_connections(rollcall_base::host::http_connections());
        let server = HttpServer::start(listeners, limits, port.clone())?;
        if let Some(to_clients) = to_clients {
            // A connection that was handed over comes back if it then requests an admin path.
            server.accept_handoffs(to_clients, port);
        }
        Ok(server)
    }

    /// The task that records the node's history for the console. It never finishes.
    pub fn record_history(&self) -> impl Future<Output = ()> + use<> {
        console::record_history(Rc::clone(&self.history), Rc::clone(&self.node))
    }

    fn admit(
        &self,
        role: Role,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<AdmittedRoute>, ApiError> {
        let found = routes::find(role, &head.method, head.uri.path())?;
        let route = found.route;
        let urgency = route.urgency;
        let signed_in = self.signed_in(head);
        let with_secret = signed_in.as_ref().unwrap_or(head);
        let grant = access::check(&self.access, route, with_secret, peer, &self.node.meta())?;
        reply::check_accept(&head.headers, route.produces)?;
        let admitted_route = AdmittedRoute { found, grant };
        Ok(Admitted::Here { context: admitted_route, urgency })
    }

    /// Hands a client API request over to a data core, if the client is allowed.
    fn hand_over(
        &self,
        to_clients: Option<&HandoffChannel>,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<AdmittedRoute>, ApiError> {
        self.access.check_client(head, peer, &self.node.meta())?;
        let to_clients = to_clients.filter(|_| self.node.facts().phase == NodePhase::Serving);
        let to_clients = to_clients.ok_or_else(|| ApiError::Unavailable {
            why: "this node is not serving clients; use another session node".into(),
        })?;
        Ok(Admitted::Handoff(to_clients.clone()))
    }

    /// Serves an admitted request. A failure becomes a JSON error or, in the console, an error
    /// page.
    async fn serve_admitted(
        &self,
        role: Role,
        admitted_route: AdmittedRoute,
        request: HttpRequest,
    ) -> HttpResponse {
        let AdmittedRoute { found, mut grant } = admitted_route;
        let RouteMatch { route, capture } = found;
        let query = request.head.uri.query();
        let (params, malformed) = match Params::for_request(query, route.urgency == Urgency::Vital)
        {
            Ok(params) => (params, None),
            // The audit log still records what was asked.
            Err(error) => (Params::from_query(query), Some(error)),
        };
        let caller = route.is_change().then(|| format!("{grant} from {}", request.peer.ip()));
        let call = ApiCall {
            capture,
            admin_role: grant.admin_role,
            caller: caller.unwrap_or_default(),
            credential: grant.credential_name().into(),
            configs: std::mem::take(&mut grant.configs),
            params,
            warnings: Rc::clone(&self.warnings),
            request,
        };
        let audited = route
            .is_change()
            .then(|| auth::audit::AuditEntry::new(role, route, grant, &call.request, &call.params));
        let outcome = if let Some(error) = malformed {
            Err(error)
        } else if route.endpoint.needs_cores() && self.node.facts().phase == NodePhase::Starting {
            Err(ApiError::Unavailable {
                why: "this node is starting and waiting for its cluster; see /api/cluster".into(),
            })
        } else {
            let dispatched = self.dispatch(role, route.endpoint, &call);
            history::attributed(&*self.node, route, &call.caller, dispatched).await
        };
        if let Some(entry) = audited {
            entry.finish(&outcome, self.node.wall_ms());
        } else if let Err(error @ ApiError::Forbidden { .. }) = &outcome {
            let HttpRequest { head, peer, .. } = &call.request;
            self.audit.log_rejection(role, head, *peer, error);
        }
        if let Err(error) = &outcome {
            self.refuse(Protocol::Admin, call.request.peer, error);
        }
        match (console::is_console_path(route.path), route.is_change()) {
            (true, true) => console::result_page(outcome, &call.params),
            (true, false) => outcome.unwrap_or_else(|error| console::error_page(&error)),
            (false, _) => outcome.unwrap_or_else(ApiError::into_response),
        }
    }

    /// Counts and logs a request that was not admitted.
    fn on_rejected(&self, role: Role, head: &RequestHead, peer: SocketAddr, error: &ApiError) {
        let is_for_clients = head.uri.path().starts_with("/v1/");
        let protocol = if is_for_clients { Protocol::V1 } else { Protocol::Admin };
        self.audit.log_rejection(role, head, peer, error);
        self.refuse(protocol, peer, error);
    }

    fn refuse(&self, protocol: Protocol, peer: SocketAddr, error: &ApiError) {
        let node_guard = &self.access.node_guard;
        match RefusalKind::from_http_status(error.status().as_u16()) {
            // The audit log has these.
            RefusalKind::Denied => node_guard.count(protocol, RefusalKind::Denied),
            kind => node_guard.refuse(protocol, peer, &Refusal::new(kind, error.to_string())),
        }
    }

    fn with_port_hint(&self, mut response: HttpResponse) -> HttpResponse {
        PortHint::add(&mut response, self.session_port.get());
        response
    }

    fn count(&self, role: Role, response: &HttpResponse) {
        let key = (role, response.status().as_u16());
        *self.responses.borrow_mut().entry(key).or_default() += 1;
    }

    /// Calls the endpoint's handler.
    async fn dispatch(
        &self,
        role: Role,
        endpoint: Endpoint,
        call: &ApiCall,
    ) -> Result<HttpResponse, ApiError> {
        let node = &self.node;
        match endpoint {
            Endpoint::Health(role) => Ok(api::health::check(role, &node.facts())),
            Endpoint::Alive => Ok(self.with_port_hint(api::health::alive())),
            Endpoint::Ready(role) => Ok(api::health::ready(role, &node.facts())),
            Endpoint::Replicated => {
                Ok(api::health::replicated(role, &**node, &self.has_replicas).await)
            }
            Endpoint::Version => Ok(api::health::version()),
            Endpoint::Metrics => self.metrics().await,
            Endpoint::Links => Ok(api::links::list(&node.facts())),
            Endpoint::Cluster => Ok(api::cluster::show(&**node).await),
            Endpoint::Slot => api::cluster::slot(&**node, call),
            Endpoint::Load => api::load::show(&**node, call).await,
            Endpoint::Busiest => Ok(api::busiest::show(&**node, call).await),
            Endpoint::Search(listing) => api::search::list(node, call, listing).await,
            Endpoint::Backup => api::backup::show(&**node, call).await,
            Endpoint::Config(what) => api::config_store::read(&**node, call, what).await,
            Endpoint::ConfigReview => {
                console::config_store::review(&self.page_context(call), call).await
            }
            Endpoint::Centers => Ok(api::centers::list(&**node)),
            Endpoint::TimeScale => Ok(api::time_scale::show(&**node)),
            Endpoint::Keys => Ok(api::keys::list(&**node)),
            Endpoint::NacosTokens => Ok(api::keys::nacos::show_tokens(&**node)),
            Endpoint::Instances => api::instances::list(&**node, call).await,
            Endpoint::History => history::list(&**node, &call.params).await,
            Endpoint::Subscribers => history::subscribers::list(&**node, &call.params).await,
            Endpoint::Overrides => api::instances::list_overrides(&**node, call),
            Endpoint::Root => Ok(console::redirect(console::ROOT)),
            Endpoint::Console(page) => console::render(&self.page_context(call), page).await,
            Endpoint::SignIn => self.sign_in(role, call).await,
            Endpoint::SignOut => sign_in::sign_out(call),
            Endpoint::Change(change) => self.dispatch_change(change, call).await,
            Endpoint::ClientsOffQuery => Ok(api::clients::query(&**node)),
            Endpoint::ClientsOffByZone => Ok(session_nodes::disabled_by_node(&**node, call).await),
            Endpoint::Discovery(endpoint) => self.dispatch_discovery(endpoint, call).await,
            Endpoint::Session(endpoint) => self.dispatch_session(endpoint, call).await,
            Endpoint::Data(endpoint) => self.dispatch_data(endpoint, call).await,
            Endpoint::Meta(endpoint) => self.dispatch_meta(endpoint, call).await,
        }
    }

    async fn dispatch_discovery(
        &self,
        endpoint: DiscoveryEndpoint,
        call: &ApiCall,
    ) -> Result<HttpResponse, ApiError> {
        let node = &self.node;
        match endpoint {
            DiscoveryEndpoint::Servers => api::discovery::servers(&**node, call),
            DiscoveryEndpoint::ServersJson => api::discovery::servers_json(&**node, call),
            DiscoveryEndpoint::ServersWithWeight => {
                api::discovery::servers_with_weight(&**node, call).await
            }
            DiscoveryEndpoint::ServersOfDataCenter => {
                api::discovery::servers_of_data_center(&**node, call)
            }
            DiscoveryEndpoint::ServersAlive => Ok(api::discovery::alive(call)),
            DiscoveryEndpoint::ConnectionNumber => api::discovery::connection_number(&**node).await,
        }
    }

    async fn dispatch_session(
        &self,
        endpoint: SessionEndpoint,
        call: &ApiCall,
    ) -> Result<HttpResponse, ApiError> {
        let node = &self.node;
        match endpoint {
            SessionEndpoint::RegistrationsById => api::session::by_data_info_id(node, call).await,
            SessionEndpoint::RegistrationsByConnection => {
                api::session::by_connection(node, call).await
            }
            SessionEndpoint::Count => api::session::count(&**node, call).await,
            SessionEndpoint::PushSwitch => Ok(api::session::push_switch(&**node)),
            SessionEndpoint::Ids => api::session::data_info_ids(node).await,
            SessionEndpoint::IdsChecksum => api::session::data_info_ids_checksum(&**node).await,
            SessionEndpoint::IdsByCount => api::session::data_info_ids_by_count(node, call).await,
            SessionEndpoint::Publishers => {
                api::session::publishers_of(node, call, Reach::Cluster).await
            }
            SessionEndpoint::ZonePublishers => {
                api::session::publishers_of(node, call, Reach::Zone).await
            }
            SessionEndpoint::ClientServices => {
                session_nodes::services_of_clients(&**node, call).await
            }
            SessionEndpoint::CheckVersion => session_nodes::check_version(&**node, call).await,
            SessionEndpoint::ServerList => api::nodes::server_list(&**node, call),
            SessionEndpoint::Nacos(view) => api::nacos::show(node, call, view).await,
            SessionEndpoint::Connections => api::session::connections(node).await,
            SessionEndpoint::ConnectionDetails => {
                api::session::connection_details(node, call).await
            }
        }
    }

    async fn dispatch_data(
        &self,
        endpoint: DataEndpoint,
        call: &ApiCall,
    ) -> Result<HttpResponse, ApiError> {
        let node = &self.node;
        match endpoint {
            DataEndpoint::Datum => api::data::datum(node, call).await,
            DataEndpoint::StoredByConnection => api::data::by_connection(node, call).await,
            DataEndpoint::DatumCount => api::data::count(&**node, call).await,
            DataEndpoint::DatumSizes => api::data::sizes(&**node).await,
            DataEndpoint::DatumSummary => api::data::summary(node).await,
            DataEndpoint::DatumIds => api::data::data_info_ids(node).await,
            DataEndpoint::ServerList => api::nodes::server_list_by_center(&**node, call).await,
        }
    }

    async fn dispatch_meta(
        &self,
        endpoint: MetaEndpoint,
        call: &ApiCall,
    ) -> Result<HttpResponse, ApiError> {
        let node = &self.node;
        match endpoint {
            MetaEndpoint::Nodes => api::nodes::query(&**node, call).await,
            MetaEndpoint::Peers => Ok(api::voters::peers(&**node, call).await),
            MetaEndpoint::PushSwitch => Ok(api::switches::push_switch(&**node)),
            MetaEndpoint::RenewSwitches => Ok(api::switches::renew_switches(&**node)),
            MetaEndpoint::DecisionMode => api::meta::decision_mode(call),
            MetaEndpoint::Provided => api::meta::provided(&**node, call),
            MetaEndpoint::DataCenter => Ok(api::meta::data_center(&**node)),
            MetaEndpoint::ShutdownQuery => Ok(api::meta::shutdown_query(&**node)),
        }
    }

    /// Calls the handler of a change.
    async fn dispatch_change(
        &self,
        change: AdminChange,
        call: &ApiCall,
    ) -> Result<HttpResponse, ApiError> {
        let node = &*self.node;
        match change {
            AdminChange::Connections(action) => api::clients::connections(node, call, action).await,
            AdminChange::LocalClients(action) => {
                api::clients::on_this_node(node, call, action).await
            }
            AdminChange::Clients(action) => api::clients::persistent(node, call, action).await,
            AdminChange::ClientsVersioned(action) => {
                api::clients::versioned(node, call, action).await
            }
            AdminChange::ZoneClients(action) => {
                api::clients::in_this_zone(node, call, action).await
            }
            AdminChange::GrayOpen => api::switches::gray_open(node, call).await,
            AdminChange::SetSwitches(switches, on) => api::switches::set(node, switches, on).await,
            AdminChange::Node(state) => api::cluster::set_state(node, call, state).await,
            AdminChange::ForgetNode => api::cluster::forget(node, call).await,
            AdminChange::RunMeta(runs_meta) => api::voters::change(node, call, runs_meta).await,
            AdminChange::Recover => Ok(api::voters::recover(node).await),
            AdminChange::SetPeers => api::voters::change_peers(&self.node, call).await,
            AdminChange::ResetPeers => api::voters::reset_peers(node, call).await,
            AdminChange::RemovePeers => api::voters::remove_peers(&self.node, call).await,
            AdminChange::ReplicaCount => api::cluster::set_replica_count(node, call).await,
            AdminChange::TimeScale => api::time_scale::set(node, call).await,
            AdminChange::Key(action) => api::keys::change(node, call, &self.access, action).await,
            AdminChange::AddCenter => api::centers::add(node, call).await,
            AdminChange::RemoveCenter => api::centers::remove(node, call).await,
            AdminChange::Restore => api::backup::restore(node, call, &self.access).await,
            AdminChange::Blacklist => api::meta::blacklist(node, call).await,
            AdminChange::Put => api::meta::put(node, call, &self.access).await,
            AdminChange::Remove => api::meta::remove(node, call, &self.access).await,
            AdminChange::Shutdown => api::meta::shutdown(node, call).await,
            AdminChange::Override(action) => api::instances::change(&self.node, call, action).await,
            AdminChange::Config(action) => self.dispatch_config(action, call).await,
            AdminChange::MoveClients(which) => api::nacos::move_clients(node, call, which).await,
        }
    }

    async fn dispatch_config(
        &self,
        action: ConfigAction,
        call: &ApiCall,
    ) -> Result<HttpResponse, ApiError> {
        let node = &*self.node;
        match action {
            ConfigAction::Set => api::config_store::set(node, call).await,
            ConfigAction::Delete => api::config_store::delete(node, call).await,
            ConfigAction::Import => api::config_store::import(node, call).await,
            ConfigAction::SetFromForm => {
                console::config_store::save(&self.page_context(call), call).await
            }
            ConfigAction::DeleteFromForm => console::config_store::delete(node, call).await,
            ConfigAction::Rollback => api::config_store::history::roll_back(node, call).await,
            ConfigAction::RollbackFromForm => console::config_store::roll_back(node, call).await,
        }
    }

    async fn metrics(&self) -> Result<HttpResponse, ApiError> {
        let facts = self.node.facts();
        let stats = match facts.phase {
            // The cores have no counters yet.
            NodePhase::Starting => Some(Vec::new()),
            // The scrape must report a stalled core, so it succeeds without the cores' counters.
            NodePhase::Serving | NodePhase::Draining => gather::stats(&*self.node).await.ok(),
        };
        let stopped = self.node.meta().is_push_stopped();
        let text = metrics::exposition(
            stats.as_deref(),
            &facts,
            self.node.cluster().as_ref(),
            stopped,
            &self.responses.borrow(),
            &self.access.node_guard,
        );
        Ok(reply::typed(metrics::CONTENT_TYPE, text))
    }
}

impl fmt::Debug for AdminServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").field("access", &self.access).finish_non_exhaustive()
    }
}

/// The HTTP service of one role's port.
#[derive(Clone)]
pub(super) struct AdminPort {
    pub(super) admin: Rc<AdminServer>,
    pub(super) role: Role,
    pub(super) to_clients: Option<HandoffChannel>,
    /// Whether a path belongs to the `/v1` client API, which a data core serves.
    pub(super) is_client_path: fn(&str) -> bool,
}

/// The route and permissions determined from a request's head.
pub(super) struct AdmittedRoute {
    found: RouteMatch,
    grant: AdminGrant,
}

impl HttpService for AdminPort {
    type Context = AdmittedRoute;

    fn prepare(&self, head: &RequestHead, peer: SocketAddr) -> Option<Preparation> {
        let (admin, given) = (&self.admin, bearer(&head.headers)?);
        access::prepare(&admin.access, given, peer, &admin.node.meta())
    }

    fn admit(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<AdmittedRoute>, Box<HttpResponse>> {
        let Self { admin, role, to_clients, is_client_path } = self;
        let admitted = if *role == Role::Session && is_client_path(head.uri.path()) {
            admin.hand_over(to_clients.as_ref(), head, peer)
        } else {
            admin.admit(*role, head, peer)
        };
        admitted.map_err(|error| {
            admin.on_rejected(*role, head, peer, &error);
            let response = if head.method == Method::OPTIONS {
                error.into_options()
            } else if console::is_console_path(head.uri.path()) {
                console::rejection(&error, head)
            } else if matches!(error, ApiError::NotFound { .. } | ApiError::MethodNotAllowed { .. })
            {
                admin.with_port_hint(error.into_response())
            } else {
                error.into_response()
            };
            admin.count(*role, &response);
            Box::new(response)
        })
    }

    fn body_bytes_max(&self, head: &RequestHead) -> Option<usize> {
        let is_post = head.method == Method::POST;
        let found = is_post.then(|| routes::find(self.role, &head.method, head.uri.path()));
        let route = found?.ok()?.route;
        let carries_configs =
            route.carries_configs() || route.endpoint == Endpoint::Change(AdminChange::Restore);
        carries_configs.then_some(limits::CONFIG_REQUEST_BYTES_MAX)
    }

    fn on_refused(&self, peer: SocketAddr, refusal: &HttpRefusal) {
        let kind = RefusalKind::from_http_status(refusal.status.as_u16());
        let node_guard = &self.admin.access.node_guard;
        node_guard.refuse(Protocol::Admin, peer, &Refusal::new(kind, refusal.message.clone()));
    }

    async fn answer(&self, admitted_route: AdmittedRoute, request: HttpRequest) -> HttpResponse {
        let response = self.admin.serve_admitted(self.role, admitted_route, request).await;
        self.admin.count(self.role, &response);
        response
    }
}
