//! Server discovery: the endpoints from which clients get the list of session servers.
//!
//! The format is exact. The Java client splits at `;` and `:`, reads a trailing newline as part of
//! the port, and trusts an empty list. Responses therefore have no newline, a zone without servers
//! gets all servers, and an IPv6 address is the last resort. `local_address` chooses this node's
//! own address.
//!
//! An unready node names itself last, but in every response: it serves the clients that reach no
//! other node.

mod local_address;

pub use local_address::DiscoveryWarnings;

use rollcall_base::http::reply::{ApiError, JSON, Produces, check_accept, json, text, typed};
use rollcall_io::host;
use rollcall_io::http::{HttpRequest, HttpResponse};

use super::ApiCall;
use crate::node::{AdminNode, DiscoveryPreference, NodeFacts, NodePhase};
use crate::queries::gather;

/// A session server in a discovery response.
#[derive(Debug, PartialEq, Eq)]
struct SessionServer {
    address: String,
    zone: String,
    /// `None` for this node, because only its cores know the count.
    connections: Option<u64>,
    preference: DiscoveryPreference,
    /// False only for this node. Unready peers are not named at all.
    is_ready: bool,
}

/// `/api/servers/query`: `host:port;host:port`.
pub async fn servers(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    Ok(text(joined(&servers_in_zone(node, call))))
}

/// `/api/servers/query.json`: the servers as a JSON list.
pub async fn servers_json(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let servers = servers_in_zone(node, call);
    Ok(json(&addresses(&servers)))
}

/// `/api/servers/queryWithWeight`: `host:port?weight=connections`; 6.x clients prefer the lower weight.
///
/// They compare servers in pairs, and never try one that outweighs all others, even if those are
/// unreachable. The two busiest ready servers therefore get the same weight.
pub async fn servers_with_weight(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let servers = servers_in_zone(node, call);
    // Clients need the other servers most when a core of this one does not respond.
    let local_count = gather::counts(node).await.map_or(0, |it| it.connections);
    let count = |server: &SessionServer| server.connections.unwrap_or(local_count);
    let mut counts = Vec::from_iter(servers.iter().filter(|it| it.is_ready).map(count));
    counts.sort_unstable();
    let highest = counts.iter().rev().take(2).min().copied().unwrap_or(local_count);
    let weighted = servers.iter().map(|server| {
        let weight =
            if server.is_ready { count(server).min(highest) } else { highest.saturating_add(1) };
        format!("{}?weight={weight}", server.address)
    });
    Ok(text(weighted.collect::<Vec<_>>().join(";")))
}

/// `/api/servers/dataCenter`: the servers of all zones.
pub async fn servers_of_data_center(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let servers = all_servers(node, &node.facts(), call);
    Ok(json(&addresses(&servers)))
}

/// `/api/servers/alive`: `OK` as text, or labelled as JSON if the client accepts only that.
pub async fn alive(_: &dyn AdminNode, call: &ApiCall) -> HttpResponse {
    let wants = |content| check_accept(call.headers(), content).is_ok();
    if !wants(Produces::Text) && wants(Produces::Json) { typed(JSON, "OK") } else { text("OK") }
}

/// `/api/servers/connectionNum`: the number of client connections to this node.
pub async fn connection_number(
    node: &dyn AdminNode,
    _: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let connections = gather::counts(node).await?.connections;
    Ok(text(connections.to_string()))
}

/// This node's host, without a port, as the caller can reach it. Used in lists of nodes.
pub(crate) fn local_host(node: &dyn AdminNode, facts: &NodeFacts, request: &HttpRequest) -> String {
    match local_address::choose(node, facts, request) {
        Ok(local) => local.host,
        Err(_) => request.local.ip().to_string(),
    }
}

fn joined(servers: &[SessionServer]) -> String {
    addresses(servers).join(";")
}

fn addresses(servers: &[SessionServer]) -> Vec<&str> {
    servers.iter().map(|server| server.address.as_str()).collect()
}

/// The servers of the requested zone, which defaults to this node's. If that zone has none, returns
/// those of all zones: a client cannot work without a server, and cannot tell the difference.
fn servers_in_zone(node: &dyn AdminNode, call: &ApiCall) -> Vec<SessionServer> {
    let facts = node.facts();
    let zone = call.params.value("zone").unwrap_or(&facts.zone).to_uppercase();
    let mut servers = all_servers(node, &facts, call);
    let unready = servers.pop_if(|it| !it.is_ready);
    keep_if_any(&mut servers, |it| it.zone.to_uppercase() == zone);
    keep_if_any(&mut servers, |it| it.preference != DiscoveryPreference::Last);
    preferred(servers).into_iter().chain(unready).collect()
}

/// Keeps the servers that match, or all of them if none matches.
fn keep_if_any(servers: &mut Vec<SessionServer>, predicate: impl Fn(&SessionServer) -> bool) {
    if servers.iter().any(&predicate) {
        servers.retain(predicate);
    }
}

/// If some servers have too few clients, returns only those, plus one random other server as a
/// fallback.
fn preferred(servers: Vec<SessionServer>) -> Vec<SessionServer> {
    let wants = |it: &SessionServer| it.preference == DiscoveryPreference::First;
    let (mut first, mut others): (Vec<_>, Vec<_>) = servers.into_iter().partition(wants);
    if first.is_empty() || others.is_empty() {
        first.append(&mut others);
        return first;
    }
    let chosen = host::random() % others.len() as u64;
    first.push(others.swap_remove(chosen as usize));
    first
}

/// All session servers that accept clients and serve the same data. This node is first, or last if
/// it is not ready.
fn all_servers(node: &dyn AdminNode, facts: &NodeFacts, call: &ApiCall) -> Vec<SessionServer> {
    // A client behind a tunnel can reach only the node at the tunnel's end.
    let is_tunnelled = local_address::tunnel(&call.request).is_some();
    let others = facts.peers.iter().filter(|other| other.roles.session);
    let others = others.filter(|_| !is_tunnelled);
    let others = others.map(|other| SessionServer {
        address: with_port(&other.host, other.bolt_port),
        zone: other.zone.clone(),
        // An unknown count is reported as this node's count, so that neither is preferred.
        connections: other.connections,
        preference: other.preference,
        is_ready: true,
    });
    let local = local_server(node, facts, call);
    let mut servers: Vec<_> = local.into_iter().chain(others).collect();
    servers.sort_by_key(|it| !it.is_ready);
    servers
}

/// This node, if it accepts clients and has an address that this client can reach.
fn local_server(node: &dyn AdminNode, facts: &NodeFacts, call: &ApiCall) -> Option<SessionServer> {
    if !facts.roles.session || facts.phase != NodePhase::Serving {
        return None;
    }
    let local = local_address::choose(node, facts, &call.request);
    call.warnings.log(facts, &call.request, &local);
    let local = local.ok()?;
    Some(SessionServer {
        address: with_port(&local.host, local.port),
        zone: facts.zone.clone(),
        connections: None,
        preference: facts.preference,
        is_ready: facts.unready_reason.is_none(),
    })
}

fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
