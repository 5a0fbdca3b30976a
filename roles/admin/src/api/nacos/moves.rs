//! Moves clients to other nodes: the Nacos `reload` endpoints, and this node's part when any node
//! balances the cluster.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use rollcall_base::http::params::{self, Params};
use rollcall_base::http::reply::{self, ApiError};
use rollcall_core::sdk_answers::MoveCause;
use rollcall_core::worker::client_move::{ClientMove, MoveTarget, Redirect};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::balance::{Transfers, plan_transfers};
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::message;
use rollcall_protocol::model::names::NodeId;
use serde_json::json;

use super::{LOADER_FACTOR, client};
use crate::api::ApiCall;
use crate::node::{AdminNode, ClusterFacts, label};
use crate::peer_query::{BalanceQuery, PeerError};
use crate::queries::gather;
use crate::queries::peers::{ask, peer_queries};

/// Which clients to move to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NacosMove {
    /// Those above a given count.
    DownTo,
    /// One client.
    One,
    /// Those above this node's share.
    ToShare,
}

peer_queries! {
    Transfer(transfers: Transfers) -> json(bool) = Balance(BalanceQuery::Transfer(transfers));
    NacosListener -> json(Option<SocketAddr>) = Balance(BalanceQuery::NacosListener);
}

/// `reloadCurrent`, `reloadClient` and `smartReloadCluster`.
pub async fn move_clients(
    node: &dyn AdminNode,
    call: &ApiCall,
    which: NacosMove,
) -> Result<HttpResponse, ApiError> {
    // Parameters are in the query string or, in version 3, in a form.
    let form = Params::from_optional_form(call.headers(), &call.request.body)?;
    let param = |name| call.params.value(name).or_else(|| form.value(name));
    let required = |name| param(name).ok_or_else(|| ApiError::missing(name));
    let to = param("redirectAddress");
    let to = to.map(|to| params::connection("redirectAddress", to));
    let to = to.transpose()?.map(|to| to.to_string().into());
    let request = match which {
        NacosMove::One => ClientMove::One(client(required("connectionId")?)?, to),
        NacosMove::DownTo => {
            let kept = required("count")?.parse::<u64>();
            let kept = kept.map_err(|_| ApiError::Parameter {
                name: "count",
                why: message!(
                    "parameter_kept_clients",
                    "must be the number of clients to keep on this node"
                ),
            })?;
            let clients = gather::counts(node).await?.connections;
            let fraction = fraction(clients.saturating_sub(kept), clients);
            ClientMove::exactly(vec![Redirect { to, fraction }], MoveCause::Operator)
        }
        NacosMove::ToShare => {
            let factor = param("loaderFactor")
                .or(param("loaderFactorStr"))
                .map_or(Ok(LOADER_FACTOR), loader_factor)?;
            let is_done = match node.cluster() {
                Some(cluster) => balance_cluster(node, &cluster, factor).await,
                None => true,
            };
            return Ok(respond(call, is_done.then_some("Ok").ok_or("Fail")));
        }
    };
    node.move_clients(request);
    Ok(respond(call, Ok("success")))
}

/// Scripts get the bare word. In version 3, a client that asks for JSON gets an envelope. So does Nacos's
/// maintainer client, which asks only for a charset.
fn respond(call: &ApiCall, result: Result<&'static str, &'static str>) -> HttpResponse {
    let (code, message, word) = match result {
        Ok(word) => (0, "success", word),
        Err(word) => (30_000, "server error", word),
    };
    let head = &call.request.head;
    let has = |name: &str, value: &str| head.headers.get(name).is_some_and(|it| it == value);
    let wants_json = has("accept", "application/json") || has("accept-charset", "UTF-8");
    if wants_json && head.uri.path().starts_with("/nacos/v3/") {
        reply::json(&json!({"code": code, "message": message, "data": word}))
    } else {
        reply::text(word)
    }
}

/// Parses a number, also in Java's form `0.1f`.
fn loader_factor(text: &str) -> Result<f64, ApiError> {
    let factor = text.trim_end_matches('f').parse::<f64>().ok();
    let factor = factor.filter(|it| it.is_finite());
    factor.ok_or_else(|| ApiError::Parameter {
        name: "loaderFactor",
        why: message!("parameter_factor", "must be a number, not {text:?}", text),
    })
}

