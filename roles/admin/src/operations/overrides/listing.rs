//! Reads the publishers of a service from its owner, or from a replica if the owner is silent.

use std::sync::Arc;

use rollcall_core::limits;
use rollcall_core::query::{ListedPublishers, Query, QueryResult, Selection};
use rollcall_meta_core::overrides::Registration;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::ServiceSettings;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_raft::database::encode;
use serde::{Deserialize, Serialize};

use crate::node::AdminNode;
use crate::operations::history::ListVersion;
use crate::operations::settings;
use crate::peer_query::{OverrideQuery, PeerError};
use crate::queries::copies::{CopySources, OwnPublishers};
use crate::queries::failovers;
use crate::queries::gather::{cores, find_datum};
use crate::queries::peers::{ask, peer_queries};

peer_queries! {
    OccupancyAt(of: DataInfoId, at: InstanceAddress, bytes: usize) -> bincode(Result<Occupancy, Refusal>)
        = Overrides(OverrideQuery::Occupancy(of, at, bytes));
    PublishersAt(of: DataInfoId, at: Option<InstanceAddress>)
        -> bincode(Result<Vec<Arc<Publisher>>, Refusal>) = Overrides(OverrideQuery::Publishers(of, at));
    ReplicatedAt(of: DataInfoId, at: Option<InstanceAddress>)
        -> bincode(Result<Vec<Arc<Publisher>>, Refusal>) = Overrides(OverrideQuery::ReplicatedPublishers(of, at));
    Room(of: DataInfoId, bytes: usize) -> bincode(bool) = Overrides(OverrideQuery::Room(of, bytes));
}

/// What the owner of a service knows about one address.
#[derive(Serialize, Deserialize)]
pub(super) struct Occupancy {
    pub(super) registrations: Vec<Registration>,
    /// Whether the list has room for the metadata that the query named.
    pub(super) has_room: bool,
}

/// Who has registered an address, and whether `metadata_bytes` can be added to its instances.
pub(super) async fn occupancy(
    node: &dyn AdminNode,
    service: &DataInfoId,
    address: &InstanceAddress,
    metadata_bytes: usize,
) -> Result<Occupancy, Refusal> {
    let Some(owner) = remote_owner(node, service) else {
        return local_occupancy(node, service, address, metadata_bytes).await;
    };
    let query = OccupancyAt(service.clone(), address.clone(), metadata_bytes);
    ask(node, owner, query)
        .await
        .map_err(|_| unavailable(message!("owner_unanswered", "its node did not respond")))?
}

/// The publishers of a service. With an address, the result has at least those of that instance.
pub async fn publishers(
    node: &dyn AdminNode,
    service: &DataInfoId,
    address: Option<&InstanceAddress>,
) -> Result<Vec<Arc<Publisher>>, Refusal> {
    let mut publishers = from_any_copy(node, service, address).await?;
    let own = OwnPublishers::read(node, Selection::DataInfoId(service.clone()))
        .await
        .map_err(|it| unavailable(it.to_message()))?;
    publishers.retain(|it| !own.replaces(service, it));
    publishers.extend(own.of(service).cloned());
    Ok(publishers)
}

async fn from_any_copy(
    node: &dyn AdminNode,
    service: &DataInfoId,
    address: Option<&InstanceAddress>,
) -> Result<Vec<Arc<Publisher>>, Refusal> {
    let mut sources = CopySources::new(node);
    while let Some((slot, row)) = node.slot_of(service) {
        let source = sources.choose(node.monotonic(), slot, &row).ok_or_else(|| {
            unavailable(message!("replicas_unanswered", "no node with a copy responded"))
        })?;
        let response = if sources.is_local(source) {
            Ok(from_own_copy(node, service, address).await)
        } else if source == row.owner {
            sources.ask(source, PublishersAt(service.clone(), address.cloned())).await
        } else {
            sources.ask(source, ReplicatedAt(service.clone(), address.cloned())).await
        };
        let result = match response {
            Ok(result) => result,
            Err(PeerError::TimedOut) => continue,
            Err(_) => Err(unavailable(message!("owner_unanswered", "its node did not respond"))),
        };
        match result {
            Err(refusal) if refusal.kind == RefusalKind::Unavailable => {
                sources.exclude(source, [slot]);
            }
            result => return result,
        }
    }
    from_own_copy(node, service, address).await
}

async fn from_own_copy(
    node: &dyn AdminNode,
    service: &DataInfoId,
    address: Option<&InstanceAddress>,
) -> Result<Vec<Arc<Publisher>>, Refusal> {
    let listed = local(node, service, address, 0).await?;
    // An isolated node also serves its own clients the lists that it has saved.
    if node.facts().is_isolated {
        return Ok(listed.publishers);
    }
    if_whole(listed)
}

fn if_whole(listed: ListedPublishers) -> Result<Vec<Arc<Publisher>>, Refusal> {
    if listed.is_complete {
        Ok(listed.publishers)
    } else {
        Err(unavailable(message!("service_moving", "the service is moving to another node")))
    }
}

