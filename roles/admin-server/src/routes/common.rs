//! The routes of Rollcall's own API, which all three admin ports serve.

use rollcall_admin::api::instances::{self, OverrideAction};
use rollcall_admin::api::keys::KeyRequest::{Commit, Preview};
use rollcall_admin::api::keys::users::UserRequest;
use rollcall_admin::api::{
    backup, busiest, centers, cluster, config_store, health, history, keys, links, load, search,
    support, switches, time_scale, voters,
};
use rollcall_admin::auth::route_policy::ConfigUse::{
    Propose, Read, Restore, Show, ShowDrafts, Write,
};
use rollcall_admin::auth::route_policy::MemberRule::{
    Configs, Publishers, RoleOnly, Services, Subscribers,
};
use rollcall_base::http::reply::Produces::{Anything, Text};
use rollcall_cluster::history::Cause::{Operator, Revoked};
use rollcall_cluster::slots::NodeState;
use rollcall_meta_core::Switch;
use rollcall_meta_core::auth::AdminRole::Administer;

use super::{
    PartialRoute, Route, administer, declare, get, operate, post_query, set_switches, vital,
};
use crate::AdminServer;
use crate::handler::with;

/// The health of the node, and the members of its cluster.
pub(super) fn cluster() -> Vec<Route> {
    let drafts = [
        vital("/health/check", health::check).while_starting(),
        vital("/livez", AdminServer::alive).produces(Anything).while_starting(),
        vital("/readyz", health::ready).produces(Anything).while_starting(),
        vital("/readyz/replicated", AdminServer::replicated).produces(Anything).while_starting(),
        vital("/metrics", AdminServer::metrics).produces(Anything).while_starting(),
        get("/version", health::version).produces(Text).while_starting(),
        get("/api/links", links::list).while_starting(),
        get("/api/cluster", cluster::show).while_starting(),
        get("/api/servers/slot", cluster::slot).while_starting(),
        get("/api/load", load::show),
        operate("/api/cluster/drain", with(cluster::set_state, NodeState::Leaving)),
        operate("/api/cluster/undrain", with(cluster::set_state, NodeState::Working)),
        operate("/api/cluster/forget", cluster::forget),
        operate("/api/cluster/copies", cluster::set_replica_count),
        operate("/api/cluster/moves/pause", set_switches(&[Switch::SlotMoves], false)),
        operate("/api/cluster/moves/resume", set_switches(&[Switch::SlotMoves], true)),
        // A cluster that lost its meta nodes needs these three to start serving.
        administer("/api/cluster/meta/add", with(voters::change, true)).while_starting(),
        administer("/api/cluster/meta/remove", with(voters::change, false)).while_starting(),
        administer("/api/cluster/meta/recover", voters::recover).while_starting(),
    ];
    declare(RoleOnly, drafts)
}

/// Services, their instances and their clients.
pub(super) fn services() -> Vec<Route> {
    let of_subscribers = [
        get("/api/history", history::list),
        get("/api/subscribers", history::subscribers),
        get("/api/instances", instances::list),
        get("/api/instances/overrides", instances::list_overrides),
        get("/api/instances/remote", instances::list_remote),
    ];
    let of_publishers = [
        operate("/api/instances/override", with(instances::change, OverrideAction::Set)),
        operate("/api/instances/lift", with(instances::change, OverrideAction::Lift)),
    ];
    let of_cluster = [
        get("/api/services/busiest", busiest::show),
        get("/api/registrations", search::registrations),
        get("/api/clients", search::clients),
        operate("/api/pushes/stop", set_switches(&[Switch::StopPush], true)),
        operate("/api/pushes/resume", set_switches(&[Switch::StopPush], false)),
        operate("/api/pushes/resume-only", switches::gray_open),
    ];
    let groups = [
        declare(Services, [get("/api/services", search::services)]),
        declare(Subscribers, of_subscribers),
        declare(Publishers, of_publishers),
        declare(RoleOnly, of_cluster),
    ];
    groups.into_iter().flatten().collect()
}

