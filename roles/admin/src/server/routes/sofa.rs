//! The routes of SOFARegistry's session, data and meta servers.

use hyper::Method;
use rollcall_base::http::reply::Produces;
use rollcall_core::meta::Switch;

use super::{Route, change, get, post_query, vital};
use crate::endpoint::Endpoint::{Data, Discovery, Meta, Session};
use crate::endpoint::{
    AdminChange, ClientAction, DataEndpoint, DiscoveryEndpoint, Endpoint, MetaEndpoint,
    PersistentChange, SessionEndpoint,
};

pub(super) static SESSION: &[Route] = &[
    vital("/api/servers/query", Produces::Text, Discovery(DiscoveryEndpoint::Servers)),
    vital("/api/servers/query.json", Produces::Json, Discovery(DiscoveryEndpoint::ServersJson)),
    vital(
        "/api/servers/queryWithWeight",
        Produces::Text,
        Discovery(DiscoveryEndpoint::ServersWithWeight),
    ),
    vital(
        "/api/servers/dataCenter",
        Produces::Json,
        Discovery(DiscoveryEndpoint::ServersOfDataCenter),
    ),
    vital("/api/servers/alive", Produces::Anything, Discovery(DiscoveryEndpoint::ServersAlive)),
    vital(
        "/api/servers/connectionNum",
        Produces::Text,
        Discovery(DiscoveryEndpoint::ConnectionNumber),
    ),
    change(Method::POST, "/api/clients/off", AdminChange::Connections(ClientAction::Disable)),
    change(Method::POST, "/api/clients/on", AdminChange::Connections(ClientAction::Enable)),
    change(
        Method::POST,
        "/api/clientManager/clientOff",
        AdminChange::LocalClients(ClientAction::Disable),
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOpen",
        AdminChange::LocalClients(ClientAction::Enable),
    ),
    change(
        Method::POST,
        "/api/clientManager/zone/clientOff",
        AdminChange::ZoneClients(ClientAction::Disable),
    ),
    change(
        Method::POST,
        "/api/clientManager/zone/clientOpen",
        AdminChange::ZoneClients(ClientAction::Enable),
    ),
    post_query("/api/clientManager/zone/queryClientOff", Endpoint::ClientsOffByZone),
    change(
        Method::POST,
        "/api/clientManager/persistence/clientOff",
        AdminChange::ClientsVersioned(PersistentChange::Disable),
    ),
    change(
        Method::POST,
        "/api/clientManager/persistence/clientOpen",
        AdminChange::ClientsVersioned(PersistentChange::Enable),
    ),
    change(
        Method::POST,
        "/api/clientManager/persistence/clientOffWithSub",
        AdminChange::ClientsVersioned(PersistentChange::DisableBySide),
    ),
    change(
        Method::POST,
        "/api/clientManager/persistence/reduce",
        AdminChange::ClientsVersioned(PersistentChange::Reduce),
    ),
    get(
        "/api/clientManager/persistence/checkVersion",
        Produces::Json,
        Session(SessionEndpoint::CheckVersion),
    ),
    get("/api/clientManager/persistence/query", Produces::Json, Endpoint::ClientsOffQuery),
    get("/digest/data/count", Produces::Either, Session(SessionEndpoint::Count)),
    get("/digest/data/queryPublisher", Produces::Json, Session(SessionEndpoint::Publishers)),
    get(
        "/digest/data/zone/queryPublisher",
        Produces::Json,
        Session(SessionEndpoint::ZonePublishers),
    ),
    get("/digest/data/queryDetail", Produces::Json, Session(SessionEndpoint::ClientServices)),
    get("/digest/pushSwitch", Produces::Json, Session(SessionEndpoint::PushSwitch)),
    get("/digest/getDataInfoIdList", Produces::Json, Session(SessionEndpoint::Ids)),
    get("/digest/checkSumDataInfoIdList", Produces::Json, Session(SessionEndpoint::IdsChecksum)),
    get(
        "/digest/{type}/getDataInfoIdListGroupByCount",
        Produces::Json,
        Session(SessionEndpoint::IdsByCount),
    ),
    get("/digest/{type}/data/query", Produces::Json, Session(SessionEndpoint::RegistrationsById)),
    post_query("/digest/{type}/connect/query", Session(SessionEndpoint::RegistrationsByConnection)),
    get("/digest/{type}/serverList/query", Produces::Json, Session(SessionEndpoint::ServerList)),
    get("/connections/query", Produces::Json, Session(SessionEndpoint::Connections)),
    get("/connections/details", Produces::Json, Session(SessionEndpoint::ConnectionDetails)),
];

