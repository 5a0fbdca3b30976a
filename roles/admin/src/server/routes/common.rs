//! The routes that all three admin ports serve.

use hyper::Method;
use rollcall_base::http::reply::Produces;
use rollcall_core::cluster::slots::NodeState;
use rollcall_core::meta::Switch;

use super::{Route, change, get, vital};
use crate::Role;
use crate::endpoint::KeyAction::{AcceptNacosTokens, RefuseNacosTokens};
use crate::endpoint::{AdminChange, Endpoint, KeyAction, OverrideAction};

const fn post(path: &'static str, what: AdminChange) -> Route {
    change(Method::POST, path, what)
}

const fn key(path: &'static str, action: KeyAction) -> Route {
    post(path, AdminChange::Key(action))
}

const fn common(role: Role) -> [Route; 37] {
    [
        vital("/health/check", Produces::Json, Endpoint::Health(role)),
        vital("/livez", Produces::Anything, Endpoint::Alive),
        vital("/readyz", Produces::Anything, Endpoint::Ready(role)),
        get("/version", Produces::Text, Endpoint::Version),
        vital("/metrics", Produces::Anything, Endpoint::Metrics),
        get("/api/links", Produces::Json, Endpoint::Links),
        get("/api/cluster", Produces::Json, Endpoint::Cluster),
        get("/api/servers/slot", Produces::Json, Endpoint::Slot),
        get("/api/load", Produces::Json, Endpoint::Load),
        get("/api/services/busiest", Produces::Json, Endpoint::Busiest),
        post("/api/cluster/drain", AdminChange::Node(NodeState::Leaving)),
        post("/api/cluster/undrain", AdminChange::Node(NodeState::Working)),
        post("/api/cluster/meta/add", AdminChange::RunMeta(true)),
        post("/api/cluster/meta/remove", AdminChange::RunMeta(false)),
        post("/api/cluster/meta/recover", AdminChange::Recover),
        post("/api/cluster/copies", AdminChange::ReplicaCount),
        get("/api/nacos/last-ref-time", Produces::Json, Endpoint::TimeScale),
        post("/api/nacos/last-ref-time", AdminChange::TimeScale),
        get("/api/access", Produces::Json, Endpoint::Keys),
        key("/api/access/add", KeyAction::Add),
        key("/api/access/remove", KeyAction::Remove),
        key("/api/access/rotate", KeyAction::Rotate),
        key("/api/access/import", KeyAction::Import),
        get("/api/access/nacos-tokens", Produces::Json, Endpoint::NacosTokens),
        key("/api/access/nacos-tokens/accept", AcceptNacosTokens),
        key("/api/access/nacos-tokens/refuse", RefuseNacosTokens),
        get("/api/instances", Produces::Json, Endpoint::Instances),
        get("/api/instances/overrides", Produces::Json, Endpoint::Overrides),
        post("/api/instances/override", AdminChange::Override(OverrideAction::Set)),
        post("/api/instances/lift", AdminChange::Override(OverrideAction::Lift)),
        get("/api/centers", Produces::Json, Endpoint::Centers),
        post("/api/centers/add", AdminChange::AddCenter),
        post("/api/centers/remove", AdminChange::RemoveCenter),
        get("/api/operators", Produces::Json, Endpoint::Backup),
        post("/api/operators", AdminChange::Restore),
        post("/api/cluster/moves/pause", AdminChange::SetSwitches(&[Switch::SlotMoves], false)),
        post("/api/cluster/moves/resume", AdminChange::SetSwitches(&[Switch::SlotMoves], true)),
    ]
}

pub(super) static SESSION: &[Route] = &common(Role::Session);
pub(super) static META: &[Route] = &common(Role::Meta);
pub(super) static DATA: &[Route] = &common(Role::Data);
