//! Queries all cores of this node and aggregates or streams the results in bounded memory.

use std::rc::Rc;

use bytes::Bytes;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{CoreId, DataInfoId};
use rollcall_core::query::{
    Answer, ConfiguratorRow, ConnectionRow, Counts, Cursor, DataInfoIdRow, DatumRow, HeldPublisher,
    PublisherRow, Query, RegistrationRow, Slice, SubscribedRow, SubscriberRow,
};
use rollcall_core::stats::Stats;
use rollcall_io::http::{Body, Interrupted, Response, Sink};
use serde::Serialize;

use super::node::{Node, Unanswered};
use super::reply::{JSON, Problem, typed_body};

/// The counts summed over all cores.
pub(crate) async fn counts(node: &dyn Node) -> Result<Counts, Unanswered> {
    let mut total = Counts::default();
    for core in cores(node) {
        match node.ask(core, Query::Counts).await? {
            Answer::Counts(counts) => total.add(&counts),
            other => return Err(misunderstood(core, &other)),
        }
    }
    Ok(total)
}

/// The counters of each core.
pub(crate) async fn stats(node: &dyn Node) -> Result<Vec<Stats>, Unanswered> {
    let mut all = Vec::with_capacity(usize::from(node.facts().cores));
    for core in cores(node) {
        match node.ask(core, Query::Stats).await? {
            Answer::Stats(stats) => all.push(*stats),
            other => return Err(misunderstood(core, &other)),
        }
    }
    if let Some(first) = all.first_mut() {
        first.memory_program = rollcall_io::host::program_bytes().unwrap_or_default();
    }
    Ok(all)
}

/// Finds a datum on the one core that stores it.
pub(crate) async fn find_datum(
    node: &dyn Node,
    id: &DataInfoId,
) -> Result<Option<DatumRow>, Unanswered> {
    for core in cores(node) {
        let query = Query::Datum {
            data_info_id: id.clone(),
        };
        if let Answer::Datum(Some(datum)) = node.ask(core, query).await? {
            return Ok(Some(datum));
        }
    }
    Ok(None)
}

/// A row type that cores return in slices.
pub(crate) trait Row: From<Self::Told> {
    /// The type in which a core returns the row.
    type Told;

    /// Extracts the slice, or returns an answer of another kind unchanged.
    fn slice_of(answer: Answer) -> Result<Slice<Self::Told>, Answer>;
}

macro_rules! rows {
    ($($row:ty, $told:ty = $variant:ident),* $(,)?) => { $(
        impl Row for $row {
            type Told = $told;

            fn slice_of(answer: Answer) -> Result<Slice<$told>, Answer> {
                match answer {
                    Answer::$variant(slice) => Ok(slice),
                    other => Err(other),
                }
            }
        }
    )* };
}

rows! {
    PublisherRow, HeldPublisher = Publishers,
    HeldPublisher, HeldPublisher = Publishers,
    SubscriberRow, SubscriberRow = Subscribers,
    SubscribedRow, SubscribedRow = Subscribed,
    ConfiguratorRow, ConfiguratorRow = Configurators,
    DataInfoIdRow, DataInfoIdRow = DataInfoIds,
    DatumRow, DatumRow = Datums,
    ConnectionRow, ConnectionRow = Connections,
}

/// The deadline of a response that starts now.
pub(crate) fn deadline(node: &dyn Node) -> Instant {
    node.monotonic() + limits::HTTP_ANSWER_MAX
}

