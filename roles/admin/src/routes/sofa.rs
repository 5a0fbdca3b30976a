//! The routes of SOFARegistry's session, data and meta servers.

use hyper::Method;
use rollcall_base::http::reply::Produces;
use rollcall_core::meta::Switch;

use super::{Route, change, get, post_query, vital};
use crate::api::session_nodes::{self, Reach};
use crate::api::{clients, data, discovery, meta, nodes, session, switches, voters};
use crate::endpoint::{AdminChange, ClientAction, Endpoint, PersistentChange};

/// An [`Endpoint::Read`] whose handler may await.
macro_rules! read {
    (|$node:pat_param, $call:pat_param| $response:expr) => {
        Endpoint::Read(|$node, $call| Box::pin(async move { $response }))
    };
}

pub(super) static SESSION: &[Route] = &[
    vital(
        "/api/servers/query",
        Produces::Text,
        read!(|node, call| discovery::servers(&**node, call)),
    ),
    vital(
        "/api/servers/query.json",
        Produces::Json,
        read!(|node, call| discovery::servers_json(&**node, call)),
    ),
    vital(
        "/api/servers/queryWithWeight",
        Produces::Text,
        read!(|node, call| discovery::servers_with_weight(&**node, call).await),
    ),
    vital(
        "/api/servers/dataCenter",
        Produces::Json,
        read!(|node, call| discovery::servers_of_data_center(&**node, call)),
    ),
    vital(
        "/api/servers/alive",
        Produces::Anything,
        read!(|_, call| Ok(discovery::alive(call))),
    ),
    vital(
        "/api/servers/connectionNum",
        Produces::Text,
        read!(|node, _| discovery::connection_number(&**node).await),
    ),
    change(
        Method::POST,
        "/api/clients/off",
        AdminChange::Connections(ClientAction::Disable),
    ),
    change(
        Method::POST,
        "/api/clients/on",
        AdminChange::Connections(ClientAction::Enable),
    ),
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
    post_query(
        "/api/clientManager/zone/queryClientOff",
        read!(|node, call| Ok(session_nodes::disabled_by_node(&**node, call).await)),
    ),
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
        read!(|node, call| session_nodes::check_version(&**node, call).await),
    ),
    get(
        "/api/clientManager/persistence/query",
        Produces::Json,
        read!(|node, _| Ok(clients::query(&**node))),
    ),
    get(
        "/digest/data/count",
        Produces::Either,
        read!(|node, call| session::count(&**node, call).await),
    ),
    get(
        "/digest/data/queryPublisher",
        Produces::Json,
        read!(|node, call| session::publishers_of(node, call, Reach::Cluster).await),
    ),
    get(
        "/digest/data/zone/queryPublisher",
        Produces::Json,
        read!(|node, call| session::publishers_of(node, call, Reach::Zone).await),
    ),
    get(
        "/digest/data/queryDetail",
        Produces::Json,
        read!(|node, call| session_nodes::services_of_clients(&**node, call).await),
    ),
    get(
        "/digest/pushSwitch",
        Produces::Json,
        read!(|node, _| Ok(session::push_switch(&**node))),
    ),
    get(
        "/digest/getDataInfoIdList",
        Produces::Json,
        read!(|node, _| session::data_info_ids(node).await),
    ),
    get(
        "/digest/checkSumDataInfoIdList",
        Produces::Json,
        read!(|node, _| session::data_info_ids_checksum(&**node).await),
    ),
    get(
        "/digest/{type}/getDataInfoIdListGroupByCount",
        Produces::Json,
        read!(|node, call| session::data_info_ids_by_count(node, call).await),
    ),
    get(
        "/digest/{type}/data/query",
        Produces::Json,
        read!(|node, call| session::by_data_info_id(node, call).await),
    ),
    post_query(
        "/digest/{type}/connect/query",
        read!(|node, call| session::by_connection(node, call).await),
    ),
    get(
        "/digest/{type}/serverList/query",
        Produces::Json,
        read!(|node, call| nodes::server_list(&**node, call)),
    ),
    get(
        "/connections/query",
        Produces::Json,
        read!(|node, _| session::connections(node).await),
    ),
    get(
        "/connections/details",
        Produces::Json,
        read!(|node, call| session::connection_details(node, call).await),
    ),
];

pub(super) static DATA: &[Route] = &[
    get(
        "/digest/datum/query",
        Produces::Json,
        read!(|node, call| data::datum(node, call).await),
    ),
    post_query(
        "/digest/connect/query",
        read!(|node, call| data::by_connection(node, call).await),
    ),
    get(
        "/digest/datum/count",
        Produces::Either,
        read!(|node, call| data::count(&**node, call).await),
    ),
    get(
        "/digest/datum/getDataInfoIdList",
        Produces::Json,
        read!(|node, _| data::data_info_ids(node).await),
    ),
    get(
        "/digest/{type}/serverList/query",
        Produces::Json,
        read!(|node, call| nodes::server_list_by_center(&**node, call).await),
    ),
    get(
        "/datum/api/getDatumSizes",
        Produces::Json,
        read!(|node, _| data::sizes(&**node).await),
    ),
    get(
        "/datum/api/summary/query",
        Produces::Json,
        read!(|node, _| data::summary(node).await),
    ),
];

const RENEW_SWITCHES: &[Switch] = &[Switch::SessionRenew, Switch::DatumExpire];

pub(super) static META: &[Route] = &[
    get(
        "/digest/{type}/node/query",
        Produces::Json,
        read!(|node, call| nodes::query(&**node, call).await),
    ),
    get(
        "/manage/queryPeer",
        Produces::Json,
        read!(|node, call| Ok(voters::peers(&**node, call).await)),
    ),
    change(Method::POST, "/manage/changePeer", AdminChange::SetPeers),
    change(Method::POST, "/manage/resetPeer", AdminChange::ResetPeers),
    change(Method::POST, "/manage/removePeer", AdminChange::RemovePeers),
    get(
        "/digest/pushSwitch",
        Produces::Json,
        read!(|node, _| Ok(switches::push_switch(&**node))),
    ),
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
    change(
        Method::POST,
        "/stopPushDataSwitch/grayOpen",
        AdminChange::GrayOpen,
    ),
    get(
        "/renewSwitch/get",
        Produces::Json,
        read!(|node, _| Ok(switches::renew_switches(&**node))),
    ),
    change(
        Method::GET,
        "/renewSwitch/enable",
        AdminChange::SetSwitches(RENEW_SWITCHES, true),
    ),
    change(
        Method::GET,
        "/renewSwitch/disable",
        AdminChange::SetSwitches(RENEW_SWITCHES, false),
    ),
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
    post_query("/decisionMode", read!(|_, call| meta::decision_mode(call))),
    change(Method::POST, "/blacklist/update", AdminChange::Blacklist),
    change(Method::POST, "/persistentData/put", AdminChange::Put),
    change(Method::POST, "/persistentData/remove", AdminChange::Remove),
    get(
        "/persistentData/query",
        Produces::Json,
        read!(|node, call| meta::provided(&**node, call)),
    ),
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
    get(
        "/api/clientManager/query",
        Produces::Json,
        read!(|node, _| Ok(clients::query(&**node))),
    ),
    get(
        "/datacenter/query",
        Produces::Json,
        read!(|node, _| Ok(meta::data_center(&**node))),
    ),
    change(Method::POST, "/shutdown/update", AdminChange::Shutdown),
    get(
        "/shutdown/query",
        Produces::Json,
        read!(|node, _| Ok(meta::shutdown_query(&**node))),
    ),
];
