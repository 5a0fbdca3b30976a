//! The answers about the nodes.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use rollcall_base::messages::catalog::MemberSelection;
use rollcall_base::process::release::Release;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_protocol::nacos::tools::nodes::{NacosMember, infer_ports};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde::{Deserialize, Serialize};

use super::context::{Context, Pieces};
use crate::node::{AdminNode, ClusterFacts};
use crate::peer_query::CatalogPeerQuery;
use crate::queries::copies::CopySources;
use crate::queries::peers::{ask, ask_all, peer_queries};
use crate::queries::scan::unavailable;
use crate::readiness;

peer_queries! {
    Report -> bincode(NodeReport) = Catalog(CatalogPeerQuery::Node);
}

/// What the cluster state does not say about a node.
#[derive(Serialize, Deserialize)]
pub(super) struct NodeReport {
    log_index: u64,
    nacos_port: Option<u16>,
}

impl NodeReport {
    pub(super) fn of(node: &dyn AdminNode) -> Self {
        Self {
            log_index: node.cluster().map_or(0, |it| it.log_index),
            nacos_port: node.facts().nacos_port,
        }
    }
}

/// Waits briefly for the changes that the leader has, because the caller's last write may have gone
/// through another node.
pub(super) async fn catch_up(node: &dyn AdminNode) {
    let leader =
        node.cluster().and_then(|cluster| cluster.leader.filter(|&leader| leader != cluster.node));
    let until = node.monotonic() + limits::CATALOG_CATCH_UP_TIMEOUT;
    let is_prompt = |&leader: &_| node.late_peers().late_at(node.monotonic(), leader).is_none();
    if let Some(leader) = leader.filter(is_prompt)
        && let Ok(report) = CopySources::new(node).ask(leader, Report).await
    {
        while node.monotonic() < until
            && node.cluster().is_some_and(|it| it.log_index < report.log_index)
        {
            rt::sleep(limits::CATALOG_RETRY_INTERVAL).await;
        }
    }
}

/// Waits briefly until the other session nodes have every change that this node has. They check
/// credentials without catching up, so a login could otherwise miss a user that was just created.
pub(super) async fn await_peers(node: &dyn AdminNode) {
    let Some(cluster) = node.cluster() else {
        return;
    };
    let sessions = cluster.nodes.iter().filter(|it| it.roles.session && it.id != cluster.node);
    let mut behind = BTreeSet::from_iter(sessions.map(|it| it.id));
    let wait = async {
        while !behind.is_empty() {
            for (peer, report) in ask_all(node, |it| behind.contains(&it.id), Report).await {
                if !report.is_ok_and(|it| it.log_index < cluster.log_index) {
                    behind.remove(&peer.id);
                }
            }
            if !behind.is_empty() {
                rt::sleep(limits::CATALOG_RETRY_INTERVAL).await;
            }
        }
    };
    rt::timeout(limits::CATALOG_CATCH_UP_TIMEOUT, wait).await;
}

/// The selected nodes. `local` is the address at which the caller reached this one.
pub(super) async fn list(
    context: &Context<'_>,
    selection: &MemberSelection,
    local: SocketAddr,
) -> Result<Pieces, Refusal> {
    if !context.sees_all() {
        let message = "permission denied: listing the nodes needs a key with an admin role";
        return Err(Refusal::new(RefusalKind::Denied, message));
    }
    let (node, api) = (context.node, context.request.api);
    let mut members = match node.cluster() {
        Some(cluster) => of_cluster(node, &cluster, local).await,
        None => vec![standalone(node, local)],
    };
    infer_ports(&mut members);
    members.sort_by_key(NacosMember::address);
    let this = || {
        let this = members.iter().find(|it| it.is_self);
        this.ok_or_else(|| unavailable("this node is not a member of the cluster"))
    };
    match selection {
        MemberSelection::Matching(prefix, state) => {
            let selected = members.iter().filter(|it| {
                it.address().starts_with(prefix) && state.is_none_or(|state| it.state == state)
            });
            context.value(&selected.map(|it| it.entry(api)).collect::<Vec<_>>())
        }
        MemberSelection::Addresses => {
            let up = members.iter().filter(|it| it.state == state(true));
            context.value(&up.map(NacosMember::address).collect::<Vec<_>>())
        }
        MemberSelection::This => context.value(&this()?.entry(api)),
        MemberSelection::ThisState => context.value(&this()?.state),
    }
}

fn standalone(node: &dyn AdminNode, local: SocketAddr) -> NacosMember {
    let facts = node.facts();
    let advertised = facts.advertise.map(|it| it.host);
    let host = advertised.unwrap_or_else(|| local.ip().to_canonical().to_string());
    NacosMember {
        name: None,
        host: bracketed(&host),
        port: Some(local.port()),
        state: state(readiness(node).unready_reason.is_none()),
        zone: Some(facts.zone),
        version: Some(env!("CARGO_PKG_VERSION").to_owned()),
        is_self: true,
    }
}

/// The session nodes that have a Nacos port, and the nodes that are down.
async fn of_cluster(
    node: &dyn AdminNode,
    cluster: &ClusterFacts,
    local: SocketAddr,
) -> Vec<NacosMember> {
    let sessions = cluster.nodes.iter().filter(|it| it.roles.session);
    let pending = sessions.map(|it| (it, ask(node, it.id, Report)));
    let mut members = Vec::new();
    for (record, report) in pending.collect::<Vec<_>>() {
        let port = report.await.ok().map(|it| it.nacos_port);
        if port == Some(None) {
            continue;
        }
        let is_self = record.id == cluster.node;
        let is_ready = if is_self {
            readiness(node).unready_reason.is_none()
        } else {
            !cluster.unready.contains(&record.id)
        };
        let address = record.advertised.clients.as_ref();
        members.push(NacosMember {
            name: Some(record.name.to_string()),
            host: host_of(address.unwrap_or(&record.advertised.links)),
            // The kernel chooses a port that is configured as 0.
            port: port.flatten().filter(|&port| port != 0).or(is_self.then_some(local.port())),
            state: state(is_ready),
            zone: Some(record.zone.to_string()),
            version: Some(Release::parse(record.release()).version.to_owned()),
            is_self,
        });
    }
    let down = cluster.unhealthy.iter().filter(|it| it.is_down);
    let down = down.filter(|down| cluster.nodes.iter().all(|it| it.id != down.id));
    members.extend(down.map(|it| NacosMember {
        name: Some(it.name.to_string()),
        host: host_of(&it.address),
        state: "DOWN",
        ..NacosMember::default()
    }));
    members
}

fn state(is_ready: bool) -> &'static str {
    if is_ready { "UP" } else { "SUSPICIOUS" }
}

fn host_of(address: &str) -> String {
    bracketed(address.rsplit_once(':').map_or(address, |(host, _)| host))
}

fn bracketed(host: &str) -> String {
    match host.trim_matches(['[', ']']) {
        host if host.contains(':') => format!("[{host}]"),
        host => host.to_owned(),
    }
}