/// Access keys, users and roles.
fn access() -> Vec<Route> {
    let drafts = [
        get("/api/access", keys::list),
        administer("/api/access/add", with(keys::add, Commit)).with_secrets().removes(Revoked),
        administer("/api/access/remove", with(keys::remove, Commit))
            .with_secrets()
            .removes(Revoked),
        post_query("/api/access/add/preview", with(keys::add, Preview))
            .requires(Administer)
            .with_secrets(),
        post_query("/api/access/remove/preview", with(keys::remove, Preview))
            .requires(Administer)
            .with_secrets(),
        administer("/api/access/rotate", with(keys::rotate, Commit))
            .with_secrets()
            .removes(Revoked),
        post_query("/api/access/rotate/preview", with(keys::rotate, Preview))
            .requires(Administer)
            .with_secrets(),
        administer("/api/access/import", keys::nacos::import).with_secrets().removes(Revoked),
        administer("/api/access/roles/import", keys::nacos_roles::import).removes(Revoked),
        get("/api/access/roles/support", support::show),
        get("/api/access/nacos-tokens", keys::nacos::show_tokens),
        administer("/api/access/nacos-tokens/accept", keys::nacos::accept_tokens).with_secrets(),
        administer("/api/access/nacos-tokens/refuse", with(keys::nacos::refuse_tokens, Commit))
            .with_secrets()
            .removes(Revoked),
        post_query(
            "/api/access/nacos-tokens/refuse/preview",
            with(keys::nacos::refuse_tokens, Preview),
        )
        .requires(Administer)
        .with_secrets(),
        get("/api/access/roles", keys::users::list_roles),
        change_access("/api/access/users/add", UserRequest::AddUser),
        change_access("/api/access/users/remove", UserRequest::RemoveUser),
        change_access("/api/access/users/password", UserRequest::ResetPassword),
        change_access("/api/access/roles/add", UserRequest::AddRole),
        change_access("/api/access/roles/remove", UserRequest::RemoveRole),
        change_access("/api/access/roles/bind", UserRequest::Bind),
        change_access("/api/access/roles/unbind", UserRequest::Unbind),
    ];
    declare(RoleOnly, drafts)
}

/// Access keys, data centers and backups.
pub(super) fn settings() -> Vec<Route> {
    let drafts = [
        get("/api/nacos/last-ref-time", time_scale::show),
        operate("/api/nacos/last-ref-time", time_scale::set),
        get("/api/centers", centers::list),
        administer("/api/centers/add", centers::add),
        get("/api/centers/support", support::show),
        get("/api/configs/drafts/support", support::show),
        administer("/api/centers/pause", with(centers::pause, true)),
        administer("/api/centers/resume", with(centers::pause, false)),
        administer("/api/centers/remove", centers::remove),
        get("/api/operators", backup::show).configs(Show),
        administer("/api/operators", backup::restore)
            .configs(Restore)
            .with_large_body()
            .removes(Operator),
        post_query("/api/operators/key", backup::encryption::show_key).requires(Administer),
        post_query("/api/operators/preview", backup::preview::show)
            .requires(Administer)
            .with_large_body(),
    ];
    access().into_iter().chain(declare(RoleOnly, drafts)).collect()
}

/// Config entries.
pub(super) fn configs() -> Vec<Route> {
    let drafts = [
        get("/api/configs", config_store::list).configs(Read),
        get("/api/configs/export", config_store::export).configs(Read),
        // A node that restarts without a leader has its saved entries.
        get("/api/config", config_store::show).configs(Read).while_starting(),
        get("/api/config/history", config_store::history::list).configs(Read),
        get("/api/config/changes", config_store::history::follow).configs(Read),
        get("/api/config/version", config_store::history::show).configs(Read),
        get("/api/config/listeners", config_store::listeners).configs(Read),
        administer("/api/config/set", config_store::set).configs(Write),
        administer("/api/config/delete", config_store::delete).configs(Write),
        administer("/api/config/rollback", config_store::history::roll_back).configs(Write),
        get("/api/configs/gray", config_store::gray::list).configs(Read),
        get("/api/config/gray", config_store::gray::status).configs(Read),
        administer("/api/config/gray/widen", config_store::gray::widen).configs(Write),
        administer("/api/config/gray/promote", config_store::gray::promote).configs(Write),
        administer("/api/config/gray/stop", config_store::gray::stop).configs(Write),
        get("/api/configs/drafts", config_store::drafts::list).configs(ShowDrafts),
        get("/api/config/draft", config_store::drafts::show).configs(ShowDrafts),
        administer("/api/config/draft/propose", config_store::drafts::propose).configs(Propose),
        administer("/api/config/draft/withdraw", config_store::drafts::withdraw).configs(Propose),
        administer("/api/config/draft/approve", config_store::drafts::approve).configs(Write),
        administer("/api/config/draft/reject", config_store::drafts::reject).configs(Write),
        administer("/api/configs/import", config_store::import).configs(Write),
    ];
    let purge = administer("/api/config/purge", config_store::history::purge).configs(Restore);
    declare(Configs, drafts).into_iter().chain(declare(RoleOnly, [purge])).collect()
}

fn change_access(path: &'static str, request: UserRequest) -> PartialRoute {
    administer(path, with(keys::users::change, request)).with_secrets().removes(Revoked)
}