pub(super) static DATA: &[Route] = &[
    get("/digest/datum/query", Produces::Json, Data(DataEndpoint::Datum)),
    post_query("/digest/connect/query", Data(DataEndpoint::StoredByConnection)),
    get("/digest/datum/count", Produces::Either, Data(DataEndpoint::DatumCount)),
    get("/digest/datum/getDataInfoIdList", Produces::Json, Data(DataEndpoint::DatumIds)),
    get("/digest/{type}/serverList/query", Produces::Json, Data(DataEndpoint::ServerList)),
    get("/datum/api/getDatumSizes", Produces::Json, Data(DataEndpoint::DatumSizes)),
    get("/datum/api/summary/query", Produces::Json, Data(DataEndpoint::DatumSummary)),
];

const RENEW_SWITCHES: &[Switch] = &[Switch::SessionRenew, Switch::DatumExpire];

pub(super) static META: &[Route] = &[
    get("/digest/{type}/node/query", Produces::Json, Meta(MetaEndpoint::Nodes)),
    get("/manage/queryPeer", Produces::Json, Meta(MetaEndpoint::Peers)),
    change(Method::POST, "/manage/changePeer", AdminChange::SetPeers),
    change(Method::POST, "/manage/resetPeer", AdminChange::ResetPeers),
    change(Method::POST, "/manage/removePeer", AdminChange::RemovePeers),
    get("/digest/pushSwitch", Produces::Json, Meta(MetaEndpoint::PushSwitch)),
    // "open" turns on the switch that stops pushes.
    change(
        Method::GET,
        "/stopPushDataSwitch/open",
        AdminChange::SetSwitches(&[Switch::StopPush], true),
    ),
    change(
        Method::GET,
        "/stopPushDataSwitch/close",
        AdminChange::SetSwitches(&[Switch::StopPush], false),
    ),
    change(Method::POST, "/stopPushDataSwitch/grayOpen", AdminChange::GrayOpen),
    get("/renewSwitch/get", Produces::Json, Meta(MetaEndpoint::RenewSwitches)),
    change(Method::GET, "/renewSwitch/enable", AdminChange::SetSwitches(RENEW_SWITCHES, true)),
    change(Method::GET, "/renewSwitch/disable", AdminChange::SetSwitches(RENEW_SWITCHES, false)),
    change(
        Method::GET,
        "/renewSwitch/session/enable",
        AdminChange::SetSwitches(&[Switch::SessionRenew], true),
    ),
    change(
        Method::GET,
        "/renewSwitch/session/disable",
        AdminChange::SetSwitches(&[Switch::SessionRenew], false),
    ),
    change(
        Method::GET,
        "/renewSwitch/data/enable",
        AdminChange::SetSwitches(&[Switch::DatumExpire], true),
    ),
    change(
        Method::GET,
        "/renewSwitch/data/disable",
        AdminChange::SetSwitches(&[Switch::DatumExpire], false),
    ),
    post_query("/decisionMode", Meta(MetaEndpoint::DecisionMode)),
    change(Method::POST, "/blacklist/update", AdminChange::Blacklist),
    change(Method::POST, "/persistentData/put", AdminChange::Put),
    change(Method::POST, "/persistentData/remove", AdminChange::Remove),
    get("/persistentData/query", Produces::Json, Meta(MetaEndpoint::Provided)),
    change(
        Method::POST,
        "/api/clientManager/clientOff",
        AdminChange::Clients(PersistentChange::Disable),
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOffWithSub",
        AdminChange::Clients(PersistentChange::DisableBySide),
    ),
    change(
        Method::POST,
        "/api/clientManager/reduce",
        AdminChange::Clients(PersistentChange::Reduce),
    ),
    change(
        Method::POST,
        "/api/clientManager/clientOpen",
        AdminChange::Clients(PersistentChange::Enable),
    ),
    get("/api/clientManager/query", Produces::Json, Endpoint::ClientsOffQuery),
    get("/datacenter/query", Produces::Json, Meta(MetaEndpoint::DataCenter)),
    change(Method::POST, "/shutdown/update", AdminChange::Shutdown),
    get("/shutdown/query", Produces::Json, Meta(MetaEndpoint::ShutdownQuery)),
];
