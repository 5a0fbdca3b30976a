//! The admin HTTP server: it admits a request, calls its handler and records the outcome.

mod sign_in;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Instant;
use std::{fmt, io};

use hyper::Method;
use rollcall_io::http::{
    Admitted, HttpLimits, HttpListener, HttpServer, Passage, Request, RequestHead, Response,
    Service, Urgency,
};

use super::api::{self, Asked};
use super::auth::access::{Access, Right};
use super::auth::audit::Audit;
use super::auth::sign_in::Tickets;
use super::auth::throttle::Guesses;
use super::console::{self, Chronicle};
use super::endpoint::{
    Change, DataEndpoint, DiscoveryEndpoint, Endpoint, MetaEndpoint, SessionEndpoint,
};
use super::metrics::{self, Answered};
use super::node::{Node, Phase};
use super::params::Params;
use super::reply::{self, Problem};
use super::routes::{self, Found};
use super::{Role, auth, gather};

/// The state shared by all admin ports of a node.
pub struct Admin {
    node: Rc<dyn Node>,
    pub(super) access: Access,
    guesses: RefCell<Guesses>,
    audit: Audit,
    tickets: Tickets,
    chronicle: Rc<RefCell<Chronicle>>,
    warnings: Rc<api::discovery::Warnings>,
    answered: RefCell<Answered>,
}

impl Admin {
    /// Creates the server for `node` with the given access policy.
    pub fn new(node: Rc<dyn Node>, access: Access) -> Rc<Self> {
        Rc::new(Self {
            node,
            tickets: Tickets::new(&access),
            access,
            guesses: RefCell::default(),
            audit: Audit::default(),
            chronicle: Rc::default(),
            warnings: Rc::default(),
            answered: RefCell::default(),
        })
    }

    /// Starts serving the port of `role`. Connections that request a path matching `is_client_path`
    /// are handed over through `to_clients`. The caller stops the returned server.
    pub fn serve(
        self: &Rc<Self>,
        role: Role,
        listeners: Vec<HttpListener>,
        to_clients: Option<Passage>,
        is_client_path: fn(&str) -> bool,
    ) -> io::Result<HttpServer> {
        let door = Door {
            admin: Rc::clone(self),
            role,
            to_clients: to_clients.clone(),
            is_client_path,
        };
        let limits =
            HttpLimits::default().with_connections(crate::runtime::host::http_connections());
        let server = HttpServer::start(listeners, limits, door.clone())?;
        if let Some(to_clients) = to_clients {
            // A connection that was handed over comes back if it then requests an admin path.
            server.take_in(to_clients, door);
        }
        Ok(server)
    }

    /// The task that records the node's history for the console. It never finishes.
    pub(crate) fn remember(&self) -> impl Future<Output = ()> + use<> {
        console::keep(Rc::clone(&self.chronicle), Rc::clone(&self.node))
    }

