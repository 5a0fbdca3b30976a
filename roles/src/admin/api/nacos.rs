//! The Nacos admin endpoints that list clients and move them to other nodes. Requests for these
//! paths on the Nacos port are handed over to this server.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_core::model::names::{DEFAULT_INSTANCE_ID, DataInfoId};
use rollcall_core::protocol::nacos::Instance;
use rollcall_core::query::{
    ConnectionRow, Cursor, PublisherRow, Query, RegistrationRow, Selection, SubscriberRow,
};
use rollcall_io::http::Response;
use serde_json::{Map, Value, json};

use super::{Asked, discovery};
use crate::admin::endpoint::{Move, View};
use crate::admin::gather::{self, Out};
use crate::admin::node::{Node, Unanswered};
use crate::admin::params;
use crate::admin::params::{Params, canonical};
use crate::admin::reply::{Problem, text};
use crate::runtime::messages::{Departure, Leaving};

/// The default fraction by which a node may exceed its share of clients.
const LOADER_FACTOR: f64 = 0.1;
/// The JSON before and after the result, in all but the oldest of these APIs.
const WRAPPED: [&str; 2] = [r#"{"code":0,"message":"success","data":"#, "}"];

/// `/nacos/v2/core/loader/…`, `/nacos/v2/ns/client/…` and their version 3 equivalents.
pub(in crate::admin) async fn show(
    node: &Rc<dyn Node>,
    asked: &Asked,
    view: View,
) -> Result<Response, Problem> {
    let is_bare = asked.request.head.uri.path().starts_with("/nacos/v2/core/");
    let [before, behind] = if is_bare { ["", ""] } else { WRAPPED };
    let meant = Meant::of(asked, view)?;
    let members = match view {
        View::Cluster => Some(members(&**node, asked).await?),
        _ => None,
    };
    Out::answer(node, async move |out| {
        out.raw(before).await;
        match (view, meant) {
            (View::Cluster, _) => out.value(&members).await,
            (View::Current, _) => current(out).await?,
            (View::PublishedBy | View::PublishersOf, Meant::Some(of)) => {
                let query = |after| Query::Publishers {
                    of: of.clone(),
                    after,
                };
                let write = async |out: &mut Out, row: PublisherRow| {
                    out.value(&publisher(view, &row)).await;
                };
                out.list(query, write).await?;
            }
            (View::SubscribedBy | View::SubscribersOf, Meant::Some(of)) => {
                let query = |after| Query::Subscribers {
                    of: of.clone(),
                    after,
                };
                let write = async |out: &mut Out, row: SubscriberRow| {
                    out.value(&subscriber(view, &row.registration)).await;
                };
                out.list(query, write).await?;
            }
            (_, Meant::One(address)) => one(out, address).await?,
            _ => clients(out).await?,
        }
        out.raw(behind).await;
        Ok(())
    })
    .await
}

/// The clients that a request is about.
enum Meant {
    All,
    One(SocketAddr),
    Some(Selection),
}

impl Meant {
    fn of(asked: &Asked, view: View) -> Result<Self, Problem> {
        let client = || client(asked.params.required("clientId")?);
        Ok(match view {
            View::Current | View::Cluster | View::Clients => Self::All,
            View::Client => Self::One(client()?),
            View::PublishedBy | View::SubscribedBy => {
                let one = BTreeSet::from([client()?]);
                Self::Some(Selection::Connections(Arc::new(one)))
            }
            View::PublishersOf | View::SubscribersOf => {
                let said = |name| asked.params.value(name).unwrap_or_default();
                let namespace = Some(said("namespaceId")).filter(|it| *it != "public");
                let name = asked.params.required("serviceName")?;
                let group = said("groupName");
                let id = DataInfoId::new(name, namespace.unwrap_or_default(), group);
                Self::Some(Selection::DataInfoId(id))
            }
        })
    }
}

/// Parses the address in a connection id such as `1700000000000_10.0.0.7_51234`.
fn client(name: &str) -> Result<SocketAddr, Problem> {
    let mut parts = name.rsplitn(3, '_');
    let address = parts.next().zip(parts.next());
    let address =
        address.and_then(|(port, ip)| Some((ip.parse::<IpAddr>().ok()?, port.parse().ok()?)));
    address
        .map(SocketAddr::from)
        .ok_or_else(|| Problem::Parameter {
            name: "clientId",
            why: format!(
                "must be a connection id such as 1700000000000_10.0.0.7_51234, not {name:?}"
            ),
        })
}

fn is_of_nacos(row: &ConnectionRow) -> bool {
    row.told.connection.is_some()
}

fn all_connections(after: Cursor) -> Query {
    let address = None;
    Query::Connections { address, after }
}

async fn current(out: &mut Out) -> Result<(), Unanswered> {
    out.raw("{").await;
    let write = async |out: &mut Out, row: ConnectionRow| {
        out.value(&row.told.connection).await;
        out.raw(":").await;
        out.value(&connection(&row)).await;
    };
    out.some_rows("", all_connections, is_of_nacos, write)
        .await?;
    out.raw("}").await;
    Ok(())
}

async fn clients(out: &mut Out) -> Result<(), Unanswered> {
    out.raw("[").await;
    let write = async |out: &mut Out, row: ConnectionRow| {
        out.value(&row.told.connection).await;
    };
    out.some_rows("", all_connections, is_of_nacos, write)
        .await?;
    out.raw("]").await;
    Ok(())
}

/// Writes one connection, or null.
async fn one(out: &mut Out, address: SocketAddr) -> Result<(), Unanswered> {
    let query = |after| Query::Connections {
        address: Some(address),
        after,
    };
    let write = async |out: &mut Out, row: ConnectionRow| {
        let address = canonical(row.address);
        let client = json!({
            "clientId": row.told.connection,
            "ephemeral": true,
            "lastUpdatedTime": row.heard_ms,
            "clientType": "connection",
            "connectType": "GRPC",
            "appName": app(&row),
            "version": row.told.client_version,
            "clientIp": address.ip(),
            "clientPort": address.port().to_string(),
        });
        out.value(&client).await;
    };
    let found = out.some_rows("", query, is_of_nacos, write).await?;
    if found == 0 {
        out.raw("null").await;
    }
    Ok(())
}

fn app(row: &ConnectionRow) -> &str {
    row.app.as_deref().unwrap_or("-")
}

fn connection(row: &ConnectionRow) -> Value {
    let labels = row.told.labels.iter();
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
            "version": row.told.client_version,
            "connectionId": row.told.connection,
            "createTime": row.opened_ms,
            "lastActiveTime": row.heard_ms,
            "appName": app(row),
            "tenant": label("tenant"),
            "labels": labels,
            "sdkSource": label("source") != "cluster",
            "clusterSource": label("source") == "cluster",
        },
    })
}

