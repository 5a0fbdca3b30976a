//! The route tables of the three ports: method, path pattern, content type, priority and handler.

mod console;

use hyper::Method;
use rollcall_core::auth::Power;
use rollcall_core::cluster::slots::NodeState;
use rollcall_core::meta::Switch;
use rollcall_io::http::Urgency;

use super::Role;
use super::endpoint::Endpoint::{Data, Discovery, Meta, Session};
use super::endpoint::{
    Change, DataEndpoint, DiscoveryEndpoint, Endpoint, MetaEndpoint, Move, SessionEndpoint, Turn,
    View,
};
use super::reply::{Makes, Problem};

/// An entry of a route table.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) method: Method,
    /// The path pattern. At most one segment is `{…}`, which matches any non-empty segment.
    pub(super) path: &'static str,
    pub(super) makes: Makes,
    pub(super) urgency: Urgency,
    pub(super) endpoint: Endpoint,
}

impl Route {
    /// Whether the route changes something. Such requests need permission, are audited, and are
    /// never triggered by HEAD.
    pub(super) fn changes(&self) -> bool {
        matches!(self.endpoint, Endpoint::Change(_))
    }

    /// The admin role that the route requires.
    pub(super) fn needs(&self) -> Power {
        match self.endpoint {
            Endpoint::Change(change) => change.needs(),
            _ if self.urgency == Urgency::Vital => Power::Nothing,
            _ => Power::Read,
        }
    }
}

/// A route and the segment that matched its `{…}`.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) route: &'static Route,
    pub(super) capture: String,
}

/// Finds a request's route. A trailing slash is ignored, and HEAD matches GET routes that change
/// nothing.
pub(super) fn find(role: Role, method: &Method, path: &str) -> Result<Found, Problem> {
    let trimmed = path
        .strip_suffix('/')
        .filter(|path| !path.is_empty())
        .unwrap_or(path);
    let mut allowed: Vec<&str> = Vec::new();
    for route in table(role).iter().flat_map(|part| part.iter()) {
        let Some(capture) = capture(route.path, trimmed) else {
            continue;
        };
        let answers_head = route.method == Method::GET && !route.changes();
        if route.method == *method || (answers_head && *method == Method::HEAD) {
            return Ok(Found {
                route,
                capture: capture.to_owned(),
            });
        }
        allowed.push(route.method.as_str());
        if answers_head {
            allowed.push("HEAD");
        }
    }
    if allowed.is_empty() {
        Err(Problem::NotFound {
            path: path.to_owned(),
        })
    } else {
        Err(Problem::MethodNotAllowed {
            allow: allowed.join(", "),
        })
    }
}

/// Matches `path` against `pattern` and returns the segment at its `{…}`, or an empty string if it
/// has none.
fn capture<'a>(pattern: &str, path: &'a str) -> Option<&'a str> {
    let mut captured = "";
    let mut segments = path.split('/');
    for expected in pattern.split('/') {
        let segment = segments.next()?;
        if expected.starts_with('{') {
            if segment.is_empty() {
                return None;
            }
            captured = segment;
        } else if expected != segment {
            return None;
        }
    }
    segments.next().is_none().then_some(captured)
}

/// All routes of a role.
#[cfg(test)]
pub(super) fn all(role: Role) -> Vec<&'static Route> {
    table(role).into_iter().flatten().collect()
}

fn table(role: Role) -> [&'static [Route]; 5] {
    let (pages, deeds) = (console::PAGES, console::DEEDS);
    match role {
        Role::Session => [SESSION, SESSION_COMMON, NACOS, pages, deeds],
        Role::Meta => [META, META_COMMON, &[], pages, deeds],
        Role::Data => [DATA, DATA_COMMON, &[], pages, deeds],
    }
}

const fn get(path: &'static str, makes: Makes, endpoint: Endpoint) -> Route {
    Route {
        method: Method::GET,
        path,
        makes,
        urgency: Urgency::Ordinary,
        endpoint,
    }
}

