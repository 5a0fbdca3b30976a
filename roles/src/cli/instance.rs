//! `rollcall instance`: lists instances, and sets and lifts their overrides.
//!
//! Operators use the admin API, and the keys that own instances use `/v1`. Both take and return the
//! same JSON. A command tries the API that suits its credentials, and then the other.

use std::collections::BTreeMap;

use rollcall_base::admin_api::instances::{
    Failover, FailoverList, InstanceJson, InstanceList, InstanceOverride, OverrideList,
};
use rollcall_base::admin_client::{AdminResponse, Error as StatusError};
use rollcall_base::output::{Output, warn};
use rollcall_base::text::near_matches;
use rollcall_meta_core::overrides::OverrideRefusal;
use rollcall_protocol::model::names::DataInfoId;
use serde_json::{Value, json};

use crate::cli::admin_commands::escaped;
use crate::cli::args::{InstanceArgs, InstanceCommand, OverrideArgs, ScopeArgs, ServiceName};
use crate::cli::client::CommandClient;
use crate::cli::no_match::{ScopedName, first_hint};
use crate::cli::table::table;

/// One request, as each of the two APIs takes it: a method and a path.
pub(super) struct Routes {
    pub(super) admin: (&'static str, String),
    pub(super) v1: (&'static str, String),
}

impl InstanceCommand {
    /// The addresses of the nodes to contact.
    pub fn http(&self) -> &[String] {
        match self {
            Self::List { node, .. } | Self::Overrides { node, .. } => &node.http,
            Self::Offline(target)
            | Self::Online(target)
            | Self::Weight { target, .. }
            | Self::Metadata { target, .. } => &target.instance.node.http,
            Self::Lift(instance) => &instance.node.http,
        }
    }

    /// Runs the command, and returns its result or confirmation.
    pub fn run(&self, client: &CommandClient) -> Result<Output, StatusError> {
        match self {
            Self::List { service, json, .. } => list(client, service, *json),
            Self::Offline(target) => set(client, target, json!({ "enabled": false }), "is offline"),
            Self::Online(target) => set(client, target, json!({ "enabled": true }), "is online"),
            Self::Weight { target, weight } => {
                let result = format!("has weight {}", weight.as_f64().unwrap_or_default());
                set(client, target, json!({ "weight": weight }), &result)
            }
            Self::Metadata { target, entries, remove } => {
                let removed = remove.iter().map(|key| (key.clone(), None));
                let entries = entries.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
                let edits: BTreeMap<_, _> = removed.chain(entries).collect();
                let result = format!("has its metadata changed: {}", metadata_edits(&edits));
                set(client, target, json!({ "metadata": edits }), &result)
            }
            Self::Lift(instance) => lift(client, instance),
            Self::Overrides { scope, json, .. } => list_overrides(client, scope, *json),
        }
    }
}

fn set(
    client: &CommandClient,
    target: &OverrideArgs,
    mut change: Value,
    result: &str,
) -> Result<Output, StatusError> {
    let mut result = result.to_owned();
    if target.pin {
        change["pinned"] = true.into();
        result.push_str("; the override is pinned");
    }
    let instance = &target.instance;
    let routes = change_routes(instance, "override", "PUT");
    // A node accepts an override without an instance if it is pinned, or exists already. The list
    // is read first, because the change may end the failover that has the instance.
    let is_absent = (target.pin || !has_key(client))
        && listed(client, instance).is_some_and(|it| it.is_empty());
    send_change(client, instance, &routes, &change.to_string())?;
    if is_absent {
        let (address, service) = (&instance.address, &instance.service);
        warn(&format!(
            "{} has no instance at {address}{}, so the override is stored but affects no traffic yet{}",
            service.service,
            ScopedName::from(&service.id()).scope(),
            near_instances(client, instance)
        ));
        if target.pin {
            // The instance may never have existed, so a confirmation would mislead.
            return Ok(Output::default());
        }
    }
    Ok(confirmation(instance, &result))
}

fn lift(client: &CommandClient, instance: &InstanceArgs) -> Result<Output, StatusError> {
    let before = (!has_key(client)).then(|| listed(client, instance)).flatten().unwrap_or_default();
    send_change(client, instance, &change_routes(instance, "lift", "DELETE"), "")?;
    if !before.is_empty() && before.iter().all(|it| !it.overridden) {
        let (address, service) = (&instance.address, &instance.service);
        let scope = ScopedName::from(&service.id()).scope();
        warn(&format!("{address} of {}{scope} had no override", service.service));
    }
    Ok(confirmation(instance, "has its override lifted"))
}

fn send_change(
    client: &CommandClient,
    instance: &InstanceArgs,
    routes: &Routes,
    body: &str,
) -> Result<(), StatusError> {
    match request(client, routes, body) {
        Err(StatusError::Refused(why))
            if why.contains(&OverrideRefusal::NoInstance.to_string()) =>
        {
            Err(StatusError::Refused(why + &near_instances(client, instance)))
        }
        response => client.confirmed(&response?).map(drop),
    }
}

/// The service's instances at the address, or `None` if the client cannot list them.
fn listed(client: &CommandClient, instance: &InstanceArgs) -> Option<Vec<InstanceJson<'static>>> {
    let (mut all, _) = fetch(client, &instance.service).ok()?;
    let address = instance.address.to_string();
    if all.iter().all(|it| it.address != address) {
        let remote = failovers(client, &instance.service.id());
        all.extend(remote.into_iter().flat_map(|it| it.instances));
    }
    all.retain(|it| it.address == address);
    Some(all)
}

/// The remote instances of a service. There are none if the node does not list them.
pub(super) fn failovers(client: &CommandClient, id: &DataInfoId) -> Vec<Failover<'static>> {
    let [name, instance_id, group] = [id.data_id(), id.instance_id(), id.group()].map(escaped);
    let path =
        format!("/api/instances/remote?service={name}&instanceId={instance_id}&group={group}");
    let list = client.request_json::<FailoverList<'_>>("GET", &path, "");
    list.map(|it| it.failovers).unwrap_or_default()
}