/// Whether a service has had a publisher, as far as its owner remembers, or was created.
pub(super) async fn is_known(node: &dyn AdminNode, service: &DataInfoId) -> Result<bool, Refusal> {
    let version = match remote_owner(node, service) {
        Some(owner) => ask(node, owner, ListVersion(service.clone()))
            .await
            .map_err(|_| unavailable(message!("owner_unanswered", "its node did not respond")))?,
        None => match find_datum(node, service).await {
            Ok(datum) => datum.map(|it| it.version),
            Err(error) => return Err(unavailable(error.to_message())),
        },
    };
    if version > Some(DatumVersion::UNKNOWN.wire()) {
        return Ok(true);
    }
    let caught_up = settings::catch_up(node).await;
    caught_up.map_err(|error| Refusal::new(RefusalKind::Unavailable, error))?;
    Ok(node.meta().value(&ServiceSettings::id(service)).is_some())
}

/// Whether the list of a service can grow by `bytes`. It can unless its owner says otherwise.
pub async fn has_room(node: &dyn AdminNode, service: &DataInfoId, bytes: usize) -> bool {
    let Some(owner) = remote_owner(node, service) else {
        return has_local_room(node, service, bytes).await;
    };
    let query = Room(service.clone(), bytes);
    ask(node, owner, query).await.unwrap_or(true)
}

async fn has_local_room(node: &dyn AdminNode, service: &DataInfoId, bytes: usize) -> bool {
    let listed = local(node, service, None, bytes).await;
    listed.ok().is_none_or(|listed| listed.has_room)
}

/// Answers another node's query.
pub async fn answer(node: &dyn AdminNode, query: OverrideQuery) -> Option<Vec<u8>> {
    Some(match query {
        OverrideQuery::Occupancy(service, address, metadata_bytes) => {
            encode(&local_occupancy(node, &service, &address, metadata_bytes).await)
        }
        OverrideQuery::Publishers(service, address)
        | OverrideQuery::ReplicatedPublishers(service, address) => {
            let listed = local(node, &service, address.as_ref(), 0).await;
            encode(&listed.and_then(if_whole).and_then(within_peer_limit))
        }
        OverrideQuery::Room(service, bytes) => encode(&has_local_room(node, &service, bytes).await),
        OverrideQuery::Failovers(service) => return failovers::answer(node, service).await,
    })
}

fn within_peer_limit(publishers: Vec<Arc<Publisher>>) -> Result<Vec<Arc<Publisher>>, Refusal> {
    let limit = limits::HTTP_DIGEST_BYTES_MAX;
    if publishers.iter().map(|it| it.weight()).sum::<usize>() > limit {
        let message = message!(
            "instances_too_large_to_send",
            "the instances exceed the limit of {limit} bytes between nodes",
            limit
        );
        return Err(Refusal::new(RefusalKind::TooLarge, message));
    }
    Ok(publishers)
}

fn remote_owner(node: &dyn AdminNode, service: &DataInfoId) -> Option<NodeId> {
    let (_, row) = node.slot_of(service)?;
    Some(row.owner).filter(|&owner| node.cluster().is_some_and(|it| it.node != owner))
}

async fn local_occupancy(
    node: &dyn AdminNode,
    service: &DataInfoId,
    address: &InstanceAddress,
    metadata_bytes: usize,
) -> Result<Occupancy, Refusal> {
    let listed = local(node, service, Some(address), metadata_bytes).await?;
    Ok(Occupancy {
        registrations: Registration::all_at(address, listed.publishers.iter().map(Arc::as_ref)),
        has_room: listed.has_room,
    })
}

/// Asks every core, of which one stores the service.
async fn local(
    node: &dyn AdminNode,
    service: &DataInfoId,
    address: Option<&InstanceAddress>,
    metadata_bytes: usize,
) -> Result<ListedPublishers, Refusal> {
    let query =
        Query::Listed { data_info_id: service.clone(), address: address.cloned(), metadata_bytes };
    let answers = cores(node).map(|core| node.query_core(core, query.clone()));
    let mut empty = None;
    for answer in answers.collect::<Vec<_>>() {
        let answer = answer.await.map_err(|it| unavailable(it.to_message()))?;
        match answer {
            QueryResult::Listed(listed) if !listed.publishers.is_empty() || !listed.has_room => {
                return Ok(listed);
            }
            QueryResult::Listed(listed) if listed.is_complete => empty = Some(listed),
            _ => {}
        }
    }
    empty.ok_or_else(|| {
        unavailable(message!("service_moving", "the service is moving to another node"))
    })
}

fn unavailable(why: Message) -> Refusal {
    let message = message!(
        "instances_unavailable",
        "the instances of the service are not available: {why}; retry",
        why
    );
    Refusal::new(RefusalKind::Unavailable, message)
}