/// A route for clients and probes, which must be served even when the port is overloaded.
const fn vital(path: &'static str, makes: Makes, endpoint: Endpoint) -> Route {
    Route {
        method: Method::GET,
        path,
        makes,
        urgency: Urgency::Vital,
        endpoint,
    }
}

/// A read-only POST route, whose parameters are in the body.
const fn ask(path: &'static str, endpoint: Endpoint) -> Route {
    Route {
        method: Method::POST,
        path,
        makes: Makes::Json,
        urgency: Urgency::Ordinary,
        endpoint,
    }
}

const fn change(method: Method, path: &'static str, change: Change) -> Route {
    Route {
        method,
        path,
        makes: Makes::Json,
        urgency: Urgency::Ordinary,
        endpoint: Endpoint::Change(change),
    }
}

const fn common(role: Role) -> [Route; 26] {
    [
        vital("/health/check", Makes::Json, Endpoint::Health(role)),
        vital("/livez", Makes::Anything, Endpoint::Alive),
        vital("/readyz", Makes::Anything, Endpoint::Ready(role)),
        get("/version", Makes::Text, Endpoint::Version),
        vital("/metrics", Makes::Anything, Endpoint::Metrics),
        get("/api/links", Makes::Json, Endpoint::Links),
        get("/api/cluster", Makes::Json, Endpoint::Cluster),
        get("/api/servers/slot", Makes::Json, Endpoint::Slot),
        get("/api/load", Makes::Json, Endpoint::Load),
        get("/api/services/busiest", Makes::Json, Endpoint::Busiest),
        change(
            Method::POST,
            "/api/cluster/drain",
            Change::Node(NodeState::Leaving),
        ),
        change(
            Method::POST,
            "/api/cluster/undrain",
            Change::Node(NodeState::Working),
        ),
        change(Method::POST, "/api/cluster/meta/add", Change::RunMeta(true)),
        change(
            Method::POST,
            "/api/cluster/meta/remove",
            Change::RunMeta(false),
        ),
        change(Method::POST, "/api/cluster/meta/recover", Change::BeginAnew),
        change(Method::POST, "/api/cluster/copies", Change::Copies),
        get("/api/access", Makes::Json, Endpoint::Keys),
        change(Method::POST, "/api/access/add", Change::AddKey),
        change(Method::POST, "/api/access/remove", Change::RemoveKey),
        get("/api/centers", Makes::Json, Endpoint::Centers),
        change(Method::POST, "/api/centers/add", Change::AddCenter),
        change(Method::POST, "/api/centers/remove", Change::RemoveCenter),
        get("/api/operators", Makes::Json, Endpoint::Backup),
        change(Method::POST, "/api/operators", Change::PutBack),
        change(
            Method::POST,
            "/api/cluster/moves/pause",
            Change::Turn(&[Switch::SlotMoves], false),
        ),
        change(
            Method::POST,
            "/api/cluster/moves/resume",
            Change::Turn(&[Switch::SlotMoves], true),
        ),
    ]
}

static SESSION_COMMON: &[Route] = &common(Role::Session);
static META_COMMON: &[Route] = &common(Role::Meta);
static DATA_COMMON: &[Route] = &common(Role::Data);

