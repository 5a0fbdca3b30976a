//! What a node answers over HTTP: discovery for clients, health, diagnosis, operators' changes, metrics.
//!
//! Every role has a port and a table of paths of its own, as in SOFARegistry. Nothing of the registry lives here: the
//! handlers ask the cores through `Node` and add up.

pub(crate) mod api;
pub(crate) mod auth;
pub(crate) mod console;
mod endpoint;
mod gather;
pub mod metrics;
mod node;
pub(crate) mod params;
pub(crate) mod reply;
mod routes;
pub(crate) mod survey;

#[cfg(test)]
pub(crate) mod fake;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Instant;
use std::{fmt, io};

use hyper::{HeaderMap, Method};
use rollcall_core::auth::{Key, Power};
use rollcall_core::meta::centers::Center;
use rollcall_core::model::names::DataInfoId;
use rollcall_io::http::{
    Admitted, HttpLimits, HttpListener, HttpServer, Passage, Request, RequestHead, Response,
    Service, Urgency,
};

pub use api::digests::Digest;
pub use auth::access::Access;
pub use node::{
    Advertise, ClusterFacts, Departure, Facts, Leaving, Node, NodeEntry, NotProposed, Pending,
    Phase, Proposed, RaftFacts, Roles, SlotFacts, Unanswered, Welcome, WholeAnswer,
};

pub(crate) use api::busiest::{Busiest, Busy, followed_here, here as busiest_here};
pub(crate) use api::centers::configure as configure_center;
pub(crate) use api::data::find as find_datum;
pub(crate) use api::json::canonical;
pub(crate) use api::load::Load;
pub(crate) use api::services::{named as services_named, names as service_names};
pub(crate) use gather::{counts, deadline, for_each, stats};
pub(crate) use node::label;
pub(crate) use routes::is_for_operators;

use auth::access::Right;
use auth::audit::Audit;
use auth::sign_in::Tickets;
use auth::throttle::Guesses;
use console::Chronicle;
use endpoint::{Change, Endpoint};
use params::Params;
use reply::Problem;
use routes::Found;

use crate::session::nacos::is_plain;

/// Which server of SOFARegistry a port stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Clients find servers here; 9603 by default.
    Session,
    /// Operators change things here; 9615 by default.
    Meta,
    /// What is stored can be looked at here; 9622 by default.
    Data,
}

impl Role {
    /// Its name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Session => "session",
            Self::Meta => "meta",
            Self::Data => "data",
        }
    }
}

/// How many requests were answered, by role and status.
pub(crate) type Answered = BTreeMap<(Role, u16), u64>;

/// The answering side of all ports of a node.
pub struct Admin {
    node: Rc<dyn Node>,
    access: Access,
    guesses: RefCell<Guesses>,
    audit: Audit,
    tickets: Tickets,
    chronicle: Rc<RefCell<Chronicle>>,
    warnings: Rc<api::discovery::Warnings>,
    answered: RefCell<Answered>,
}

impl Admin {
    /// Answers for `node`, with changes allowed by `access`.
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

    /// Begins to answer on a port, from which `to_clients` leads to where services are told. The returned server is stopped by its owner.
    pub fn serve(
        self: &Rc<Self>,
        role: Role,
        listeners: Vec<HttpListener>,
        to_clients: Option<Passage>,
    ) -> io::Result<HttpServer> {
        let door = Door {
            admin: Rc::clone(self),
            role,
            to_clients: to_clients.clone(),
        };
        let limits =
            HttpLimits::default().with_connections(crate::runtime::host::http_connections());
        let server = HttpServer::start(listeners, limits, door.clone())?;
        if let Some(to_clients) = to_clients {
            // Whoever has asked for services may ask for something else then.
            server.take_in(to_clients, door);
        }
        Ok(server)
    }

    /// Writes down for the console what becomes of the node, for as long as it lives.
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

    /// Has a request for services answered where clients are served, if whoever asks may come there.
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

