//! The Nacos admin endpoints that list clients and move them to other nodes. Requests for these
//! paths on the Nacos port are handed over to this server.

pub mod moves;
mod registrations;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::http::params::canonical;
use rollcall_base::http::reply::ApiError;
use rollcall_core::persistent::Author;
use rollcall_core::query::{
    ConnectionRow, PageCursor, PublisherRow, Query, Selection, SharedPublisher, SubscriberRow,
};
use rollcall_io::http::HttpResponse;
use rollcall_protocol::message;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::Instance;
use serde_json::{Map, Value, json};

use super::rows::RowResponse;
use super::{ApiCall, discovery};
use crate::node::{AdminNode, QueryError};
use crate::queries::copies::OwnPublishers;
use crate::queries::gather;

pub use moves::move_clients;
use registrations::ClientNames;

/// A read-only endpoint of the Nacos admin API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NacosView {
    /// The details of this node's connections.
    Current,
    /// The number of clients on each node.
    Cluster,
    /// The connection ids.
    Clients,
    /// One connection.
    Client,
    /// The instances that a client registered.
    PublishedBy,
    /// The services that a client subscribes to.
    SubscribedBy,
    /// The clients that registered instances of a service.
    PublishersOf,
    /// The clients that subscribe to a service.
    SubscribersOf,
}

/// The default fraction by which a node may deviate from its share of clients.
const LOADER_FACTOR: f64 = 0.1;
/// The JSON before and after the result, in all but the oldest of these APIs.
const ENVELOPE: [&str; 2] = [r#"{"code":0,"message":"success","data":"#, "}"];

/// `/nacos/v2/core/loader/…`, `/nacos/v2/ns/client/…` and their version 3 equivalents.
pub async fn show(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
    view: NacosView,
) -> Result<HttpResponse, ApiError> {
    let is_bare = call.request.head.uri.path().starts_with("/nacos/v2/core/");
    let [prefix, suffix] = if is_bare { ["", ""] } else { ENVELOPE };
    let scope = ClientScope::parse(call, view)?;
    let members = match view {
        NacosView::Cluster => Some(members(&**node, call).await?),
        _ => None,
    };
    RowResponse::respond(node, async move |out| {
        out.raw(prefix).await;
        match (view, scope) {
            (NacosView::Cluster, _) => out.value(&members).await,
            (NacosView::Current, _) => current(out).await?,
            (NacosView::PublishedBy | NacosView::PublishersOf, ClientScope::Selected(of)) => {
                publishers(out, view, &of).await?;
            }
            (NacosView::SubscribedBy | NacosView::SubscribersOf, ClientScope::Selected(of)) => {
                let names = ClientNames::of(out, &of).await?;
                let query = |after| Query::Subscribers { selection: of.clone(), after };
                let write = async |out: &mut RowResponse, row: SubscriberRow| {
                    out.value(&names.subscriber(view, &row.registration)).await;
                };
                out.list(query, write).await?;
            }
            (_, ClientScope::One(address)) => one(out, address).await?,
            _ => clients(out).await?,
        }
        out.raw(suffix).await;
        Ok(())
    })
    .await
}

/// Writes the publishers of this node's clients, the leases that it serves, and the persistent instances of a service that it owns.
async fn publishers(
    out: &mut RowResponse,
    view: NacosView,
    of: &Selection,
) -> Result<(), QueryError> {
    let names = ClientNames::of(out, of).await?;
    let write = async |out: &mut RowResponse, row: PublisherRow| {
        out.value(&names.publisher(view, &row)).await;
    };
    let registered = |after| Query::Publishers { selection: of.clone(), after };
    let listed = |after| Query::StoredPublishers { selection: of.clone(), after };
    let has_client = |row: &PublisherRow| !is_persistent(row);
    out.raw("[").await;
    let mut count = out.filtered_rows("", registered, has_client, &write).await?;
    let own = OwnPublishers::read(&*out.node, of.clone()).await?;
    let leases = |after| Query::Leases(of.clone(), after);
    let is_current = |row: &SharedPublisher| !own.replaces(&row.data_info_id, &row.publisher);
    let write_lease =
        async |out: &mut RowResponse, row: SharedPublisher| write(out, row.into()).await;
    count += out.filtered_rows(separator(count), leases, is_current, write_lease).await?;
    if let Selection::DataInfoId(service) = of
        && out.node.slot_of(service).map(|(_, row)| row.owner)
            == out.node.cluster().map(|it| it.node)
    {
        out.filtered_rows(separator(count), listed, is_persistent, &write).await?;
    }
    out.raw("]").await;
    Ok(())
}

/// What precedes the next row of a list that has `count` rows.
fn separator(count: u64) -> &'static str {
    if count == 0 { "" } else { "," }
}

fn is_persistent(row: &PublisherRow) -> bool {
    let mut instances = row.boxes.iter().filter_map(|text| Instance::parse(text));
    row.registration.address == Author::ADDRESS && instances.any(|it| !it.ephemeral)
}

/// The clients that a request is about.
enum ClientScope {
    All,
    One(SocketAddr),
    Selected(Selection),
}

impl ClientScope {
    fn parse(call: &ApiCall, view: NacosView) -> Result<Self, ApiError> {
        let client = || client(call.params.required("clientId")?);
        Ok(match view {
            NacosView::Current | NacosView::Cluster | NacosView::Clients => Self::All,
            NacosView::Client => Self::One(client()?),
            NacosView::PublishedBy | NacosView::SubscribedBy => {
                let one = BTreeSet::from([client()?]);
                Self::Selected(Selection::Connections(Arc::new(one)))
            }
            NacosView::PublishersOf | NacosView::SubscribersOf => {
                let param = |name| call.params.value(name).unwrap_or_default();
                let namespace = Some(param("namespaceId")).filter(|it| *it != "public");
                let name = call.params.required("serviceName")?;
                let group = param("groupName");
                let id = DataInfoId::new(name, namespace.unwrap_or_default(), group);
                Self::Selected(Selection::DataInfoId(id))
            }
        })
    }
}