/// The admin routes of Nacos versions 2 and 3.
static NACOS: &[Route] = &[
    view("/nacos/v2/core/loader/current", View::Current),
    view("/nacos/v2/core/loader/cluster", View::Cluster),
    away(
        Method::GET,
        "/nacos/v2/core/loader/reloadCurrent",
        Move::DownTo,
    ),
    away(Method::GET, "/nacos/v2/core/loader/reloadClient", Move::One),
    away(
        Method::GET,
        "/nacos/v2/core/loader/smartReloadCluster",
        Move::ToShare,
    ),
    view("/nacos/v2/ns/client", View::Client),
    view("/nacos/v2/ns/client/list", View::Clients),
    view("/nacos/v2/ns/client/publish/list", View::PublishedBy),
    view("/nacos/v2/ns/client/subscribe/list", View::SubscribedBy),
    view(
        "/nacos/v2/ns/client/service/publisher/list",
        View::PublishersOf,
    ),
    view(
        "/nacos/v2/ns/client/service/subscriber/list",
        View::SubscribersOf,
    ),
    view("/nacos/v3/admin/core/loader/current", View::Current),
    view("/nacos/v3/admin/core/loader/cluster", View::Cluster),
    away(
        Method::POST,
        "/nacos/v3/admin/core/loader/reloadCurrent",
        Move::DownTo,
    ),
    away(
        Method::POST,
        "/nacos/v3/admin/core/loader/reloadClient",
        Move::One,
    ),
    away(
        Method::POST,
        "/nacos/v3/admin/core/loader/smartReloadCluster",
        Move::ToShare,
    ),
    view("/nacos/v3/admin/ns/client", View::Client),
    view("/nacos/v3/admin/ns/client/list", View::Clients),
    view("/nacos/v3/admin/ns/client/publish/list", View::PublishedBy),
    view(
        "/nacos/v3/admin/ns/client/subscribe/list",
        View::SubscribedBy,
    ),
    view(
        "/nacos/v3/admin/ns/client/service/publisher/list",
        View::PublishersOf,
    ),
    view(
        "/nacos/v3/admin/ns/client/service/subscriber/list",
        View::SubscribersOf,
    ),
];

const fn view(path: &'static str, view: View) -> Route {
    get(path, Makes::Json, Session(SessionEndpoint::Nacos(view)))
}

const fn away(method: Method, path: &'static str, which: Move) -> Route {
    Route {
        method,
        path,
        makes: Makes::Anything,
        urgency: Urgency::Ordinary,
        endpoint: Endpoint::Change(Change::SendAway(which)),
    }
}

/// Whether a path requested on the Nacos port belongs to the admin API.
pub(crate) fn is_for_operators(path: &str) -> bool {
    NACOS.iter().any(|route| route.path == path)
}

static SESSION: &[Route] = &[
    vital(
        "/api/servers/query",
        Makes::Text,
        Discovery(DiscoveryEndpoint::Servers),
    ),
    vital(
        "/api/servers/query.json",
        Makes::Json,
        Discovery(DiscoveryEndpoint::ServersJson),
    ),
    vital(
        "/api/servers/queryWithWeight",
        Makes::Text,
        Discovery(DiscoveryEndpoint::ServersWithWeight),
    ),
    vital(
        "/api/servers/dataCenter",
        Makes::Json,
        Discovery(DiscoveryEndpoint::ServersOfDataCenter),
    ),
    vital(
        "/api/servers/alive",
        Makes::Anything,
        Discovery(DiscoveryEndpoint::ServersAlive),
    ),
    vital(
        "/api/servers/connectionNum",
        Makes::Text,
        Discovery(DiscoveryEndpoint::ConnectionNumber),
    ),
    change(
        Method::POST,
        "/api/clients/off",
        Change::Connections(Turn::Off),
    ),
    change(
        Method::POST,
        "/api/clients/on",
        Change::Connections(Turn::On),
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOff",
        Change::ClientsHere(Turn::Off),
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOpen",
        Change::ClientsHere(Turn::On),
    ),
    change(
        Method::POST,
        "/api/clientManager/zone/clientOff",
        Change::ClientsHere(Turn::Off),
    ),
    change(
        Method::POST,
        "/api/clientManager/zone/clientOpen",
        Change::ClientsHere(Turn::On),
    ),
    ask(
        "/api/clientManager/zone/queryClientOff",
        Endpoint::ClientsOffOfZone,
    ),
    change(
        Method::POST,
        "/api/clientManager/persistence/clientOff",
        Change::ClientsVersioned(Turn::Off),
    ),
    change(
        Method::POST,
        "/api/clientManager/persistence/clientOpen",
        Change::ClientsVersioned(Turn::On),
    ),
    get(
        "/api/clientManager/persistence/query",
        Makes::Json,
        Endpoint::ClientsOffQuery,
    ),
    get(
        "/digest/data/count",
        Makes::Either,
        Session(SessionEndpoint::Count),
    ),
    get(
        "/digest/data/queryPublisher",
        Makes::Json,
        Session(SessionEndpoint::Publishers),
    ),
    get(
        "/digest/data/zone/queryPublisher",
        Makes::Json,
        Session(SessionEndpoint::Publishers),
    ),
    get(
        "/digest/pushSwitch",
        Makes::Json,
        Session(SessionEndpoint::PushSwitch),
    ),
    get(
        "/digest/getDataInfoIdList",
        Makes::Json,
        Session(SessionEndpoint::Ids),
    ),
    get(
        "/digest/checkSumDataInfoIdList",
        Makes::Json,
        Session(SessionEndpoint::IdsChecksum),
    ),
    get(
        "/digest/{type}/getDataInfoIdListGroupByCount",
        Makes::Json,
        Session(SessionEndpoint::IdsByCount),
    ),
    get(
        "/digest/{type}/data/query",
        Makes::Json,
        Session(SessionEndpoint::RegistrationsById),
    ),
    ask(
        "/digest/{type}/connect/query",
        Session(SessionEndpoint::RegistrationsByConnection),
    ),
    get(
        "/digest/{type}/serverList/query",
        Makes::Json,
        Session(SessionEndpoint::ServerList),
    ),
    get(
        "/connections/query",
        Makes::Json,
        Session(SessionEndpoint::Connections),
    ),
    get(
        "/connections/details",
        Makes::Json,
        Session(SessionEndpoint::ConnectionDetails),
    ),
];

