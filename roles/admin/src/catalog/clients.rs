//! The answers about clients, which need every session node, and for leases every data node.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_core::access::cut_offs::LeaseClientId;
use rollcall_core::persistent::Author;
use rollcall_core::query::{ConnectionRow, PageCursor, Query, Selection, SubscriberRow};
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::services::NacosSubscriber;
use rollcall_protocol::nacos::tools::{NacosPage, ToolApi};
use rollcall_protocol::refusal::Refusal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::context::{Context, Pieces};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::CatalogPeerQuery;
use crate::queries::gather::{self, deadline, for_each};
use crate::queries::peers::{PeerQuery, ask_all, peer_queries};
use crate::queries::scan::{core_failure, totals, unavailable};

peer_queries! {
    Subscribers(of: DataInfoId) -> bincode(BTreeSet<NacosSubscriber>)
        = Catalog(CatalogPeerQuery::Subscribers(of));
    Clients -> bincode(ClientCounts) = Catalog(CatalogPeerQuery::Clients);
}

/// The clients of one node.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ClientCounts {
    /// Bolt and gRPC connections.
    connected: u64,
    /// Clients that hold a subscription over HTTP or DNS.
    connectionless: u64,
    subscriptions: u64,
    publishers: u64,
    /// The clients of the leases that the node serves. Other nodes may serve further leases of the same clients.
    lease_clients: BTreeSet<LeaseClientId>,
}

/// One page of the subscribers of a service.
pub(super) async fn subscribers(
    context: &Context<'_>,
    service: &DataInfoId,
    page: NacosPage,
    is_this_node_only: bool,
) -> Result<Pieces, Refusal> {
    context.require(context.sees_addresses(service), service)?;
    let local = local_subscribers(context.node, service).await;
    let mut all = local.map_err(core_failure)?;
    if !is_this_node_only {
        for mut of_node in
            ask_each(context.node, |it| it.roles.session, Subscribers(service.clone())).await?
        {
            all.append(&mut of_node);
        }
    }
    let api = context.request.api;
    let entries = page.of(&all).map(|it| it.entry(service, api));
    let rows = [context.rows(entries).await?];
    let (fields, name) = match api {
        ToolApi::V1 | ToolApi::V2 => (json!({"count": all.len()}), "subscribers"),
        ToolApi::V3 => (page.v3_fields(all.len()), "pageItems"),
    };
    context.object(&fields, name, rows).await
}

/// The counts of `/ns/operator/metrics`. Only a caller that sees everything gets those of clients.
pub(super) async fn counts(context: &Context<'_>) -> Result<Pieces, Refusal> {
    let visibility = context.request.visibility;
    let counted = if context.sees_all() {
        totals::read_counters(context.node, visibility).await
    } else {
        None
    };
    let totals = match counted {
        Some(totals) => totals,
        None => {
            totals::read_services(&context.pacer, visibility, &|id| context.sees_service(id))
                .await?
        }
    };
    let mut counts =
        json!({"status": "UP", "serviceCount": totals.services, "instanceCount": totals.instances});
    if !context.sees_all() {
        return context.value(&counts);
    }
    let own = local_clients(context.node).await.map_err(core_failure)?;
    let others = ask_each(context.node, |it| it.roles.session || it.roles.data, Clients).await?;
    let total = |of: fn(&ClientCounts) -> u64| {
        let counts = others.iter().map(of);
        counts.fold(of(&own), u64::saturating_add)
    };
    let persistent = totals.into_persistent_count() as u64;
    let lease_clients = others.iter().chain([&own]).flat_map(|it| &it.lease_clients);
    let lease_clients = BTreeSet::from_iter(lease_clients).len() as u64;
    let connected = total(|it| it.connected);
    let connectionless = total(|it| it.connectionless).saturating_add(lease_clients);
    let clients = connected.saturating_add(connectionless);
    for (name, count) in [
        ("subscribeCount", total(|it| it.subscriptions)),
        ("clientCount", clients.saturating_add(persistent)),
        ("connectionBasedClientCount", connected),
        ("ephemeralIpPortClientCount", connectionless),
        ("persistentIpPortClientCount", persistent),
        ("responsibleInstanceCount", own.publishers),
        (
            "responsibleClientCount",
            own.connected + own.connectionless + own.lease_clients.len() as u64,
        ),
    ] {
        counts[name] = count.into();
    }
    context.value(&counts)
}

/// The subscribers of a service among this node's clients.
pub(super) async fn local_subscribers(
    node: &dyn AdminNode,
    service: &DataInfoId,
) -> Result<BTreeSet<NacosSubscriber>, QueryError> {
    let (until, mut by_connection) = (deadline(node), BTreeMap::new());
    let query =
        |after| Query::Subscribers { selection: Selection::DataInfoId(service.clone()), after };
    for_each(node, until, query, async |row: SubscriberRow| {
        let (address, app) = (row.registration.address, row.registration.app);
        // A client without a port only polls, and gets no pushes.
        if address.port() != 0 {
            let (ip, agent) = (address.ip().to_canonical(), None);
            by_connection.insert(address, NacosSubscriber { ip, app, agent });
        }
        Ok(())
    })
    .await?;
    if !by_connection.is_empty() {
        for_each(node, until, connections, async |row: ConnectionRow| {
            if let Some(subscriber) = by_connection.get_mut(&row.address) {
                subscriber.agent = row.client_info.client_version;
            }
            Ok(())
        })
        .await?;
    }
    Ok(by_connection.into_values().collect())
}

pub(super) async fn local_clients(node: &dyn AdminNode) -> Result<ClientCounts, QueryError> {
    let totals = gather::counts(node).await?;
    let mut counts = ClientCounts {
        subscriptions: totals.subscribers,
        publishers: totals.publishers,
        lease_clients: gather::lease_clients(node).await?,
        ..ClientCounts::default()
    };
    for_each(node, deadline(node), connections, async |row: ConnectionRow| {
        if row.protocol.starts_with("bolt") || row.client_info.connection.is_some() {
            counts.connected += 1;
        } else if row.address != Author::ADDRESS && row.publishers + row.subscribers > 0 {
            counts.connectionless += 1;
        }
        Ok(())
    })
    .await?;
    Ok(counts)
}

fn connections(after: PageCursor) -> Query {
    let address = None;
    Query::Connections { address, after }
}

/// The answers of all other nodes that are selected.
async fn ask_each<Q: PeerQuery>(
    node: &dyn AdminNode,
    is_selected: fn(&NodeRecord) -> bool,
    query: Q,
) -> Result<Vec<Q::Response>, Refusal> {
    let results = ask_all(node, is_selected, query).await;
    let responses = results.into_iter().map(|(peer, result)| {
        let name = peer.name;
        let why = || format!("node {name} did not respond");
        result.map_err(|_| unavailable(why()))
    });
    responses.collect()
}