/// The Nacos name of a service.
fn service(id: &DataInfoId) -> Value {
    let namespace = match id.instance_id() {
        DEFAULT_INSTANCE_ID => "public",
        namespace => namespace,
    };
    json!({ "namespace": namespace, "group": id.group(), "serviceName": id.data_id() })
}

/// A client entry. Registration rows have no connection id, so the id's timestamp is 0; lookups
/// ignore it.
fn of_client(address: SocketAddr, ip: impl fmt::Display, port: u16) -> Value {
    let address = canonical(address);
    let client = format!("0_{}_{}", address.ip(), address.port());
    json!({ "clientId": client, "ip": ip.to_string(), "port": port })
}

fn publisher(view: View, row: &PublisherRow) -> Value {
    let registration = &row.registration;
    let instance = row.boxes.first().and_then(|text| Instance::parse(text));
    let Some(Instance {
        ip, port, cluster, ..
    }) = instance
    else {
        // A publisher of another protocol, whose data is not a Nacos instance.
        return service(&registration.data_info_id);
    };
    if view == View::PublishersOf {
        return of_client(registration.address, ip, port);
    }
    let mut published = service(&registration.data_info_id);
    published["registeredInstance"] = json!({ "ip": ip, "port": port, "cluster": cluster });
    published
}