static DATA: &[Route] = &[
    get(
        "/digest/datum/query",
        Makes::Json,
        Data(DataEndpoint::Datum),
    ),
    ask(
        "/digest/connect/query",
        Data(DataEndpoint::StoredByConnection),
    ),
    get(
        "/digest/datum/count",
        Makes::Either,
        Data(DataEndpoint::DatumCount),
    ),
    get(
        "/digest/datum/getDataInfoIdList",
        Makes::Json,
        Data(DataEndpoint::DatumIds),
    ),
    get(
        "/digest/{type}/serverList/query",
        Makes::Json,
        Data(DataEndpoint::ServerList),
    ),
    get(
        "/datum/api/getDatumSizes",
        Makes::Json,
        Data(DataEndpoint::DatumSizes),
    ),
    get(
        "/datum/api/summary/query",
        Makes::Json,
        Data(DataEndpoint::DatumSummary),
    ),
];

const RENEW_SWITCHES: &[Switch] = &[Switch::SessionRenew, Switch::DatumExpire];

static META: &[Route] = &[
    get(
        "/digest/{type}/node/query",
        Makes::Json,
        Meta(MetaEndpoint::Nodes),
    ),
    get("/manage/queryPeer", Makes::Json, Meta(MetaEndpoint::Peers)),
    change(Method::POST, "/manage/changePeer", Change::SetPeers),
    change(Method::POST, "/manage/resetPeer", Change::ResetPeers),
    change(Method::POST, "/manage/removePeer", Change::RemovePeers),
    get(
        "/digest/pushSwitch",
        Makes::Json,
        Meta(MetaEndpoint::PushSwitch),
    ),
    // "open" turns on the switch that stops pushes.
    change(
        Method::GET,
        "/stopPushDataSwitch/open",
        Change::Turn(&[Switch::StopPush], true),
    ),
    change(
        Method::GET,
        "/stopPushDataSwitch/close",
        Change::Turn(&[Switch::StopPush], false),
    ),
    get(
        "/renewSwitch/get",
        Makes::Json,
        Meta(MetaEndpoint::RenewSwitches),
    ),
    change(
        Method::GET,
        "/renewSwitch/enable",
        Change::Turn(RENEW_SWITCHES, true),
    ),
    change(
        Method::GET,
        "/renewSwitch/disable",
        Change::Turn(RENEW_SWITCHES, false),
    ),
    change(
        Method::GET,
        "/renewSwitch/session/enable",
        Change::Turn(&[Switch::SessionRenew], true),
    ),
    change(
        Method::GET,
        "/renewSwitch/session/disable",
        Change::Turn(&[Switch::SessionRenew], false),
    ),
    change(
        Method::GET,
        "/renewSwitch/data/enable",
        Change::Turn(&[Switch::DatumExpire], true),
    ),
    change(
        Method::GET,
        "/renewSwitch/data/disable",
        Change::Turn(&[Switch::DatumExpire], false),
    ),
    ask("/decisionMode", Meta(MetaEndpoint::DecisionMode)),
    change(Method::POST, "/blacklist/update", Change::Blacklist),
    change(Method::POST, "/persistentData/put", Change::Put),
    change(Method::POST, "/persistentData/remove", Change::Remove),
    get(
        "/persistentData/query",
        Makes::Json,
        Meta(MetaEndpoint::Provided),
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOff",
        Change::Clients(Turn::Off),
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOffWithSub",
        Change::ClientsOffBySide,
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOpen",
        Change::Clients(Turn::On),
    ),
    get(
        "/api/clientManager/query",
        Makes::Json,
        Endpoint::ClientsOffQuery,
    ),
    get(
        "/datacenter/query",
        Makes::Json,
        Meta(MetaEndpoint::DataCenter),
    ),
    change(Method::POST, "/shutdown/update", Change::Shutdown),
    get(
        "/shutdown/query",
        Makes::Json,
        Meta(MetaEndpoint::ShutdownQuery),
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(role: Role, method: &Method, path: &str) -> Option<Endpoint> {
        find(role, method, path)
            .ok()
            .map(|found| found.route.endpoint)
    }

    #[test]
    fn a_pattern_gives_what_stood_in_its_place() {
        let found = find(Role::Session, &Method::GET, "/digest/pub/data/query").expect("a route");

        assert_eq!(
            found.route.endpoint,
            Session(SessionEndpoint::RegistrationsById)
        );
        assert_eq!(found.capture, "pub");
        assert_eq!(
            endpoint(Role::Session, &Method::GET, "/digest//data/query"),
            None
        );
        assert_eq!(
            endpoint(Role::Session, &Method::GET, "/digest/a/b/data/query"),
            None
        );
    }

    #[test]
    fn a_trailing_slash_is_no_other_path() {
        let health = Some(Endpoint::Health(Role::Data));

        assert_eq!(endpoint(Role::Data, &Method::GET, "/health/check/"), health);
        assert_eq!(endpoint(Role::Data, &Method::GET, "/health/check//"), None);
        assert_eq!(
            endpoint(Role::Data, &Method::GET, "/"),
            Some(Endpoint::Root)
        );
    }

    #[test]
    fn head_asks_but_never_changes() {
        assert!(endpoint(Role::Session, &Method::HEAD, "/api/servers/query").is_some());

        let refused = find(Role::Meta, &Method::HEAD, "/stopPushDataSwitch/open")
            .expect_err("HEAD changes nothing");

        assert_eq!(
            refused,
            Problem::MethodNotAllowed {
                allow: "GET".into()
            }
        );
    }

    #[test]
    fn a_port_has_its_own_paths() {
        assert!(endpoint(Role::Session, &Method::GET, "/api/servers/query").is_some());
        assert!(endpoint(Role::Meta, &Method::GET, "/api/servers/query").is_none());
        assert!(endpoint(Role::Data, &Method::GET, "/persistentData/query").is_none());
    }

    #[test]
    fn every_path_is_there_once_per_method_and_role() {
        for role in [Role::Session, Role::Meta, Role::Data] {
            let routes: Vec<&Route> = table(role).into_iter().flatten().collect();
            for (place, route) in routes.iter().enumerate() {
                let found = find(role, &route.method, route.path).expect("its own path");
                let first = routes
                    .iter()
                    .position(|other| std::ptr::eq(*other, found.route));
                assert_eq!(first, Some(place), "{}", route.path);
            }
        }
    }
}
