//! The paths of SOFARegistry 6.x that one session node answers for several: those under `zone`,
//! `checkVersion` and `queryDetail`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use rollcall_base::http::params;
use rollcall_base::http::reply::{self, ApiError, CommonResponse, GenericResponse};
use rollcall_core::limits;
use rollcall_core::query::{
    AdminCommand, ConnectionRow, Query, RegistrationRow, Selection, SharedPublisher, SubscriberRow,
};
use rollcall_io::executor::rt;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use serde::{Deserialize, Serialize};
use serde_json::{Map, json};

use super::{ApiCall, format, nodes};
use crate::Role;
use crate::node::{AdminNode, QueryError, label};
use crate::peer_query::OperatorQuery;
use crate::queries::gather;
use crate::queries::peers::{ask_all, peer_queries};

peer_queries! {
    Execute(command: AdminCommand) -> json(u64) = Operator(OperatorQuery::Execute(command));
    DisabledAddresses -> json(Vec<IpAddr>) = Operator(OperatorQuery::DisabledAddresses);
    DisabledVersion -> json(i64) = Operator(OperatorQuery::DisabledVersion);
    ServicesOf(ips: Vec<IpAddr>) -> json(ClientServices) = Operator(OperatorQuery::ClientServices(ips));
}

/// Which session nodes a request covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Those in the zone of this node.
    Zone,
    Cluster,
}

impl Reach {
    /// Selects the nodes for [`ask_all`].
    pub(super) fn of(self, node: &dyn AdminNode) -> impl Fn(&NodeRecord) -> bool {
        let zone = node.facts().zone;
        move |it| it.roles.session && (self == Self::Cluster || it.zone.eq_ignore_ascii_case(&zone))
    }

    /// The zones of the other session nodes. A lease has the zone of the node that has registered it.
    pub(super) fn omitted_zones(self, node: &dyn AdminNode) -> BTreeSet<String> {
        let (is_covered, nodes) =
            (self.of(node), node.cluster().into_iter().flat_map(|it| it.nodes));
        nodes
            .filter(|it| it.roles.session && !is_covered(it))
            .map(|it| it.zone.to_string())
            .collect()
    }
}

fn no_response(other: &NodeRecord) -> Message {
    let other = label(other);
    message!(
        "node_unanswered_or_old",
        "node {other} did not respond, or runs a version without this request",
        other
    )
}

/// Runs a command on the session nodes of this zone, and returns the number of affected
/// connections. The inner error names the nodes that did not confirm it.
pub(super) async fn execute_in_zone(
    node: &dyn AdminNode,
    command: AdminCommand,
) -> Result<Result<u64, Message>, ApiError> {
    let mut affected = node.execute(command.clone()).await?;
    let mut failures = Vec::new();
    // A node that only stores data may serve the leases of any zone.
    let (is_in_zone, ends_leases) = (Reach::Zone.of(node), command.drops_registrations());
    let is_selected =
        |it: &NodeRecord| is_in_zone(it) || ends_leases && it.roles.data && !it.roles.session;
    for (other, count) in ask_all(node, is_selected, Execute(command)).await {
        match count {
            Ok(count) => affected = affected.saturating_add(count),
            Err(_) => failures.push(no_response(&other)),
        }
    }
    Ok(match failures.join("; ") {
        why if why.is_empty() => Ok(affected),
        why => Err(message!("others_applied", "{why}; the other nodes applied the change", why)),
    })
}

/// The disabled addresses, as this node knows them.
pub(super) fn disabled_addresses(node: &dyn AdminNode) -> Vec<IpAddr> {
    node.meta().clients_off().map(|it| it.client.ip).collect()
}

/// `/api/clientManager/zone/queryClientOff`: the disabled addresses, by session node.
pub async fn disabled_by_node(node: &dyn AdminNode, call: &ApiCall) -> HttpResponse {
    let others = ask_all(node, Reach::Zone.of(node), DisabledAddresses).await;
    let own = node.facts().roles.session;
    let own = own.then(|| (node.cluster().map(|it| it.node), Some(disabled_addresses(node))));
    let others = others.into_iter().map(|(it, ips)| (Some(it.id), ips.ok()));
    let answers: BTreeMap<_, Option<Vec<IpAddr>>> = own.into_iter().chain(others).collect();
    let sessions = nodes::local(node, call, Role::Session);
    let entries = sessions.iter().filter_map(|session| {
        let ips = answers.get(&session.id)?;
        let entry = json!({ "success": ips.is_some(), "ips": ips });
        Some((nodes::key(session, &sessions).to_owned(), entry))
    });
    reply::json(&GenericResponse {
        success: true,
        message: None,
        data: entries.collect::<Map<_, _>>(),
    })
}

/// The version of the list of disabled clients that all cores of this node have applied.
pub(super) async fn applied_version(node: &dyn AdminNode) -> Result<i64, QueryError> {
    let version = node.meta().clients_off_version();
    // A core answers after it has applied the changes that were sent to it earlier.
    gather::counts(node).await?;
    Ok(version)
}

