//! Queries all cores of this node and aggregates or streams the results in bounded memory.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use rollcall_base::config::SofaFormat;
use rollcall_base::http::reply::{ApiError, JSON, typed_body};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{CoreId, DataInfoId, NodeId};
use rollcall_core::query::{
    ConfiguratorRow, ConnectionRow, CoreCounts, DataInfoIdRow, DatumRow, PageCursor, PublisherRow,
    Query, QueryResult, RegistrationRow, ResultPage, SharedPublisher, SubscribedRow, SubscriberRow,
};
use rollcall_core::stats::Stats;
use rollcall_core::support::transfer_memory::TransferReservation;
use rollcall_io::http::{HttpBody, HttpResponse, Interrupted, Sink};
use serde::Serialize;
use serde_json::Value;

use super::node::{AdminNode, ClusterFacts, QueryError};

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
pub(super) async fn member_counts(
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

/// The counters of each core.
pub(crate) async fn stats(node: &dyn AdminNode) -> Result<Vec<Stats>, QueryError> {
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
pub(crate) trait PagedRow: From<Self::Raw> {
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
}

/// The deadline of a response that starts now.
pub(crate) fn deadline(node: &dyn AdminNode) -> Instant {
    node.monotonic() + limits::HTTP_RESPONSE_TIMEOUT
}

/// Passes every row of every core to `each`, holding one slice at a time. Fails if `each` does, or
/// once `until` has passed.
pub(crate) async fn for_each<T: PagedRow>(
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
pub(super) fn cores(node: &dyn AdminNode) -> impl Iterator<Item = CoreId> + use<> {
    (0..node.facts().cores).map(CoreId)
}

pub(super) fn too_slow() -> QueryError {
    let limit = limits::HTTP_RESPONSE_TIMEOUT.as_secs();
    QueryError {
        core: None,
        why: format!("the response was not produced and read within {limit} s"),
    }
}

pub(super) fn large_response_busy() -> QueryError {
    QueryError { core: None, why: "another large response is in progress; retry".to_owned() }
}

/// Reserves the memory of rows that a response keeps until its client has read them.
pub(super) fn reserve_rows(
    node: &dyn AdminNode,
    bytes: usize,
) -> Result<TransferReservation, QueryError> {
    let reserved = node.facts().listings.reserve(node.monotonic(), bytes);
    reserved.map_err(|_| large_response_busy())
}

/// Estimates the memory of parsed JSON. The parser has limited its depth.
pub(super) fn json_memory_bytes(value: &Value) -> usize {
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
pub(super) fn unexpected_answer(core: CoreId, answer: &QueryResult) -> QueryError {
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
        QueryResult::Names(_) => "names",
        QueryResult::Listeners(_) => "listeners",
        QueryResult::LackingSlots(_) => "slots",
    };
    QueryError { core: Some(core), why: format!("unexpected reply with {variant}") }
}

/// Writes a JSON response while it is being sent.
pub(super) struct JsonStream {
    pub(super) node: Rc<dyn AdminNode>,
    pub(super) until: Instant,
    sink: Sink,
    buffer: Vec<u8>,
    /// The error that aborts the response.
    error: Option<QueryError>,
    /// Whether the caller may see registration ids.
    pub(super) shows_ids: bool,
    /// The format of registrations.
    pub(super) format: SofaFormat,
}

impl JsonStream {
    /// Starts a JSON response whose body `write` produces incrementally.
    pub(super) async fn respond<W>(
        node: &Rc<dyn AdminNode>,
        write: W,
    ) -> Result<HttpResponse, ApiError>
    where
        W: AsyncFnOnce(&mut Self) -> Result<(), QueryError> + 'static,
    {
        let node = Rc::clone(node);
        let body = HttpBody::produced(async move |sink| {
            let mut out = Self {
                until: deadline(&*node),
                node,
                sink,
                buffer: Vec::new(),
                error: None,
                shows_ids: true,
                format: SofaFormat::V5,
            };
            let written = write(&mut out).await;
            let written = out.error.take().map_or(written, Err);
            written.map_err(|error| {
                tracing::warn!(target: "rollcall::admin::gather", unanswered = %error, "HTTP response aborted");
                Interrupted(error.to_string())
            })?;
            out.sink.send(out.buffer.into()).await;
            Ok(())
        });
        Ok(typed_body(JSON, body.await?))
    }

    /// Writes `text` without escaping it.
    pub(super) async fn raw(&mut self, text: &str) {
        self.buffer.extend_from_slice(text.as_bytes());
        self.flush_if_full().await;
    }

    /// Serializes a value.
    pub(super) async fn value(&mut self, value: &impl Serialize) {
        serde_json::to_writer(&mut self.buffer, value)
            .expect("strings, numbers and lists always serialize");
        self.flush_if_full().await;
    }

    /// Fails if the response cannot be completed, so that no more rows are produced for it.
    pub(super) fn check(&mut self) -> Result<(), QueryError> {
        self.error.take().map_or(Ok(()), Err)
    }

    /// Replaces the registration's id with an alias, unless the caller may see ids.
    pub(super) fn redact_id(&self, registration: &mut RegistrationRow) {
        if !self.shows_ids {
            registration.regist_id = registration.regist_id.alias();
        }
    }

    /// Writes all rows, separated by commas and preceded by `before` if there are any. Returns
    /// their number.
    pub(super) async fn rows<T: PagedRow>(
        &mut self,
        before: &str,
        query: impl Fn(PageCursor) -> Query,
        write: impl AsyncFnMut(&mut Self, T),
    ) -> Result<u64, QueryError> {
        self.filtered_rows(before, query, |_| true, write).await
    }

    /// Like `rows`, for the rows that match a filter.
    pub(super) async fn filtered_rows<T: PagedRow>(
        &mut self,
        before: &str,
        query: impl Fn(PageCursor) -> Query,
        filter: impl Fn(&T) -> bool,
        mut write: impl AsyncFnMut(&mut Self, T),
    ) -> Result<u64, QueryError> {
        let node = Rc::clone(&self.node);
        let (until, mut rows) = (self.until, 0);
        for_each(&*node, until, query, async |row| {
            if !filter(&row) {
                return Ok(());
            }
            self.raw(if rows == 0 { before } else { "," }).await;
            rows += 1;
            write(self, row).await;
            self.check()
        })
        .await?;
        Ok(rows)
    }

    /// Writes all rows as a JSON array.
    pub(super) async fn list<T: PagedRow>(
        &mut self,
        query: impl Fn(PageCursor) -> Query,
        write: impl AsyncFnMut(&mut Self, T),
    ) -> Result<(), QueryError> {
        self.raw("[").await;
        self.rows("", query, write).await?;
        self.raw("]").await;
        Ok(())
    }

    async fn flush_if_full(&mut self) {
        if self.buffer.len() < limits::HTTP_CHUNK_BYTES {
            return;
        }
        let mut chunk = Bytes::from(std::mem::take(&mut self.buffer));
        // One publisher can expand to 50 MB of JSON, which a slow reader could pin for hours.
        let is_long = chunk.len() > limits::HTTP_ROW_BYTES;
        let permit = is_long.then(|| self.node.large_response_permit());
        if matches!(permit, Some(None)) {
            self.error = Some(large_response_busy());
            return;
        }
        while !chunk.is_empty() && self.error.is_none() {
            let next = chunk.split_to(chunk.len().min(limits::HTTP_ROW_BYTES));
            self.sink.send(next).await;
            self.node.yield_now().await;
            if self.node.monotonic() >= self.until {
                self.error = Some(too_slow());
            }
        }
    }
}
