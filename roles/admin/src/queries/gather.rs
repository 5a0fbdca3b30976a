//! Queries all cores of this node and aggregates the results in bounded memory.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_cluster::stats::Stats;
use rollcall_core::access::cut_offs::ClientAccess;
use rollcall_core::access::cut_offs::LeaseClientId;
use rollcall_core::limits;
use rollcall_core::query::{
    ConfiguratorRow, ConnectionRow, CoreCounts, DataInfoIdRow, DatumRow, FailoverRow, PageCursor,
    PublisherRow, Query, QueryResult, ResultPage, Selection, SharedPublisher, SubscribedRow,
    SubscriberRow,
};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeId};
use rollcall_protocol::support::transfer_memory::TransferReservation;
use serde_json::Value;

use crate::node::{AdminNode, ClusterFacts, QueryError};

/// The counts summed over all cores.
pub async fn counts(node: &dyn AdminNode) -> Result<CoreCounts, QueryError> {
    let mut total = CoreCounts::default();
    for core in cores(node) {
        match node.query_core(core, Query::Counts).await? {
            QueryResult::Counts(counts) => total.add(&counts),
            other => return Err(unexpected_answer(core, &other)),
        }
    }
    Ok(total)
}

/// The counts of each member of the cluster, and the members that did not respond.
pub async fn member_counts(
    node: &dyn AdminNode,
    cluster: &ClusterFacts,
) -> (BTreeMap<NodeId, CoreCounts>, Vec<NodeId>) {
    // Send all queries before awaiting any.
    let members = cluster.nodes.iter();
    let pending: Vec<_> = members.map(|it| (it.id, node.counts_of(it.id))).collect();
    let (mut counts, mut silent) = (BTreeMap::new(), Vec::new());
    for (id, answer) in pending {
        let answer = answer.await;
        silent.extend(answer.is_none().then_some(id));
        counts.extend(answer.map(|answer| (id, answer)));
    }
    (counts, silent)
}

/// The clients of the leases that this node serves.
pub(crate) async fn lease_clients(
    node: &dyn AdminNode,
) -> Result<BTreeSet<LeaseClientId>, QueryError> {
    let mut clients = BTreeSet::new();
    let query = |after| Query::Leases(Selection::All, after);
    for_each(node, deadline(node), query, async |row: SharedPublisher| {
        clients.insert(LeaseClientId::of(&row.data_info_id, &row.publisher));
        Ok(())
    })
    .await?;
    Ok(clients)
}

/// The counters of each core.
pub async fn stats(node: &dyn AdminNode) -> Result<Vec<Stats>, QueryError> {
    let mut all = Vec::with_capacity(usize::from(node.facts().cores));
    for core in cores(node) {
        match node.query_core(core, Query::Stats).await? {
            QueryResult::Stats(stats) => all.push(*stats),
            other => return Err(unexpected_answer(core, &other)),
        }
    }
    if let Some(first) = all.first_mut() {
        first.memory_program = rollcall_io::host::program_bytes().unwrap_or_default();
        first.memory_buffers += node.facts().listings.reserved_bytes() as u64;
    }
    Ok(all)
}

/// Finds a datum on the one core that stores it.
pub(crate) async fn find_datum(
    node: &dyn AdminNode,
    id: &DataInfoId,
) -> Result<Option<DatumRow>, QueryError> {
    for core in cores(node) {
        let query = Query::Datum { data_info_id: id.clone() };
        if let QueryResult::Datum(Some(datum)) = node.query_core(core, query).await? {
            return Ok(Some(datum));
        }
    }
    Ok(None)
}

/// A row type that cores return in slices.
pub trait PagedRow: From<Self::Raw> {
    /// The type in which a core returns the row.
    type Raw;

    /// Extracts the slice, or returns an answer of another kind unchanged.
    fn slice_of(answer: QueryResult) -> Result<ResultPage<Self::Raw>, QueryResult>;
}

macro_rules! rows {
    ($($row:ty, $raw:ty = $variant:ident),* $(,)?) => { $(
        impl PagedRow for $row {
            type Raw = $raw;

            fn slice_of(answer: QueryResult) -> Result<ResultPage<$raw>, QueryResult> {
                match answer {
                    QueryResult::$variant(slice) => Ok(slice),
                    other => Err(other),
                }
            }
        }
    )* };
}