    /// The answer to an allowed request; a failure becomes a JSON error.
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
            .then(|| auth::audit::Entry::of(role, right, &asked));
        let outcome = match route.endpoint.needs_cores()
            && self.node.facts().phase == Phase::Starting
        {
            true => Err(Problem::Unavailable {
                why: "this node is starting and waiting for its cluster; see /api/cluster".into(),
            }),
            false => self.dispatch((role, route.endpoint), asked).await,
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

    /// The table of contents: what each endpoint is answered by.
    async fn dispatch(
        &self,
        (role, endpoint): (Role, Endpoint),
        asked: Asked,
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
            Endpoint::Slot => api::cluster::slot(&**node, &asked),
            Endpoint::Load => api::load::show(&**node, &asked).await,
            Endpoint::Busiest => Ok(api::busiest::show(&**node, &asked).await),
            Endpoint::Backup => Ok(api::backup::show(&**node)),
            Endpoint::Centers => Ok(api::centers::list(&**node)),
            Endpoint::Keys => Ok(api::keys::list(&**node)),
            Endpoint::Root => Ok(console::redirect(console::ROOT)),
            Endpoint::Console(page) => console::answer(&self.visit(&asked), page).await,
            Endpoint::SignIn => self.sign_in(role, &asked),
            Endpoint::SignOut => auth::sign_in::sign_out(&asked),

            Endpoint::Servers => api::discovery::servers(&**node, &asked),
            Endpoint::ServersJson => api::discovery::servers_json(&**node, &asked),
            Endpoint::ServersWithWeight => {
                api::discovery::servers_with_weight(&**node, &asked).await
            }
            Endpoint::ServersOfDataCenter => {
                api::discovery::servers_of_data_center(&**node, &asked)
            }
            Endpoint::ServersAlive => Ok(api::discovery::alive(&asked)),
            Endpoint::ConnectionNumber => api::discovery::connection_number(&**node).await,

            Endpoint::RegistrationsById => api::session::by_data_info_id(node, &asked).await,
            Endpoint::RegistrationsByConnection => api::session::by_connection(node, &asked).await,
            Endpoint::SessionCount => api::session::count(&**node, &asked).await,
            Endpoint::SessionPushSwitch => Ok(api::session::push_switch(&**node)),
            Endpoint::SessionIds => api::session::data_info_ids(node).await,
            Endpoint::SessionIdsChecksum => api::session::data_info_ids_checksum(&**node).await,
            Endpoint::SessionIdsByCount => api::session::data_info_ids_by_count(node, &asked).await,
            Endpoint::SessionPublishers => api::session::publishers_of(node, &asked).await,
            Endpoint::SessionServerList => api::session::server_list(&**node, &asked),
            Endpoint::Nacos(view) => api::nacos::show(node, &asked, view).await,
            Endpoint::Connections => api::session::connections(node).await,
            Endpoint::ConnectionDetails => api::session::connection_details(node, &asked).await,

            Endpoint::Change(change) => self.change(change, &asked).await,
            Endpoint::ClientsOffQuery => Ok(api::clients::query(&**node)),
            Endpoint::ClientsOffOfZone => Ok(api::clients::query_zone(&**node, &asked)),

            Endpoint::Datum => api::data::datum(node, &asked).await,
            Endpoint::StoredByConnection => api::data::by_connection(node, &asked).await,
            Endpoint::DatumCount => api::data::count(&**node, &asked).await,
            Endpoint::DatumSizes => api::data::sizes(&**node).await,
            Endpoint::DatumSummary => api::data::summary(node).await,
            Endpoint::DatumIds => api::data::data_info_ids(node).await,
            Endpoint::DataServerList => api::data::server_list(&**node, &asked),

            Endpoint::Nodes => api::meta::nodes(&**node, &asked),
            Endpoint::Peers => Ok(api::voters::peers(&**node, &asked)),
            Endpoint::MetaPushSwitch => Ok(api::meta::push_switch(&**node)),
            Endpoint::RenewSwitches => Ok(api::meta::renew_switches(&**node)),
            Endpoint::DecisionMode => api::meta::decision_mode(&asked),
            Endpoint::Provided => api::meta::provided(&**node, &asked),
            Endpoint::DataCenter => Ok(api::meta::data_center(&**node)),
            Endpoint::ShutdownQuery => Ok(api::meta::shutdown_query(&**node)),
        }
    }

    /// The same for what operators change.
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
            // Nothing has happened yet.
            Phase::Starting => Vec::new(),
            Phase::Serving | Phase::Draining => gather::stats(&*self.node).await?,
        };
        let stopped = self.node.meta().is_push_stopped();
        let text = crate::admin::metrics::exposition(
            &stats,
            &facts,
            self.node.cluster().as_ref(),
            stopped,
            &self.answered.borrow(),
        );
        Ok(reply::typed(crate::admin::metrics::CONTENT_TYPE, text))
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin")
            .field("access", &self.access)
            .finish_non_exhaustive()
    }
}

/// A port of a node, for one role.
#[derive(Clone)]
struct Door {
    admin: Rc<Admin>,
    role: Role,
    to_clients: Option<Passage>,
}

/// What the head of a request tells: where it goes, and by what right.
struct Known {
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
        } = self;
        let admitted = match *role == Role::Session && is_plain(head.uri.path()) {
            true => admin.lead_to_clients(to_clients.as_ref(), head, peer),
            false => admin.let_pass(*role, head, peer),
        };
        admitted.map_err(|problem| {
            admin.audit.refused(*role, head, peer, &problem);
            let response = match head.method == Method::OPTIONS {
                true => problem.into_options(),
                false if console::has(head.uri.path()) => console::turned_away(&problem, head),
                false => problem.into_response(),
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

/// A request that found its handler.
struct Asked {
    request: Request,
    /// What stood in the place of the pattern's `{…}`.
    capture: String,
    /// What whoever asks may do.
    power: Power,
    params: Params,
    warnings: Rc<api::discovery::Warnings>,
}

impl Asked {
    fn headers(&self) -> &HeaderMap {
        &self.request.head.headers
    }

    /// Whether whoever asks may set this value: some are what `/api/access` and `/api/centers` set.
    fn may_set(&self, id: &DataInfoId) -> Result<(), Problem> {
        let is_reserved = Key::is_stored_as(id) || Center::is_stored_as(id);
        match is_reserved && self.power < Power::Administer {
            true => Err(auth::access::lacking(Power::Administer)),
            false => Ok(()),
        }
    }

    /// Whether whoever asks is told by what ids registrations are known: who knows one can take it back.
    fn sees_ids(&self) -> bool {
        self.power >= Power::Operate
    }
}