/// Parses the address in a connection id such as `1700000000000_10.0.0.7_51234`.
fn client(name: &str) -> Result<SocketAddr, ApiError> {
    let mut parts = name.rsplitn(3, '_');
    let address = parts.next().zip(parts.next());
    let address =
        address.and_then(|(port, ip)| Some((ip.parse::<IpAddr>().ok()?, port.parse().ok()?)));
    address.map(SocketAddr::from).ok_or_else(|| ApiError::Parameter {
        name: "clientId",
        why: message!(
            "parameter_client_id",
            "must be a connection id such as 1700000000000_10.0.0.7_51234, not {name:?}",
            name
        ),
    })
}

fn is_nacos(row: &ConnectionRow) -> bool {
    row.client_info.connection.is_some()
}

fn all_connections(after: PageCursor) -> Query {
    let address = None;
    Query::Connections { address, after }
}

async fn current(out: &mut RowResponse) -> Result<(), QueryError> {
    out.raw("{").await;
    let write = async |out: &mut RowResponse, row: ConnectionRow| {
        out.value(&row.client_info.connection).await;
        out.raw(":").await;
        out.value(&connection(&row)).await;
    };
    out.filtered_rows("", all_connections, is_nacos, write).await?;
    out.raw("}").await;
    Ok(())
}

async fn clients(out: &mut RowResponse) -> Result<(), QueryError> {
    out.raw("[").await;
    let write = async |out: &mut RowResponse, row: ConnectionRow| {
        out.value(&row.client_info.connection).await;
    };
    out.filtered_rows("", all_connections, is_nacos, write).await?;
    out.raw("]").await;
    Ok(())
}

/// Writes one connection, or null.
async fn one(out: &mut RowResponse, address: SocketAddr) -> Result<(), QueryError> {
    let query = |after| Query::Connections { address: Some(address), after };
    let write = async |out: &mut RowResponse, row: ConnectionRow| {
        let address = canonical(row.address);
        let client = json!({
            "clientId": row.client_info.connection,
            "ephemeral": true,
            "lastUpdatedTime": row.last_received_ms,
            "clientType": "connection",
            "connectType": "GRPC",
            "appName": app(&row),
            "version": row.client_info.client_version,
            "clientIp": address.ip(),
            "clientPort": address.port().to_string(),
        });
        out.value(&client).await;
    };
    let found = out.filtered_rows("", query, is_nacos, write).await?;
    if found == 0 {
        out.raw("null").await;
    }
    Ok(())
}

fn app(row: &ConnectionRow) -> &str {
    row.app.as_deref().unwrap_or("-")
}

fn connection(row: &ConnectionRow) -> Value {
    let labels = row.client_info.labels.iter();
    let labels = labels.map(|(name, value)| (name.to_string(), value.to_string().into()));
    let labels: Map<String, Value> = labels.collect();
    let label = |name: &str| labels.get(name).cloned().unwrap_or_default();
    let address = canonical(row.address);
    json!({
        "traced": false,
        "connected": true,
        "labels": labels,
        "metaInfo": {
            "connectType": "GRPC",
            "clientIp": address.ip(),
            "remoteIp": address.ip(),
            "remotePort": address.port(),
            "version": row.client_info.client_version,
            "connectionId": row.client_info.connection,
            "createTime": row.opened_ms,
            "lastActiveTime": row.last_received_ms,
            "appName": app(row),
            "tenant": label("tenant"),
            "namespaceId": label("tenant"),
            "labels": labels,
            "sdkSource": label("source") != "cluster",
            "clusterSource": label("source") == "cluster",
        },
    })
}

/// The number of clients of all protocols on each session node.
async fn members(node: &dyn AdminNode, call: &ApiCall) -> Result<Value, ApiError> {
    let clients = client_counts(node, call).await?;
    let counts: Vec<_> = clients.iter().filter_map(|(_, count)| *count).collect();
    let total = counts.iter().copied().fold(0, u64::saturating_add);
    let average = total as f64 / counts.len().max(1) as f64;
    let detail = clients.iter().filter_map(|(address, count)| {
        let text = (*count)?.to_string();
        let metric = json!({ "conCount": text, "sdkConCount": text });
        Some(json!({ "address": address, "metric": metric, "conCount": count, "sdkConCount": count }))
    });
    Ok(json!({
        "detail": detail.collect::<Vec<_>>(),
        "memberCount": clients.len(),
        "metricsCount": counts.len(),
        "completed": counts.len() == clients.len(),
        "max": counts.iter().max(),
        "min": counts.iter().min(),
        "avg": average.round() as u64,
        "threshold": average * (1.0 + LOADER_FACTOR),
        "total": total,
    }))
}

/// The host and client count of each session node, this node first.
async fn client_counts(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<Vec<(String, Option<u64>)>, ApiError> {
    let facts = node.facts();
    let local_count = gather::counts(node).await?.connections;
    let own = discovery::local_host(node, &facts, &call.request);
    let others = facts.peers.iter().filter(|other| other.roles.session);
    let others = others.map(|other| (other.host.clone(), other.connections));
    Ok(std::iter::once((own, Some(local_count))).chain(others).collect())
}
