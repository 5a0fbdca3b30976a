//! The routes of SOFARegistry's session, data and meta servers.

use hyper::Method;
use rollcall_admin::api::clients::PersistentChange::{Disable, DisableBySide, Enable, Reduce};
use rollcall_admin::api::clients::{self, ClientAction};
use rollcall_admin::api::session_nodes::{self, Reach};
use rollcall_admin::api::{data, discovery, meta, nodes, session, switches, voters};
use rollcall_admin::auth::route_policy::MemberRule::{RoleOnly, Subscribers};
use rollcall_base::http::reply::Produces::{Anything, Either, Text};
use rollcall_cluster::history::Cause::Operator;
use rollcall_meta_core::Switch::{DatumExpire, SessionRenew, StopPush};

use super::{Route, administer, declare, get, operate, post_query, set_switches, vital};
use crate::handler::with;

/// Server discovery and inspection on the session port.
pub(super) fn session() -> Vec<Route> {
    let drafts = [
        vital("/api/servers/query", discovery::servers).produces(Text),
        vital("/api/servers/query.json", discovery::servers_json),
        vital("/api/servers/queryWithWeight", discovery::servers_with_weight).produces(Text),
        vital("/api/servers/dataCenter", discovery::servers_of_data_center),
        vital("/api/servers/alive", discovery::alive).produces(Anything),
        vital("/api/servers/connectionNum", discovery::connection_number).produces(Text),
        get("/digest/data/count", session::count).produces(Either),
        get("/digest/data/queryPublisher", with(session::publishers_of, Reach::Cluster)),
        get("/digest/data/zone/queryPublisher", with(session::publishers_of, Reach::Zone)),
        get("/digest/data/queryDetail", session_nodes::services_of_clients),
        get("/digest/pushSwitch", session::push_switch),
        get("/digest/getDataInfoIdList", session::data_info_ids),
        get("/digest/checkSumDataInfoIdList", session::data_info_ids_checksum),
        get("/digest/{type}/getDataInfoIdListGroupByCount", session::data_info_ids_by_count),
        post_query("/digest/{type}/connect/query", session::by_connection),
        get("/digest/{type}/serverList/query", nodes::server_list),
        get("/connections/query", session::connections),
        get("/connections/details", session::connection_details),
    ];
    let mut routes = declare(RoleOnly, drafts);
    routes
        .extend(declare(Subscribers, [get("/digest/{type}/data/query", session::by_data_info_id)]));
    routes
}

/// Disabling and enabling clients on the session port.
pub(super) fn session_clients() -> Vec<Route> {
    let connections = |path, action| operate(path, with(clients::connections, action));
    let on_node = |path, action| operate(path, with(clients::on_this_node, action));
    let in_zone = |path, action| operate(path, with(clients::in_this_zone, action));
    let stored = |path, change| operate(path, with(clients::versioned, change));
    let drafts = [
        connections("/api/clients/off", ClientAction::Disable).removes(Operator),
        connections("/api/clients/on", ClientAction::Enable),
        on_node("/api/clientManager/clientOff", ClientAction::Disable).removes(Operator),
        on_node("/api/clientManager/clientOpen", ClientAction::Enable),
        in_zone("/api/clientManager/zone/clientOff", ClientAction::Disable).removes(Operator),
        in_zone("/api/clientManager/zone/clientOpen", ClientAction::Enable),
        post_query("/api/clientManager/zone/queryClientOff", session_nodes::disabled_by_node),
        stored("/api/clientManager/persistence/clientOff", Disable).removes(Operator),
        stored("/api/clientManager/persistence/clientOpen", Enable),
        stored("/api/clientManager/persistence/clientOffWithSub", DisableBySide).removes(Operator),
        stored("/api/clientManager/persistence/reduce", Reduce),
        get("/api/clientManager/persistence/checkVersion", session_nodes::check_version),
        get("/api/clientManager/persistence/query", clients::query),
    ];
    declare(RoleOnly, drafts)
}

pub(super) fn data() -> Vec<Route> {
    let drafts = [
        get("/digest/datum/query", data::datum),
        post_query("/digest/connect/query", data::by_connection),
        get("/digest/datum/count", data::count).produces(Either),
        get("/digest/datum/getDataInfoIdList", data::data_info_ids),
        get("/digest/{type}/serverList/query", nodes::server_list_by_center),
        get("/datum/api/getDatumSizes", data::sizes),
        get("/datum/api/summary/query", data::summary),
    ];
    declare(RoleOnly, drafts)
}

pub(super) fn meta() -> Vec<Route> {
    let switch = |path, which, on| operate(path, set_switches(which, on)).method(Method::GET);
    let stored = |path, change| operate(path, with(clients::persistent, change));
    let drafts = [
        get("/digest/{type}/node/query", nodes::query),
        get("/manage/queryPeer", voters::peers),
        administer("/manage/changePeer", voters::change_peers),
        // A cluster that lost its meta nodes needs this to start serving.
        administer("/manage/resetPeer", voters::reset_peers).while_starting(),
        administer("/manage/removePeer", voters::remove_peers),
        get("/digest/pushSwitch", switches::push_switch),
        // "open" turns on the switch that stops pushes.
        switch("/stopPushDataSwitch/open", &[StopPush], true),
        switch("/stopPushDataSwitch/close", &[StopPush], false),
        operate("/stopPushDataSwitch/grayOpen", switches::gray_open),
        get("/renewSwitch/get", switches::renew_switches),
        switch("/renewSwitch/enable", &[SessionRenew, DatumExpire], true),
        switch("/renewSwitch/disable", &[SessionRenew, DatumExpire], false),
        switch("/renewSwitch/session/enable", &[SessionRenew], true),
        switch("/renewSwitch/session/disable", &[SessionRenew], false),
        switch("/renewSwitch/data/enable", &[DatumExpire], true),
        switch("/renewSwitch/data/disable", &[DatumExpire], false),
        post_query("/decisionMode", meta::decision_mode),
        operate("/blacklist/update", meta::blacklist).removes(Operator),
        operate("/persistentData/put", meta::put),
        operate("/persistentData/remove", meta::remove),
        get("/persistentData/query", meta::provided),
        stored("/api/clientManager/clientOff", Disable).removes(Operator),
        stored("/api/clientManager/clientOffWithSub", DisableBySide).removes(Operator),
        stored("/api/clientManager/reduce", Reduce),
        stored("/api/clientManager/clientOpen", Enable),
        get("/api/clientManager/query", clients::query),
        get("/datacenter/query", meta::data_center),
        administer("/shutdown/update", meta::shutdown),
        get("/shutdown/query", meta::shutdown_query),
    ];
    declare(RoleOnly, drafts)
}
