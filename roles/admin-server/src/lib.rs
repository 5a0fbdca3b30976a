//! The HTTP server for operators and for server discovery. It admits a request, calls its handler in
//! `rollcall-admin` or `rollcall-console`, and records the outcome.
//!
//! As in SOFARegistry, each role has its own port and route table. The server holds the node with its whole
//! config store, and gives a handler only the views that its caller may have.
//!
//! This crate is internal to the `rollcall` binary and may change in any release.
#![forbid(unsafe_code)]

mod admission;
mod handler;
mod own_password;
mod routes;
mod sign_in;

#[cfg(test)]
#[path = "../../admin/src/fake.rs"]
mod fake;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::{fmt, io};

use hyper::Method;
use rollcall_admin::api::{self, ApiCall};
use rollcall_admin::auth::access::{self, AdminGrant};
use rollcall_admin::auth::audit::AuditLog;
use rollcall_admin::auth::route_policy::{ConfigUse, RoutePolicy};
use rollcall_admin::auth::tickets::Tickets;
use rollcall_admin::auth::user_header;
use rollcall_admin::config_store::{ConfigNode, READ_DENIED, ScopedConfigs};
use rollcall_admin::metrics::{self, ResponseCounts};
use rollcall_admin::node::{AdminNode, NodePhase};
use rollcall_admin::operations::{history, public_names};
use rollcall_admin::queries::scoped::ScopedNode;
use rollcall_admin::queries::{gather, survey};
use rollcall_admin::{Role, auth};
use rollcall_base::admin_client::port_hint::PortHint;
use rollcall_base::http::access::{AccessPolicy, bearer};
use rollcall_base::http::params::Params;
use rollcall_base::http::powershell;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_console as console;
use rollcall_console::language::Language;
use rollcall_console::{Menu, RecentHistory};
use rollcall_core::access::Protocol;
use rollcall_core::limits;
use rollcall_io::http::{
    Admitted, HandoffChannel, HttpLimits, HttpListener, HttpRefusal, HttpRequest, HttpResponse,
    HttpServer, HttpService, Preparation, RequestHead, Urgency,
};
use rollcall_meta_core::config_store::ConfigAuthor;
use rollcall_protocol::message;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use admission::Admission;
use routes::RouteMatch;

const STARTING: ApiError = ApiError::Unavailable {
    why: message!(
        "starting",
        "this node is starting and waiting for its cluster; see /api/cluster"
    ),
};

pub use routes::is_nacos_admin_path;