rows! {
    PublisherRow, SharedPublisher = Publishers,
    SharedPublisher, SharedPublisher = Publishers,
    SubscriberRow, SubscriberRow = Subscribers,
    SubscribedRow, SubscribedRow = Subscribed,
    ConfiguratorRow, ConfiguratorRow = Configurators,
    DataInfoIdRow, DataInfoIdRow = DataInfoIds,
    DatumRow, DatumRow = Datums,
    ConnectionRow, ConnectionRow = Connections,
    ClientAccess, ClientAccess = Access,
    FailoverRow, FailoverRow = Failovers,
}

/// The deadline of a response that starts now.
pub(crate) fn deadline(node: &dyn AdminNode) -> Instant {
    node.monotonic() + limits::HTTP_RESPONSE_TIMEOUT
}

/// Passes every row of every core to `each`, holding one slice at a time. Fails if `each` does, or
/// once `until` has passed.
pub async fn for_each<T: PagedRow>(
    node: &dyn AdminNode,
    until: Instant,
    query: impl Fn(PageCursor) -> Query,
    mut each: impl AsyncFnMut(T) -> Result<(), QueryError>,
) -> Result<(), QueryError> {
    for core in cores(node) {
        let mut next = Some(PageCursor::Start);
        while let Some(after) = next {
            let answer = node.query_core(core, query(after)).await?;
            let slice = T::slice_of(answer).map_err(|other| unexpected_answer(core, &other))?;
            for row in slice.rows {
                // A slow reader makes `each` wait, so check the deadline for every row.
                if node.monotonic() >= until {
                    return Err(too_slow());
                }
                each(row.into()).await?;
            }
            next = slice.next;
        }
    }
    Ok(())
}

/// The ids of this node's cores.
pub fn cores(node: &dyn AdminNode) -> impl Iterator<Item = CoreId> + use<> {
    (0..node.facts().cores).map(CoreId)
}

pub(crate) fn too_slow() -> QueryError {
    let limit = limits::HTTP_RESPONSE_TIMEOUT.as_secs();
    QueryError {
        core: None,
        why: message!(
            "response_timeout",
            "the response was not produced and read within {limit} s",
            limit
        ),
    }
}

pub(crate) fn large_response_busy() -> QueryError {
    QueryError {
        core: None,
        why: message!("large_response_busy", "another large response is in progress; retry"),
    }
}

/// Reserves the memory of rows that a response keeps until its client has read them.
pub(crate) fn reserve_rows(
    node: &dyn AdminNode,
    bytes: usize,
) -> Result<TransferReservation, QueryError> {
    let reserved = node.facts().listings.reserve(node.monotonic(), bytes);
    reserved.map_err(|_| large_response_busy())
}

/// Estimates the memory of parsed JSON. The parser has limited its depth.
pub(crate) fn json_memory_bytes(value: &Value) -> usize {
    let field_bytes = |(name, value): (&String, &Value)| {
        size_of::<String>() + name.len() + json_memory_bytes(value)
    };
    let content_bytes = match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(json_memory_bytes).sum(),
        Value::Object(fields) => fields.iter().map(field_bytes).sum(),
    };
    size_of::<Value>() + content_bytes
}

/// The error for an answer of the wrong kind.
pub(crate) fn unexpected_answer(core: CoreId, answer: &QueryResult) -> QueryError {
    let variant = match answer {
        QueryResult::Counts(_) => "counts",
        QueryResult::Publishers(_) => "publishers",
        QueryResult::Subscribers(_) => "subscribers",
        QueryResult::Subscribed(_) => "subscriptions",
        QueryResult::Configurators(_) => "configurators",
        QueryResult::DataInfoIds(_) => "ids",
        QueryResult::Datum(_) => "a datum",
        QueryResult::Datums(_) => "datums",
        QueryResult::Connections(_) => "connections",
        QueryResult::Stats(_) => "stats",
        QueryResult::Busiest(_) => "the busiest services",
        QueryResult::Topics(_) => "parts",
        QueryResult::Listed(_) => "a list",
        QueryResult::Names(_) | QueryResult::NameChanges(_) => "names",
        QueryResult::Listeners(_) | QueryResult::Listens(_) => "listeners",
        QueryResult::LackingSlots(_) => "slots",
        QueryResult::Totals(_) => "totals",
        QueryResult::Failovers(_) => "failovers",
        QueryResult::Access(_) => "permissions",
        QueryResult::Centers(_) => "data centers",
    };
    QueryError {
        core: Some(core),
        why: message!("unexpected_reply", "unexpected reply with {variant}", variant),
    }
}