fn fraction(part: u64, clients: u64) -> f64 {
    part.min(clients) as f64 / clients.max(1) as f64
}

/// Balances the session nodes that accept clients and report their count. Returns false if a node
/// did not accept its transfers.
async fn balance_cluster(node: &dyn AdminNode, cluster: &ClusterFacts, tolerance: f64) -> bool {
    let leaving = cluster.slots.as_ref().map_or(&[][..], |it| &it.leaving);
    let takes_clients = |it: &&NodeRecord| {
        it.roles.session && !cluster.unready.contains(&it.id) && !leaving.contains(&it.id)
    };
    let members = cluster.nodes.iter().filter(takes_clients);
    let asked = members.clone().map(|it| (it.id, node.counts_of(it.id)));
    let mut counts = BTreeMap::new();
    for (id, answer) in asked.collect::<Vec<_>>() {
        counts.extend(answer.await.map(|counts| (id, counts.connections)));
    }
    let mut plan = plan_transfers(&counts, tolerance);
    let ordered = members.filter_map(|heavy| {
        let query = Transfer(plan.remove(&heavy.id)?);
        Some((heavy, ask(node, heavy.id, query)))
    });
    let mut is_done = true;
    for (heavy, answer) in ordered.collect::<Vec<_>>() {
        if answer.await.is_err() {
            tracing::warn!(
                target: "rollcall::cluster::clients",
                node = label(heavy),
                "cannot move the clients of a node that does not respond; call reloadCurrent on that node"
            );
            is_done = false;
        }
    }
    is_done
}

/// Answers the query of a node that balances clients, as JSON.
pub async fn answer(node: &dyn AdminNode, query: BalanceQuery) -> Option<Vec<u8>> {
    match query {
        BalanceQuery::Transfer(transfers) => {
            let clients = gather::counts(node).await.ok()?.connections;
            let redirects = redirects(node, &transfers, clients).await;
            node.move_clients(ClientMove::exactly(redirects, MoveCause::EvenLoad));
            serde_json::to_vec(&true).ok()
        }
        BalanceQuery::NacosListener => {
            let facts = node.facts();
            let listener = facts.nacos.map(|it| match it.ip() == facts.bolt.ip() {
                true => SocketAddr::from((Ipv4Addr::UNSPECIFIED, it.port())),
                false => it,
            });
            serde_json::to_vec(&listener).ok()
        }
    }
}

/// Turns the transfers of this node, which has this many clients, into redirects.
pub async fn redirects(node: &dyn AdminNode, transfers: &Transfers, clients: u64) -> Vec<Redirect> {
    let Some(cluster) = node.cluster() else {
        return Vec::new();
    };
    let asked = cluster.nodes.iter().filter_map(|light| {
        let fraction = fraction(*transfers.get(&light.id)?, clients);
        Some((light.id, fraction, ask(node, light.id, NacosListener)))
    });
    let mut redirects = Vec::new();
    for (id, fraction, answer) in asked.collect::<Vec<_>>() {
        let listener = match answer.await {
            Ok(listener) => listener,
            Err(PeerError::Undecodable) => None,
            // The node has not reported its listener. Like the server list, assume the port
            // of this node, unless both are on one host.
            Err(_) if host(&cluster, id) == host(&cluster, cluster.node) => None,
            Err(_) => (node.facts().nacos).map(|it| (Ipv4Addr::UNSPECIFIED, it.port()).into()),
        };
        let to = target(host(&cluster, id), listener);
        redirects.push(Redirect { to, fraction });
    }
    redirects
}

/// The host that a node advertises to clients.
fn host(cluster: &ClusterFacts, id: NodeId) -> Option<&str> {
    let node = cluster.nodes.iter().find(|it| it.id == id)?;
    Some(node.advertised.clients.as_deref()?.rsplit_once(':')?.0)
}

fn target(host: Option<&str>, listener: Option<SocketAddr>) -> MoveTarget {
    let listener = listener?;
    Some(match listener.ip().is_unspecified() {
        true => format!("{}:{}", host?, listener.port()).into(),
        false => listener.to_string().into(),
    })
}