/// The state shared by all admin ports of a node.
pub struct AdminServer {
    node: Rc<dyn ConfigNode>,
    pub(crate) access: Rc<AccessPolicy>,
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
    pub fn new(node: Rc<dyn ConfigNode>, access: AccessPolicy) -> Rc<Self> {
        Rc::new(Self {
            node,
            tickets: Tickets::new(&access),
            access: Rc::new(access),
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
        console::record_history(Rc::clone(&self.history), self.node.clone())
    }

    fn admit(
        &self,
        role: Role,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<AdmittedRoute>, ApiError> {
        let found = routes::find(role, &head.method, head.uri.path())?;
        let route = found.route;
        let urgency = route.policy.urgency;
        let signed_in = match self.signed_in(head, peer) {
            // The error page needs the style sheet.
            Err(_) if urgency == Urgency::Vital => None,
            signed_in => signed_in?,
        };
        let stripped = sign_in::without_authorization(head, route.path, urgency);
        let with_secret =
            signed_in.as_ref().map(|it| &it.head).or(stripped.as_ref()).unwrap_or(head);
        let checked =
            access::check(&self.access, route.policy, with_secret, peer, &self.node.meta());
        let grant = match checked {
            Err(error)
                if !route.policy.carries_secrets
                    && console::denied_form::is_returned(&error, head, &self.access) =>
            {
                self.on_rejected(role, head, peer, &error);
                let context = AdmittedRoute { found, grant: Err(error), admission: None };
                return Ok(Admitted::Here { context, urgency: RoutePolicy::READ.urgency });
            }
            Err(error) => return Err(console::denied_form::cause(error, head, &self.access)),
            Ok(grant) => grant,
        };
        reply::check_accept(&head.headers, route.produces)?;
        let admission =
            Admission::new(self, route.policy, &grant, (head, peer), signed_in.is_some());
        let admitted_route = AdmittedRoute { found, grant: Ok(grant), admission };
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
            why: message!(
                "not_serving",
                "this node is not serving clients; use another session node"
            ),
        })?;
        Ok(Admitted::Handoff(to_clients.clone()))
    }

    /// Serves an admitted request for as long as its credential is valid.
    async fn serve_while_valid(
        self: &Rc<Self>,
        role: Role,
        admitted_route: AdmittedRoute,
        request: HttpRequest,
    ) -> HttpResponse {
        let AdmittedRoute { found, grant, admission } = admitted_route;
        let renewed = admission.as_ref().map(|it| it.renew(self));
        let grant = match (renewed, grant) {
            (Some(Ok(grant)), _) | (None, Ok(grant)) => grant,
            (Some(Err(error)), _) => return self.reject(role, &request.head, request.peer, error),
            (None, Err(error)) => return console::denied_form::page(&error, &request),
        };
        // A change may end its own credential, and its caller must still get the result.
        let Some(admission) = admission.filter(|_| !found.route.policy.is_change) else {
            return self.serve_admitted(role, found, grant, request).await;
        };
        let (head, peer) = (request.head.clone(), request.peer);
        let response = self.serve_admitted(role, found, grant, request).await;
        match admission.renew(self) {
            Ok(_) => admission.guard(Rc::clone(self), response).await,
            Err(error) => self.reject(role, &head, peer, error),
        }
    }

    /// Calls the handler of a request. A failure becomes a JSON error or, in the console, an error
    /// page.
    async fn serve_admitted(
        &self,
        role: Role,
        found: RouteMatch,
        mut grant: AdminGrant,
        request: HttpRequest,
    ) -> HttpResponse {
        let RouteMatch { route, capture } = found;
        let query = request.head.uri.query();
        let (params, malformed) =
            match Params::for_request(query, route.policy.urgency == Urgency::Vital) {
                Ok(params) => (params, None),
                // The audit log still records what was asked.
                Err(error) => (Params::from_query(query), Some(error)),
            };
        let caller = route.policy.is_change.then(|| format!("{grant} from {}", request.peer.ip()));
        let call = ApiCall {
            node: self.node_for(route.policy, &grant),
            member: grant.member.take(),
            port: role,
            access: Rc::clone(&self.access),
            capture,
            admin_role: grant.admin_role,
            caller: caller.unwrap_or_default(),
            credential: grant.credential_name().into(),
            account: self.account(&request),
            configs: self.configs_for(&grant, request.peer),
            params,
            warnings: Rc::clone(&self.warnings),
            request,
            is_dry_run: Cell::default(),
        };
        let user = grant.user().to_owned();
        let audited = route.policy.is_change.then(|| {
            auth::audit::AuditEntry::new(role, route.policy, grant, &call.request, &call.params)
        });
        let outcome = if let Some(error) = malformed {
            Err(error)
        } else if route.needs_cores && self.node.facts().phase == NodePhase::Starting {
            Err(STARTING)
        } else if names_hidden_entry(route.policy, &call) {
            Err(READ_DENIED)
        } else {
            let handler = (route.handler)(self, &call);
            history::attributed(&*self.node, route.path, route.removal_cause, &call.caller, handler)
                .await
        };
        if let Some(entry) = audited {
            entry.finish(&outcome, call.is_dry_run.get(), self.node.wall_ms());
        } else if let Err(error @ ApiError::Forbidden { .. }) = &outcome {
            let HttpRequest { head, peer, .. } = &call.request;
            self.audit.log_rejection(role, head, *peer, error, || Some(user.clone()));
        }
        if outcome.is_ok() {
            auth::audit::log_disclosures(&call.request, &call.configs, &user);
        }
        if let Err(error) = &outcome {
            self.refuse(Protocol::Admin, call.request.peer, error);
        }
        let response = match (console::is_console_path(route.path), route.policy.is_change) {
            (true, true) => console::result_page(outcome, &call.params),
            (true, false) => outcome.unwrap_or_else(|error| console::error_page(&error)),
            (false, _) => outcome.unwrap_or_else(ApiError::into_response),
        };
        console::with_header(response, || self.page_context(&call))
    }

    /// The node that a route's handler gets.
    fn node_for(&self, route: RoutePolicy, grant: &AdminGrant) -> Rc<dyn AdminNode> {
        let node: Rc<dyn AdminNode> = self.node.clone();
        if grant.sees_all() || !route.members.is_scoped() {
            return node;
        }
        let scope = grant.member.as_ref().map(|it| Arc::clone(&it.services));
        ScopedNode::wrap(node, scope.unwrap_or_default())
    }

    /// The config entries that a route's handler gets.
    fn configs_for(&self, grant: &AdminGrant, peer: SocketAddr) -> ScopedConfigs {
        let (name, address) = (grant.credential_name().into(), Some(peer.ip().to_canonical()));
        let author = ConfigAuthor { name, address, ..ConfigAuthor::default() };
        ScopedConfigs::new(
            Rc::clone(&self.node),
            grant.configs.clone(),
            author,
            grant.shares_token_name(),
        )
    }

    /// Records a request that was not admitted, and returns its response.
    fn reject(
        &self,
        role: Role,
        head: &RequestHead,
        peer: SocketAddr,
        error: ApiError,
    ) -> HttpResponse {
        self.on_rejected(role, head, peer, &error);
        if head.method == Method::OPTIONS {
            error.into_options()
        } else if console::is_console_path(head.uri.path()) {
            self.console_rejection(&error, head, peer)
        } else if matches!(error, ApiError::NotFound { .. } | ApiError::MethodNotAllowed { .. }) {
            self.with_port_hint(error.into_response())
        } else {
            error.into_response()
        }
    }

    /// Counts and logs a request that was not admitted.
    fn on_rejected(&self, role: Role, head: &RequestHead, peer: SocketAddr, error: &ApiError) {
        let is_for_clients = head.uri.path().starts_with("/v1/");
        let protocol = if is_for_clients { Protocol::V1 } else { Protocol::Admin };
        self.audit.log_rejection(role, head, peer, error, || {
            let Some(name) = user_header::refused_name(&self.access, head, error) else {
                return self.denied_user(head, peer, error);
            };
            public_names::admit(&self.access, &self.node.meta(), &name);
            Some(name)
        });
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

    /// `/livez`.
    async fn alive(&self, _: &ApiCall) -> HttpResponse {
        self.with_port_hint(api::health::alive())
    }

    /// `/readyz/replicated`.
    async fn replicated(&self, call: &ApiCall) -> HttpResponse {
        api::health::replicated(&*self.node, call, &self.has_replicas).await
    }

    /// `/metrics`.
    async fn metrics(&self, _: &ApiCall) -> Result<HttpResponse, ApiError> {
        let facts = self.node.facts();
        let centers = survey::centers::local_reports(&*self.node);
        let stats = match facts.phase {
            // The cores have no counters yet.
            NodePhase::Starting => Some(Vec::new()),
            // The scrape must report a stalled core, so it succeeds without the cores' counters.
            NodePhase::Serving | NodePhase::Draining => gather::stats(&*self.node).await.ok(),
        };
        let centers = metrics::centers::exposition(&centers.await.unwrap_or_default());
        let stopped = self.node.meta().is_push_stopped();
        let text = metrics::exposition(
            stats.as_deref(),
            &facts,
            self.node.cluster().as_ref(),
            stopped,
            &self.responses.borrow(),
            &self.access.node_guard,
        );
        Ok(reply::typed(metrics::CONTENT_TYPE, text + &centers))
    }
}

/// The pages of the console's menu whose routes admit the caller.
fn menu(call: &ApiCall) -> Menu {
    let may_open = |path: &str| {
        let found = routes::find(call.port, &Method::GET, path);
        found.is_ok_and(|it| call.may_open(it.route.policy))
    };
    Menu::new(may_open, call.configs.lists_all)
}

/// Whether a page is asked for a config entry that the caller may not list, whether or not it exists.
fn names_hidden_entry(route: RoutePolicy, call: &ApiCall) -> bool {
    route.configs == Some(ConfigUse::Show)
        && call.configs.key_in(&call.params).is_ok_and(|it| !call.configs.may_list(&it))
}

impl fmt::Debug for AdminServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").field("access", &self.access).finish_non_exhaustive()
    }
}