fn near_instances(client: &CommandClient, instance: &InstanceArgs) -> String {
    let wanted = ScopedName::from(&instance.service.id());
    let address = instance.address.to_string();
    let in_service = || {
        let (others, _) = fetch(client, &instance.service).unwrap_or_default();
        near_matches::among(&address, others.iter().map(|it| &it.address)).into()
    };
    first_hint(&[&|| client.near_services_at(&wanted, &address), &in_service, &|| {
        client.near_services(&wanted)
    }])
}

fn confirmation(instance: &InstanceArgs, result: &str) -> Output {
    let (address, service) = (&instance.address, &instance.service.service);
    Output::line(format!("Instance {address} of {service} {result}"))
}

/// The instances of a service, and the JSON in which they came.
pub(super) fn fetch(
    client: &CommandClient,
    service: &ServiceName,
) -> Result<(Vec<InstanceJson<'static>>, String), StatusError> {
    let (name, scope) = (escaped(&service.service), scope(service));
    let routes = Routes {
        admin: ("GET", format!("/api/instances?service={name}&{scope}")),
        v1: ("GET", format!("/v1/instances/{name}?{scope}")),
    };
    let json = request(client, &routes, "")?;
    Ok((client.parse::<InstanceList<'_>>(&json)?.instances, json))
}

fn list(
    client: &CommandClient,
    service: &ServiceName,
    as_json: bool,
) -> Result<Output, StatusError> {
    let (instances, json) = fetch(client, service)?;
    if instances.is_empty() {
        let wanted = ScopedName::from(&service.id());
        let (scope, near) = (wanted.scope(), client.near_services(&wanted));
        warn(&format!("{} has no instances{scope}{near}", service.service));
    }
    if as_json {
        return Ok(Output::json(&json));
    }
    Ok(instance_table(instances))
}

pub(super) fn instance_table(instances: Vec<InstanceJson<'_>>) -> Output {
    let rows = instances.into_iter().map(|it| {
        let metadata = it.metadata.iter().map(|(key, value)| format!("{key}={value}"));
        let kind = match (it.overridden, it.pinned) {
            (_, true) => "pinned",
            (true, false) => "yes",
            (false, false) => "-",
        };
        [
            it.address,
            state(it.enabled).to_owned(),
            if it.healthy { "healthy" } else { "unhealthy" }.to_owned(),
            it.weight.to_string(),
            kind.to_owned(),
            or_dash(it.app.into_owned()),
            or_dash(metadata.collect::<Vec<_>>().join(" ")),
        ]
    });
    let head = ["ADDRESS", "STATE", "HEALTH", "WEIGHT", "OVERRIDE", "APP", "METADATA"];
    table(head, rows)
}

fn list_overrides(
    client: &CommandClient,
    scope: &ScopeArgs,
    as_json: bool,
) -> Result<Output, StatusError> {
    // The command filters, because the other overrides give the hint for an empty result.
    let OverrideList::<Value> { overrides } =
        client.request_json("GET", "/api/instances/overrides", "")?;
    let parsed: Vec<InstanceOverride> = client.data(Some(overrides.clone().into()))?;
    let (selected, others): (Vec<_>, Vec<_>) =
        parsed.into_iter().zip(overrides).partition(|(it, _)| scope.includes(&it.id()));
    if selected.is_empty() {
        let wanted = ScopedName::service("", scope.instance_id(), &scope.group);
        let near = wanted.hint(others.iter().map(|(it, _)| ScopedName::from(&it.id())));
        warn(&format!("there are no overrides{}{near}", wanted.scope()));
    }
    if as_json {
        let overrides = Vec::from_iter(selected.iter().map(|(_, json)| json));
        return Ok(Output::json(&json!(OverrideList { overrides }).to_string()));
    }
    let rows = selected.into_iter().map(|(it, _)| {
        let id = it.id();
        let is_default = id == DataInfoId::new(&it.service, "", "");
        [
            if is_default { it.service } else { id.to_string() },
            it.address,
            it.enabled.map_or("-", state).to_owned(),
            or_dash(it.weight.map(|it| it.to_string()).unwrap_or_default()),
            if it.pinned { "yes" } else { "-" }.to_owned(),
            it.author,
            or_dash(metadata_edits(&it.metadata)),
        ]
    });
    let head = ["SERVICE", "ADDRESS", "STATE", "WEIGHT", "PINNED", "AUTHOR", "METADATA"];
    Ok(table(head, rows))
}

fn state(is_enabled: bool) -> &'static str {
    if is_enabled { "online" } else { "offline" }
}

fn or_dash(text: String) -> String {
    if text.is_empty() { "-".to_owned() } else { text }
}

fn metadata_edits(edits: &BTreeMap<String, Option<String>>) -> String {
    let edits = edits.iter().map(|(key, value)| match value {
        Some(value) => format!("{key}={value}"),
        None => format!("{key} removed"),
    });
    edits.collect::<Vec<_>>().join(", ")
}

fn scope(service: &ServiceName) -> String {
    let [group, instance_id] = [&*service.group, service.instance_id()].map(escaped);
    format!("group={group}&instanceId={instance_id}")
}

fn change_routes(instance: &InstanceArgs, admin_action: &str, v1_method: &'static str) -> Routes {
    let (name, scope) = (escaped(&instance.service.service), scope(&instance.service));
    let address = escaped(&instance.address.to_string());
    Routes {
        admin: (
            "POST",
            format!("/api/instances/{admin_action}?service={name}&address={address}&{scope}"),
        ),
        v1: (v1_method, format!("/v1/services/{name}/{address}/override?{scope}")),
    }
}

/// A key may be allowed to change an instance but not to list it, and a node logs each refusal.
fn has_key(client: &CommandClient) -> bool {
    client.token.as_ref().is_some_and(|it| it.reveal().contains(':'))
}

/// Sends a request to the API that admits this client, and returns the body of the response.
pub(super) fn request(
    client: &CommandClient,
    routes: &Routes,
    body: &str,
) -> Result<String, StatusError> {
    let send = |(method, path): &(&str, String)| client.send(method, path, body);
    let lacks_v1 = |response: &AdminResponse| response.status == 404 && !response.lacks_object();
    let accept_v1 = |response: AdminResponse| match response.message() {
        Some(message) if response.status == 404 => Err(StatusError::Refused(message)),
        _ => client.accept_and_warn(response, &routes.v1.1),
    };
    // A key tries `/v1` first, so that its commands are not logged as refused admin requests.
    if has_key(client) {
        let response = send(&routes.v1)?;
        if response.status == 403 || lacks_v1(&response) {
            // The key may have an admin role instead of permissions on the service.
            let other = send(&routes.admin)?;
            if !matches!(other.status, 403 | 404 | 501) {
                return other.accept(client, &routes.admin.1);
            }
        }
        return if lacks_v1(&response) {
            response.accept(client, &routes.v1.1)
        } else {
            accept_v1(response)
        };
    }
    let response = send(&routes.admin)?;
    let is_denied = matches!(response.status, 401 | 403) && client.token.is_none();
    if is_denied || matches!(response.status, 404 | 501) {
        let other = send(&routes.v1)?;
        if !lacks_v1(&other) {
            return accept_v1(other);
        }
    }
    response.accept(client, &routes.admin.1)
}