    fn let_pass(
        &self,
        role: Role,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<Known>, Problem> {
        let found = routes::find(role, &head.method, head.uri.path())?;
        let route = found.route;
        let urgency = route.urgency;
        let shown = auth::access::bearer(&head.headers).filter(|_| urgency != Urgency::Vital);
        let now = Instant::now();
        if let Some(wait) = shown.and_then(|_| self.guesses.borrow().wait(peer.ip(), now)) {
            return Err(Problem::TooOften { wait });
        }
        let signed_in = self.signed_in(head);
        let with_secret = signed_in.as_ref().unwrap_or(head);
        let checked = self
            .access
            .check(route, with_secret, peer, &self.node.meta());
        if let (Some(shown), Err(Problem::Unauthorized { .. })) = (shown, &checked) {
            self.guesses.borrow_mut().was_wrong(peer.ip(), shown, now);
        }
        let right = checked?;
        reply::check_accept(&head.headers, route.makes)?;
        let known = Known { found, right };
        Ok(Admitted::Here { known, urgency })
    }

    /// Hands a client API request over to a data core, if the client is allowed.
    fn lead_to_clients(
        &self,
        to_clients: Option<&Passage>,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<Known>, Problem> {
        self.access.check_client(head, peer, &self.node.meta())?;
        let to_clients = to_clients.filter(|_| self.node.facts().phase == Phase::Serving);
        let to_clients = to_clients.ok_or_else(|| Problem::Unavailable {
            why: "this node is not serving clients; use another session node".into(),
        })?;
        Ok(Admitted::There(to_clients.clone()))
    }

    /// Serves an admitted request. A failure becomes a JSON error or, in the console, an error
    /// page.
    async fn serve_known(&self, role: Role, known: Known, request: Request) -> Response {
        let Known { found, right } = known;
        let Found { route, capture } = found;
        let asked = Asked {
            capture,
            power: right.power,
            params: Params::of_query(request.head.uri.query()),
            warnings: Rc::clone(&self.warnings),
            request,
        };
        let audited = route
            .changes()
            .then(|| auth::audit::Entry::of(role, right, &asked.request, &asked.params));
        let outcome = if route.endpoint.needs_cores() && self.node.facts().phase == Phase::Starting
        {
            Err(Problem::Unavailable {
                why: "this node is starting and waiting for its cluster; see /api/cluster".into(),
            })
        } else {
            self.dispatch(role, route.endpoint, &asked).await
        };
        if let Some(entry) = audited {
            let changed = entry.tell(&outcome, self.node.wall_ms());
            self.chronicle.borrow_mut().add_change(changed);
        }
        match (console::has(route.path), route.changes()) {
            (true, true) => console::done(outcome),
            (true, false) => outcome.unwrap_or_else(|problem| console::refusal(&problem)),
            (false, _) => outcome.unwrap_or_else(Problem::into_response),
        }
    }

    fn count(&self, role: Role, response: &Response) {
        let key = (role, response.status().as_u16());
        *self.answered.borrow_mut().entry(key).or_default() += 1;
    }

    /// Calls the endpoint's handler.
    async fn dispatch(
        &self,
        role: Role,
        endpoint: Endpoint,
        asked: &Asked,
    ) -> Result<Response, Problem> {
        let node = &self.node;
        match endpoint {
            Endpoint::Health(role) => Ok(api::health::check(role, &node.facts())),
            Endpoint::Alive => Ok(api::health::alive()),
            Endpoint::Ready(role) => Ok(api::health::ready(role, &node.facts())),
            Endpoint::Version => Ok(api::health::version()),
            Endpoint::Metrics => self.metrics().await,
            Endpoint::Links => Ok(api::links::list(&node.facts())),
            Endpoint::Cluster => Ok(api::cluster::show(&**node).await),
            Endpoint::Slot => api::cluster::slot(&**node, asked),
            Endpoint::Load => api::load::show(&**node, asked).await,
            Endpoint::Busiest => Ok(api::busiest::show(&**node, asked).await),
            Endpoint::Backup => Ok(api::backup::show(&**node)),
            Endpoint::Centers => Ok(api::centers::list(&**node)),
            Endpoint::Keys => Ok(api::keys::list(&**node)),
            Endpoint::Root => Ok(console::redirect(console::ROOT)),
            Endpoint::Console(page) => console::answer(&self.visit(asked), page).await,
            Endpoint::SignIn => self.sign_in(role, asked),
            Endpoint::SignOut => sign_in::sign_out(asked),
            Endpoint::Change(change) => self.change(change, asked).await,
            Endpoint::ClientsOffQuery => Ok(api::clients::query(&**node)),
            Endpoint::ClientsOffOfZone => Ok(api::clients::query_zone(&**node, asked)),
            Endpoint::Discovery(endpoint) => self.dispatch_discovery(endpoint, asked).await,
            Endpoint::Session(endpoint) => self.dispatch_session(endpoint, asked).await,
            Endpoint::Data(endpoint) => self.dispatch_data(endpoint, asked).await,
            Endpoint::Meta(endpoint) => self.dispatch_meta(endpoint, asked),
        }
    }

    async fn dispatch_discovery(
        &self,
        endpoint: DiscoveryEndpoint,
        asked: &Asked,
    ) -> Result<Response, Problem> {
        let node = &self.node;
        match endpoint {
            DiscoveryEndpoint::Servers => api::discovery::servers(&**node, asked),
            DiscoveryEndpoint::ServersJson => api::discovery::servers_json(&**node, asked),
            DiscoveryEndpoint::ServersWithWeight => {
                api::discovery::servers_with_weight(&**node, asked).await
            }
            DiscoveryEndpoint::ServersOfDataCenter => {
                api::discovery::servers_of_data_center(&**node, asked)
            }
            DiscoveryEndpoint::ServersAlive => Ok(api::discovery::alive(asked)),
            DiscoveryEndpoint::ConnectionNumber => api::discovery::connection_number(&**node).await,
        }
    }

    async fn dispatch_session(
        &self,
        endpoint: SessionEndpoint,
        asked: &Asked,
    ) -> Result<Response, Problem> {
        let node = &self.node;
        match endpoint {
            SessionEndpoint::RegistrationsById => api::session::by_data_info_id(node, asked).await,
            SessionEndpoint::RegistrationsByConnection => {
                api::session::by_connection(node, asked).await
            }
            SessionEndpoint::Count => api::session::count(&**node, asked).await,
            SessionEndpoint::PushSwitch => Ok(api::session::push_switch(&**node)),
            SessionEndpoint::Ids => api::session::data_info_ids(node).await,
            SessionEndpoint::IdsChecksum => api::session::data_info_ids_checksum(&**node).await,
            SessionEndpoint::IdsByCount => api::session::data_info_ids_by_count(node, asked).await,
            SessionEndpoint::Publishers => api::session::publishers_of(node, asked).await,
            SessionEndpoint::ServerList => api::session::server_list(&**node, asked),
            SessionEndpoint::Nacos(view) => api::nacos::show(node, asked, view).await,
            SessionEndpoint::Connections => api::session::connections(node).await,
            SessionEndpoint::ConnectionDetails => {
                api::session::connection_details(node, asked).await
            }
        }
    }

    async fn dispatch_data(
        &self,
        endpoint: DataEndpoint,
        asked: &Asked,
    ) -> Result<Response, Problem> {
        let node = &self.node;
        match endpoint {
            DataEndpoint::Datum => api::data::datum(node, asked).await,
            DataEndpoint::StoredByConnection => api::data::by_connection(node, asked).await,
            DataEndpoint::DatumCount => api::data::count(&**node, asked).await,
            DataEndpoint::DatumSizes => api::data::sizes(&**node).await,
            DataEndpoint::DatumSummary => api::data::summary(node).await,
            DataEndpoint::DatumIds => api::data::data_info_ids(node).await,
            DataEndpoint::ServerList => api::data::server_list(&**node, asked),
        }
    }

    fn dispatch_meta(&self, endpoint: MetaEndpoint, asked: &Asked) -> Result<Response, Problem> {
        let node = &self.node;
        match endpoint {
            MetaEndpoint::Nodes => api::meta::nodes(&**node, asked),
            MetaEndpoint::Peers => Ok(api::voters::peers(&**node, asked)),
            MetaEndpoint::PushSwitch => Ok(api::meta::push_switch(&**node)),
            MetaEndpoint::RenewSwitches => Ok(api::meta::renew_switches(&**node)),
            MetaEndpoint::DecisionMode => api::meta::decision_mode(asked),
            MetaEndpoint::Provided => api::meta::provided(&**node, asked),
            MetaEndpoint::DataCenter => Ok(api::meta::data_center(&**node)),
            MetaEndpoint::ShutdownQuery => Ok(api::meta::shutdown_query(&**node)),
        }
    }

    /// Calls the handler of a change.
    async fn change(&self, change: Change, asked: &Asked) -> Result<Response, Problem> {
        let node = &*self.node;
        match change {
            Change::Connections(turn) => api::clients::connections(node, asked, turn).await,
            Change::ClientsHere(turn) => api::clients::here(node, asked, turn).await,
            Change::Clients(turn) => api::clients::lasting(node, asked, turn).await,
            Change::ClientsVersioned(turn) => api::clients::versioned(node, asked, turn).await,
            Change::ClientsOffBySide => api::clients::lasting_by_side(node, asked).await,
            Change::Turn(switches, on) => api::meta::turn(node, switches, on).await,
            Change::Node(state) => api::cluster::set_state(node, asked, state).await,
            Change::RunMeta(runs) => api::voters::change(node, asked, runs).await,
            Change::BeginAnew => Ok(api::voters::begin_anew(node).await),
            Change::SetPeers => api::voters::change_peers(node, asked).await,
            Change::ResetPeers => api::voters::reset_peers(node, asked).await,
            Change::RemovePeers => api::voters::remove_peers(node, asked).await,
            Change::Copies => api::cluster::set_copies(node, asked).await,
            Change::AddKey => api::keys::add(node, asked, &self.access).await,
            Change::RemoveKey => api::keys::remove(node, asked).await,
            Change::AddCenter => api::centers::add(node, asked).await,
            Change::RemoveCenter => api::centers::remove(node, asked).await,
            Change::PutBack => api::backup::put_back(node, asked).await,
            Change::Blacklist => api::meta::blacklist(node, asked).await,
            Change::Put => api::meta::put(node, asked).await,
            Change::Remove => api::meta::remove(node, asked).await,
            Change::Shutdown => api::meta::shutdown(node, asked).await,
            Change::SendAway(which) => api::nacos::send_away(node, asked, which).await,
        }
    }

    async fn metrics(&self) -> Result<Response, Problem> {
        let facts = self.node.facts();
        let stats = match facts.phase {
            // The cores have no counters yet.
            Phase::Starting => Vec::new(),
            Phase::Serving | Phase::Draining => gather::stats(&*self.node).await?,
        };
        let stopped = self.node.meta().is_push_stopped();
        let text = metrics::exposition(
            &stats,
            &facts,
            self.node.cluster().as_ref(),
            stopped,
            &self.answered.borrow(),
        );
        Ok(reply::typed(metrics::CONTENT_TYPE, text))
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin")
            .field("access", &self.access)
            .finish_non_exhaustive()
    }
}

/// The HTTP service of one role's port.
#[derive(Clone)]
pub(super) struct Door {
    pub(super) admin: Rc<Admin>,
    pub(super) role: Role,
    pub(super) to_clients: Option<Passage>,
    /// Whether a path belongs to the `/v1` client API, which a data core serves.
    pub(super) is_client_path: fn(&str) -> bool,
}

/// The route and permissions determined from a request's head.
pub(super) struct Known {
    found: Found,
    right: Right,
}

impl Service for Door {
    type Known = Known;

    fn admit(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<Known>, Box<Response>> {
        let Self {
            admin,
            role,
            to_clients,
            is_client_path,
        } = self;
        let admitted = if *role == Role::Session && is_client_path(head.uri.path()) {
            admin.lead_to_clients(to_clients.as_ref(), head, peer)
        } else {
            admin.let_pass(*role, head, peer)
        };
        admitted.map_err(|problem| {
            admin.audit.refused(*role, head, peer, &problem);
            let response = if head.method == Method::OPTIONS {
                problem.into_options()
            } else if console::has(head.uri.path()) {
                console::turned_away(&problem, head)
            } else {
                problem.into_response()
            };
            admin.count(*role, &response);
            Box::new(response)
        })
    }

    async fn answer(&self, known: Known, request: Request) -> Response {
        let response = self.admin.serve_known(self.role, known, request).await;
        self.admin.count(self.role, &response);
        response
    }
}