/// Passes every row of every core to `each`, holding one slice at a time. Fails if `each` does, or
/// once `until` has passed.
pub(crate) async fn for_each<T: Row>(
    node: &dyn Node,
    until: Instant,
    query: impl Fn(Cursor) -> Query,
    mut each: impl AsyncFnMut(T) -> Result<(), Unanswered>,
) -> Result<(), Unanswered> {
    for core in cores(node) {
        let mut next = Some(Cursor::Start);
        while let Some(after) = next {
            let answer = node.ask(core, query(after)).await?;
            let slice = T::slice_of(answer).map_err(|other| misunderstood(core, &other))?;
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
pub(super) fn cores(node: &dyn Node) -> impl Iterator<Item = CoreId> + use<> {
    (0..node.facts().cores).map(CoreId)
}

fn too_slow() -> Unanswered {
    let limit = limits::HTTP_ANSWER_MAX.as_secs();
    Unanswered {
        core: None,
        why: format!("the response was not produced and read within {limit} s"),
    }
}

fn one_at_a_time() -> Unanswered {
    Unanswered {
        core: None,
        why: "another large response is in progress; retry".to_owned(),
    }
}

/// The error for an answer of the wrong kind.
pub(super) fn misunderstood(core: CoreId, answer: &Answer) -> Unanswered {
    let variant = match answer {
        Answer::Counts(_) => "counts",
        Answer::Publishers(_) => "publishers",
        Answer::Subscribers(_) => "subscribers",
        Answer::Subscribed(_) => "subscriptions",
        Answer::Configurators(_) => "configurators",
        Answer::DataInfoIds(_) => "ids",
        Answer::Datum(_) => "a datum",
        Answer::Datums(_) => "datums",
        Answer::Connections(_) => "connections",
        Answer::Stats(_) => "stats",
        Answer::Busiest(_) => "the busiest services",
        Answer::Parts(_) => "parts",
    };
    Unanswered {
        core: Some(core),
        why: format!("unexpected reply with {variant}"),
    }
}

/// Writes a JSON response while it is being sent.
pub(super) struct Out {
    pub(super) node: Rc<dyn Node>,
    pub(super) until: Instant,
    sink: Sink,
    buffer: Vec<u8>,
    /// The error that aborts the response.
    broken: Option<Unanswered>,
    /// Whether the caller may see registration ids.
    pub(super) shows_ids: bool,
}

impl Out {
    /// Starts a JSON response whose body `write` produces incrementally.
    pub(super) async fn answer<W>(node: &Rc<dyn Node>, write: W) -> Result<Response, Problem>
    where
        W: AsyncFnOnce(&mut Self) -> Result<(), Unanswered> + 'static,
    {
        let node = Rc::clone(node);
        let body = Body::produced(async move |sink| {
            let mut out = Self {
                until: deadline(&*node),
                node,
                sink,
                buffer: Vec::new(),
                broken: None,
                shows_ids: true,
            };
            let written = write(&mut out).await;
            let written = out.broken.take().map_or(written, Err);
            written.map_err(|unanswered| {
                tracing::warn!(target: "rollcall::admin::gather", %unanswered, "HTTP response aborted");
                Interrupted(unanswered.to_string())
            })?;
            out.sink.send(out.buffer.into()).await;
            Ok(())
        });
        Ok(typed_body(JSON, body.await?))
    }

    /// Writes `text` without escaping it.
    pub(super) async fn raw(&mut self, text: &str) {
        self.buffer.extend_from_slice(text.as_bytes());
        self.pass_on().await;
    }

    /// Serializes a value.
    pub(super) async fn value(&mut self, value: &impl Serialize) {
        serde_json::to_writer(&mut self.buffer, value)
            .expect("strings, numbers and lists always serialize");
        self.pass_on().await;
    }

    /// Replaces the registration's id with an alias, unless the caller may see ids.
    pub(super) fn veil(&self, registration: &mut RegistrationRow) {
        if !self.shows_ids {
            registration.regist_id = registration.regist_id.alias();
        }
    }

    /// Writes all rows, separated by commas and preceded by `before` if there are any. Returns
    /// their number.
    pub(super) async fn rows<T: Row>(
        &mut self,
        before: &str,
        query: impl Fn(Cursor) -> Query,
        write: impl AsyncFnMut(&mut Self, T),
    ) -> Result<u64, Unanswered> {
        self.some_rows(before, query, |_| true, write).await
    }

    /// Like `rows`, for the rows that match a filter.
    pub(super) async fn some_rows<T: Row>(
        &mut self,
        before: &str,
        query: impl Fn(Cursor) -> Query,
        is_meant: impl Fn(&T) -> bool,
        mut write: impl AsyncFnMut(&mut Self, T),
    ) -> Result<u64, Unanswered> {
        let node = Rc::clone(&self.node);
        let (until, mut rows) = (self.until, 0);
        for_each(&*node, until, query, async |row| {
            if !is_meant(&row) {
                return Ok(());
            }
            self.raw(if rows == 0 { before } else { "," }).await;
            rows += 1;
            write(self, row).await;
            self.broken.take().map_or(Ok(()), Err)
        })
        .await?;
        Ok(rows)
    }

    /// Writes all rows as a JSON array.
    pub(super) async fn list<T: Row>(
        &mut self,
        query: impl Fn(Cursor) -> Query,
        write: impl AsyncFnMut(&mut Self, T),
    ) -> Result<(), Unanswered> {
        self.raw("[").await;
        self.rows("", query, write).await?;
        self.raw("]").await;
        Ok(())
    }

    async fn pass_on(&mut self) {
        if self.buffer.len() < limits::HTTP_CHUNK_BYTES {
            return;
        }
        let mut piece = Bytes::from(std::mem::take(&mut self.buffer));
        // One publisher can expand to 50 MB of JSON, which a slow reader could pin for hours.
        let is_long = piece.len() > limits::HTTP_ROW_BYTES;
        let place = is_long.then(|| self.node.whole_answer());
        if matches!(place, Some(None)) {
            self.broken = Some(one_at_a_time());
            return;
        }
        while !piece.is_empty() && self.broken.is_none() {
            let next = piece.split_to(piece.len().min(limits::HTTP_ROW_BYTES));
            self.sink.send(next).await;
            self.node.rest().await;
            if self.node.monotonic() >= self.until {
                self.broken = Some(too_slow());
            }
        }
    }
}