/// The HTTP service of one role's port.
#[derive(Clone)]
pub(crate) struct AdminPort {
    pub(crate) admin: Rc<AdminServer>,
    pub(crate) role: Role,
    pub(crate) to_clients: Option<HandoffChannel>,
    /// Whether a path belongs to the `/v1` client API, which a data core serves.
    pub(crate) is_client_path: fn(&str) -> bool,
}

/// The route and permissions determined from a request's head.
pub(crate) struct AdmittedRoute {
    found: RouteMatch,
    /// An error if the request is a form that is only returned to its user.
    grant: Result<AdminGrant, ApiError>,
    admission: Option<Admission>,
}

impl HttpService for AdminPort {
    type Context = AdmittedRoute;

    fn prepare(&self, head: &RequestHead, peer: SocketAddr) -> Option<Preparation> {
        let (admin, given) = (&self.admin, bearer(&head.headers)?);
        if !matches!(admin.signed_in(head, peer), Ok(None)) {
            return None;
        }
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
            let response = admin.reject(*role, head, peer, error);
            admin.count(*role, &response);
            Box::new(response)
        })
    }

    fn body_bytes_max(&self, head: &RequestHead) -> Option<usize> {
        let is_post = head.method == Method::POST;
        let found = is_post.then(|| routes::find(self.role, &head.method, head.uri.path()));
        let route = found?.ok()?.route;
        route.accepts_large_body.then_some(limits::CONFIG_REQUEST_BYTES_MAX)
    }

    fn on_refused(&self, peer: SocketAddr, refusal: &HttpRefusal) {
        let kind = RefusalKind::from_http_status(refusal.status.as_u16());
        let node_guard = &self.admin.access.node_guard;
        node_guard.refuse(Protocol::Admin, peer, &Refusal::new(kind, refusal.message.clone()));
    }

    fn watches_client(&self, admitted_route: &AdmittedRoute) -> bool {
        let route = admitted_route.found.route;
        route.policy.carries_configs() && console::is_console_path(route.path)
    }

    async fn answer(&self, admitted_route: AdmittedRoute, request: HttpRequest) -> HttpResponse {
        let is_powershell = powershell::is_from_powershell(&request.head.headers);
        let response = if console::is_console_path(admitted_route.found.route.path) {
            let language = Language::of_request(&request.head.headers);
            // The box keeps this future out of that of an API request.
            Box::pin(language.during_async(self.admin.serve_while_valid(
                self.role,
                admitted_route,
                request,
            )))
            .await
        } else {
            self.admin.serve_while_valid(self.role, admitted_route, request).await
        };
        self.admin.count(self.role, &response);
        if is_powershell { powershell::with_readable_keys(response) } else { response }
    }
}
