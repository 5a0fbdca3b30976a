//! Streams the rows of this node's cores into a response.

use std::rc::Rc;

use bytes::Bytes;
use rollcall_base::config::SofaFormat;
use rollcall_base::http::json_stream::{JsonStream, Pacing};
use rollcall_base::http::reply::{ApiError, JSON, typed_body};
use rollcall_core::limits;
use rollcall_core::query::{PageCursor, Query, RegistrationRow};
use rollcall_io::http::{HttpBody, HttpResponse, Interrupted, Sink};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message::ToMessage;
use serde::Serialize;

use crate::node::{AdminNode, QueryError};
use crate::queries::gather::{PagedRow, deadline, for_each, large_response_busy, too_slow};

/// A [`JsonStream`], with the node that supplies its rows and the form in which they are shown.
pub(super) struct RowResponse {
    json: JsonStream<MainLoopPacing>,
    pub(super) node: Rc<dyn AdminNode>,
    pub(super) until: Instant,
    /// Whether the caller may see registration ids.
    pub(super) shows_ids: bool,
    /// The format of registrations.
    pub(super) format: SofaFormat,
}

impl RowResponse {
    /// Starts a response whose body `write` produces.
    pub(super) async fn respond(
        node: &Rc<dyn AdminNode>,
        write: impl AsyncFnOnce(&mut Self) -> Result<(), QueryError> + 'static,
    ) -> Result<HttpResponse, ApiError> {
        let node = Rc::clone(node);
        let body = HttpBody::produced(async move |sink| {
            let until = deadline(&*node);
            let json = JsonStream::new(sink, MainLoopPacing { node: Rc::clone(&node), until });
            let mut out = Self { json, node, until, shows_ids: true, format: SofaFormat::V5 };
            let written = write(&mut out).await;
            out.check().and(written).map_err(abort)?;
            out.json.finish().await.map_err(abort)
        });
        Ok(typed_body(JSON, body.await?))
    }

    /// See [`JsonStream::raw`].
    pub(super) async fn raw(&mut self, json: &str) {
        self.json.raw(json).await;
    }

    /// See [`JsonStream::value`].
    pub(super) async fn value(&mut self, value: &impl Serialize) {
        self.json.value(value).await;
    }

    /// Fails if the response cannot be completed, so that no more rows are produced for it.
    pub(super) fn check(&self) -> Result<(), QueryError> {
        self.json.error().cloned().map_or(Ok(()), Err)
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
}

fn abort(error: QueryError) -> Interrupted {
    tracing::warn!(target: "rollcall::admin::gather", unanswered = %error, "HTTP response aborted");
    Interrupted(error.to_message())
}

/// Waits for a turn of the node's main loop after each chunk.
struct MainLoopPacing {
    node: Rc<dyn AdminNode>,
    until: Instant,
}

impl Pacing for MainLoopPacing {
    type Error = QueryError;

    async fn send(&mut self, sink: &mut Sink, mut chunk: Bytes) -> Result<(), QueryError> {
        // One publisher can expand to 50 MB of JSON, which a slow reader could pin for hours.
        let _permit = (chunk.len() > limits::HTTP_ROW_BYTES)
            .then(|| self.node.large_response_permit().ok_or_else(large_response_busy))
            .transpose()?;
        while !chunk.is_empty() {
            sink.send(chunk.split_to(chunk.len().min(limits::HTTP_ROW_BYTES))).await;
            self.node.yield_now().await;
            if self.node.monotonic() >= self.until {
                return Err(too_slow());
            }
        }
        Ok(())
    }
}