/// `/api/clientManager/persistence/checkVersion?version=`: succeeds when every session node has
/// applied this version of the list of disabled clients.
pub async fn check_version(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let text = call.params.required("version")?;
    let wanted: i64 = text.parse().map_err(|_| ApiError::Parameter {
        name: "version",
        why: message!("parameter_integer", "must be an integer, not {text:?}", text),
    })?;
    let deadline = node.monotonic() + limits::CHECK_VERSION_WAIT;
    let mut lagging = lagging_nodes(node, wanted).await?;
    while !lagging.is_empty() && node.monotonic() < deadline {
        rt::sleep(limits::CHECK_VERSION_INTERVAL).await;
        lagging = lagging_nodes(node, wanted).await?;
    }
    Ok(reply::json(&CommonResponse {
        success: lagging.is_empty(),
        message: Some(&lagging.join("; ")),
    }))
}

/// One sentence for each node that is not known to have this version.
async fn lagging_nodes(node: &dyn AdminNode, wanted: i64) -> Result<Vec<String>, QueryError> {
    let own = applied_version(node).await?;
    let own = (own < wanted).then(|| format!("this node has version {own}"));
    let others = ask_all(node, Reach::Cluster.of(node), DisabledVersion).await;
    let others = others.iter().filter_map(|(other, version)| match version {
        Ok(version) if *version >= wanted => None,
        Ok(version) => Some(format!("node {} has version {version}", label(other))),
        Err(_) => Some(no_response(other).into()),
    });
    Ok(own.into_iter().chain(others).collect())
}

type ServiceSets = BTreeMap<IpAddr, BTreeSet<String>>;

/// The services that the clients at some addresses publish and subscribe to.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ClientServices {
    #[serde(rename = "pubDataInfoIds")]
    published: ServiceSets,
    #[serde(rename = "subDataInfoIds")]
    subscribed: ServiceSets,
}

impl ClientServices {
    /// The services of this node's clients, including those of blacklisted subscribers, and of the leases that it serves.
    pub(super) async fn gather(node: &dyn AdminNode, ips: &[IpAddr]) -> Result<Self, QueryError> {
        let (until, ips) = (gather::deadline(node), BTreeSet::from_iter(ips));
        let mut connections = BTreeSet::new();
        let query = |after| Query::Connections { address: None, after };
        let each = async |row: ConnectionRow| {
            connections
                .extend(Some(row.address).filter(|it| ips.contains(&it.ip().to_canonical())));
            Ok(())
        };
        gather::for_each(node, until, query, each).await?;
        let (mut services, mut bytes) = (Self::default(), 0);
        let mut each = async |row: SharedPublisher| {
            let ip = std::net::SocketAddr::from(row.publisher.address).ip();
            if !ips.contains(&ip.to_canonical()) {
                return Ok(());
            }
            add(&mut services.published, &mut bytes, ip, row.data_info_id.to_string())
        };
        gather::for_each(node, until, |after| Query::Leases(Selection::All, after), &mut each)
            .await?;
        if connections.is_empty() {
            return Ok(services);
        }
        let of = Selection::Connections(Arc::new(connections));
        let query = |after| Query::Publishers { selection: of.clone(), after };
        gather::for_each(node, until, query, each).await?;
        let query = |after| Query::Subscribers { selection: of.clone(), after };
        let each = async |row: SubscriberRow| {
            let RegistrationRow { address, data_info_id, .. } = row.registration;
            let id = data_info_id.to_string();
            add(&mut services.subscribed, &mut bytes, address.ip(), id)
        };
        gather::for_each(node, until, query, each).await?;
        Ok(services)
    }

    fn merge(&mut self, other: Self) {
        let pairs =
            [(&mut self.published, other.published), (&mut self.subscribed, other.subscribed)];
        for (sets, more) in pairs {
            for (ip, ids) in more {
                sets.entry(ip).or_default().extend(ids);
            }
        }
    }
}

/// Adds a service and counts its size in `bytes`. Fails when the answer becomes too large.
fn add(
    sets: &mut ServiceSets,
    bytes: &mut usize,
    ip: IpAddr,
    id: String,
) -> Result<(), QueryError> {
    let length = id.len();
    if sets.entry(ip.to_canonical()).or_default().insert(id) {
        *bytes += length;
    }
    // The other half is for the JSON syntax.
    if *bytes > limits::HTTP_DIGEST_BYTES_MAX / 2 {
        let why = message!(
            "clients_too_many_services",
            "these clients have too many services; ask for fewer addresses"
        );
        return Err(QueryError { core: None, why });
    }
    Ok(())
}

/// `/digest/data/queryDetail?ips=`: the services of the clients at these addresses, on all nodes.
pub async fn services_of_clients(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let ips = params::ips("ips", call.params.required("ips")?)?;
    let mut services = ClientServices::gather(node, &ips).await?;
    for (other, answer) in
        ask_all(node, |it| it.roles.session || it.roles.data, ServicesOf(ips)).await
    {
        services.merge(answer.map_err(|_| ApiError::Unavailable { why: no_response(&other) })?);
    }
    let (format, settings) = (node.facts().sofa_format, node.meta());
    let subscribed = &mut services.subscribed;
    subscribed.retain(|ip, _| !format::hides_subscribers(format, &settings, *ip));
    Ok(reply::json(&GenericResponse { success: true, message: None, data: services }))
}