fn subscriber(view: View, row: &RegistrationRow) -> Value {
    let address = canonical(row.address);
    if view == View::SubscribersOf {
        return of_client(address, address.ip(), address.port());
    }
    let mut subscribed = service(&row.data_info_id);
    subscribed["subscriberInfo"] = json!({ "app": row.app, "addr": address.to_string() });
    subscribed
}

/// The number of clients of all protocols on each session node.
async fn members(node: &dyn Node, asked: &Asked) -> Result<Value, Problem> {
    let clients = clients_of_all(node, asked).await?;
    let known: Vec<_> = clients.iter().filter_map(|(_, count)| *count).collect();
    let total = known.iter().copied().fold(0, u64::saturating_add);
    let average = total as f64 / known.len().max(1) as f64;
    let detail = clients.iter().filter_map(|(address, count)| {
        let count = (*count)?.to_string();
        let metric = json!({ "conCount": count, "sdkConCount": count });
        Some(json!({ "address": address, "metric": metric }))
    });
    Ok(json!({
        "detail": detail.collect::<Vec<_>>(),
        "memberCount": clients.len(),
        "metricsCount": known.len(),
        "completed": known.len() == clients.len(),
        "max": known.iter().max(),
        "min": known.iter().min(),
        "avg": average.round(),
        "threshold": average * (1.0 + LOADER_FACTOR),
        "total": total,
    }))
}

/// The host and client count of each session node, this node first.
async fn clients_of_all(
    node: &dyn Node,
    asked: &Asked,
) -> Result<Vec<(String, Option<u64>)>, Problem> {
    let facts = node.facts();
    let here = gather::counts(node).await?.connections;
    let own = discovery::own_host(node, &facts, &asked.request);
    let others = facts.others.iter().filter(|other| other.roles.session);
    let others = others.map(|other| (other.host.clone(), other.connections));
    Ok(std::iter::once((own, Some(here))).chain(others).collect())
}

/// `reloadCurrent`, `reloadClient` and `smartReloadCluster`.
pub(in crate::admin) async fn send_away(
    node: &dyn Node,
    asked: &Asked,
    which: Move,
) -> Result<Response, Problem> {
    // Parameters are in the query string or, in version 3, in a form.
    let body = std::str::from_utf8(&asked.request.body).ok();
    let form = Params::of_query(body);
    let said = |name| asked.params.value(name).or_else(|| form.value(name));
    let needed = |name| said(name).ok_or_else(|| Problem::missing(name));
    let to = said("redirectAddress");
    let to = to.map(|to| params::connection("redirectAddress", to));
    let to = to.transpose()?.map(|to| to.to_string().into());
    let who = match which {
        Move::One => Leaving::One(client(needed("connectionId")?)?),
        Move::DownTo => {
            let most = needed("count")?.parse::<u64>();
            let most = most.map_err(|_| Problem::Parameter {
                name: "count",
                why: "must be the number of clients to keep on this node".into(),
            })?;
            surplus(gather::counts(node).await?.connections, most as f64)
        }
        Move::ToShare => {
            let factor = said("loaderFactor");
            let factor = factor.and_then(|it| it.trim_end_matches('f').parse().ok());
            let clients = clients_of_all(node, asked).await?;
            let known: Vec<_> = clients.iter().filter_map(|(_, count)| *count).collect();
            let total = known.iter().copied().fold(0, u64::saturating_add);
            let share = total as f64 / known.len().max(1) as f64;
            let most = share * (1.0 + factor.unwrap_or(LOADER_FACTOR));
            surplus(gather::counts(node).await?.connections, most)
        }
    };
    node.send_away(Departure { who, to });
    Ok(match which {
        Move::ToShare => text("Ok"),
        Move::One | Move::DownTo => text("success"),
    })
}

fn surplus(clients: u64, most: f64) -> Leaving {
    let above = (clients as f64 - most).max(0.0);
    Leaving::Part {
        part: above / clients.max(1) as f64,
        before: u64::MAX,
    }
}
