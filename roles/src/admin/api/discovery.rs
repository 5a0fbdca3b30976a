//! Server discovery: the endpoints from which clients get the list of session servers.
//!
//! The format is exact. The Java client splits at `;` and `:`, reads a trailing newline as part of
//! the port, and trusts an empty list. Responses therefore have no newline, a zone without servers
//! gets all servers, and an IPv6 address is the last resort. `local_address` chooses this node's
//! own address.

mod own;

pub(in crate::admin) use own::Warnings;

use rollcall_io::host;
use rollcall_io::http::{Request, Response};

use super::Asked;
use crate::admin::gather;
use crate::admin::node::{Facts, Node, Phase, Welcome};
use crate::admin::reply::{JSON, Makes, Problem, check_accept, json, text, typed};

/// A session server in a discovery response.
#[derive(Debug, PartialEq, Eq)]
struct Server {
    address: String,
    zone: String,
    /// `None` for this node, because only its cores know the count.
    connections: Option<u64>,
    welcome: Welcome,
}

/// `/api/servers/query`: `host:port;host:port`.
pub(in crate::admin) fn servers(node: &dyn Node, asked: &Asked) -> Result<Response, Problem> {
    Ok(text(joined(&of_zone(node, asked))))
}

/// `/api/servers/query.json`: the servers as a JSON list.
pub(in crate::admin) fn servers_json(node: &dyn Node, asked: &Asked) -> Result<Response, Problem> {
    let servers = of_zone(node, asked);
    Ok(json(&addresses(&servers)))
}

/// `/api/servers/queryWithWeight`: `host:port?weight=connections`; 6.x clients prefer the lower weight.
pub(in crate::admin) async fn servers_with_weight(
    node: &dyn Node,
    asked: &Asked,
) -> Result<Response, Problem> {
    let servers = of_zone(node, asked);
    let here = gather::counts(node).await?.connections;
    let weighted = servers.iter().map(|server| {
        let weight = server.connections.unwrap_or(here);
        format!("{}?weight={weight}", server.address)
    });
    Ok(text(weighted.collect::<Vec<_>>().join(";")))
}

/// `/api/servers/dataCenter`: the servers of all zones.
pub(in crate::admin) fn servers_of_data_center(
    node: &dyn Node,
    asked: &Asked,
) -> Result<Response, Problem> {
    let servers = all(node, &node.facts(), asked);
    Ok(json(&addresses(&servers)))
}

/// `/api/servers/alive`: `OK` as text, or labelled as JSON if the client accepts only that.
pub(in crate::admin) fn alive(asked: &Asked) -> Response {
    let wants = |makes| check_accept(asked.headers(), makes).is_ok();
    if !wants(Makes::Text) && wants(Makes::Json) {
        typed(JSON, "OK")
    } else {
        text("OK")
    }
}

/// `/api/servers/connectionNum`: the number of client connections to this node.
pub(in crate::admin) async fn connection_number(node: &dyn Node) -> Result<Response, Problem> {
    let connections = gather::counts(node).await?.connections;
    Ok(text(connections.to_string()))
}

/// This node's host, without a port, as the caller can reach it. Used in lists of nodes.
pub(in crate::admin) fn own_host(node: &dyn Node, facts: &Facts, request: &Request) -> String {
    match own::named(node, facts, request) {
        Ok(named) => named.host,
        Err(_) => request.local.ip().to_string(),
    }
}

fn joined(servers: &[Server]) -> String {
    addresses(servers).join(";")
}

fn addresses(servers: &[Server]) -> Vec<&str> {
    servers
        .iter()
        .map(|server| server.address.as_str())
        .collect()
}

/// The servers of the requested zone, which defaults to this node's. If that zone has none, returns
/// those of all zones: a client cannot work without a server, and cannot tell the difference.
fn of_zone(node: &dyn Node, asked: &Asked) -> Vec<Server> {
    let facts = node.facts();
    let zone = asked
        .params
        .value("zone")
        .unwrap_or(&facts.zone)
        .to_uppercase();
    let mut servers = all(node, &facts, asked);
    keep_if_any(&mut servers, |it| it.zone.to_uppercase() == zone);
    keep_if_any(&mut servers, |it| it.welcome != Welcome::Last);
    welcoming(servers)
}

/// Keeps the servers that match, or all of them if none matches.
fn keep_if_any(servers: &mut Vec<Server>, is_so: impl Fn(&Server) -> bool) {
    if servers.iter().any(&is_so) {
        servers.retain(is_so);
    }
}

/// If some servers have too few clients, returns only those, plus one random other server as a
/// fallback.
fn welcoming(servers: Vec<Server>) -> Vec<Server> {
    let wants = |it: &Server| it.welcome == Welcome::First;
    let (mut first, mut others): (Vec<_>, Vec<_>) = servers.into_iter().partition(wants);
    if first.is_empty() || others.is_empty() {
        first.append(&mut others);
        return first;
    }
    let chosen = host::random() % others.len() as u64;
    first.push(others.swap_remove(chosen as usize));
    first
}

/// All session servers that accept clients and serve the same data, this node first.
fn all(node: &dyn Node, facts: &Facts, asked: &Asked) -> Vec<Server> {
    // A client behind a tunnel can reach only the node at the tunnel's end.
    let is_tunnelled = own::tunnel(&asked.request).is_some();
    let others = facts.others.iter().filter(|other| other.roles.session);
    let others = others.filter(|_| !is_tunnelled);
    let others = others.map(|other| Server {
        address: with_port(&other.host, other.bolt_port),
        zone: other.zone.clone(),
        // An unknown count is reported as this node's count, so that neither is preferred.
        connections: other.connections,
        welcome: other.welcome,
    });
    this(node, facts, asked).into_iter().chain(others).collect()
}

/// This node, if it accepts clients and has an address that this client can reach.
fn this(node: &dyn Node, facts: &Facts, asked: &Asked) -> Option<Server> {
    if !facts.roles.session || facts.phase != Phase::Serving {
        return None;
    }
    let named = own::named(node, facts, &asked.request);
    asked.warnings.tell(facts, &asked.request, &named);
    let named = named.ok()?;
    Some(Server {
        address: with_port(&named.host, named.port),
        zone: facts.zone.clone(),
        connections: None,
        welcome: facts.welcome,
    })
}

fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
