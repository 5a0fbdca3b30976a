//! Sends settings and configuration entries as JSON in chunks, so that a response copies no content.
//!
//! Unlike a `JsonStream`, it does not wait for the node's main loop, so a node that cannot join its
//! cluster can still be read.

use std::time::Duration;

use hyper::header::{CACHE_CONTROL, HeaderValue};
use rollcall_base::http::reply::{self, ApiError};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::meta::config_store::{ConfigKey, ConfigStore};
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::http::{HttpBody, HttpResponse, Interrupted, Sink};
use serde::Serialize;

use crate::config_store::record::ConfigRecord;

/// How much of a content is encoded at a time. A byte may take six.
const PIECE_BYTES: usize = 8 << 10;
/// The executor renews leases and serves other requests in a pause after this many chunks.
const CHUNKS_PER_PAUSE: usize = 8;
const PAUSE: Duration = Duration::from_millis(1);

pub(super) struct ChunkedJson {
    sink: Sink,
    buffer: Vec<u8>,
    chunks: usize,
    started_at: Instant,
}

/// The response that `write` produces while it is sent. It may hold secrets, so it is not cached.
pub(super) async fn respond(
    write: impl AsyncFnOnce(&mut ChunkedJson) -> Result<(), Interrupted> + 'static,
) -> Result<HttpResponse, ApiError> {
    let body = HttpBody::produced(move |sink| async move {
        let mut out =
            ChunkedJson { sink, buffer: Vec::new(), chunks: 0, started_at: Clock::monotonic() };
        write(&mut out).await?;
        out.sink.send(out.buffer.into()).await;
        Ok(())
    });
    let mut response = reply::typed_body(reply::JSON, body.await?);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

impl ChunkedJson {
    pub(super) fn push(&mut self, json: &str) {
        self.buffer.extend_from_slice(json.as_bytes());
    }

    pub(super) fn push_value(&mut self, value: &impl Serialize) {
        serde_json::to_writer(&mut self.buffer, value)
            .expect("strings, numbers and lists always serialize");
    }

    /// Adds an object without its closing brace, so that more fields can follow.
    pub(super) fn push_open(&mut self, object: &impl Serialize) {
        self.push_value(object);
        self.buffer.pop();
    }

    pub(super) async fn write_list(
        &mut self,
        before: &str,
        items: impl Iterator<Item = impl Serialize>,
    ) -> Result<(), Interrupted> {
        self.push(before);
        for (number, item) in items.enumerate() {
            self.push(if number > 0 { "," } else { "" });
            self.push_value(&item);
            self.flush_if_full().await?;
        }
        Ok(())
    }

    /// Writes an object with the further field `content`.
    pub(super) async fn write_with_content(
        &mut self,
        object: &impl Serialize,
        mut content: &str,
    ) -> Result<(), Interrupted> {
        self.push_open(object);
        self.push(",\"content\":\"");
        while !content.is_empty() {
            let (piece, rest) = content.split_at(content.floor_char_boundary(PIECE_BYTES));
            let quoted = serde_json::to_string(piece).expect("a string serializes");
            self.push(&quoted[1..quoted.len() - 1]);
            self.flush_if_full().await?;
            content = rest;
        }
        self.push("\"}");
        Ok(())
    }

    /// Writes the selected entries as records, with commas between them.
    pub(super) async fn write_records(
        &mut self,
        store: &ConfigStore,
        mut is_selected: impl FnMut(&ConfigKey) -> bool,
    ) -> Result<(), Interrupted> {
        let mut separator = "";
        for (entry, number) in store.iter().zip(1_usize..) {
            if number.is_multiple_of(limits::QUERY_SCAN_ENTRIES_MAX) {
                rt::sleep(PAUSE).await;
            }
            if is_selected(entry.key()) {
                self.push(std::mem::replace(&mut separator, ","));
                let mut record = ConfigRecord::of(entry);
                let content = std::mem::take(&mut record.content);
                self.write_with_content(&record, &content).await?;
            }
        }
        Ok(())
    }

    async fn flush_if_full(&mut self) -> Result<(), Interrupted> {
        if self.buffer.len() < limits::HTTP_CHUNK_BYTES {
            return Ok(());
        }
        self.sink.send(std::mem::take(&mut self.buffer).into()).await;
        self.chunks += 1;
        if self.chunks.is_multiple_of(CHUNKS_PER_PAUSE) {
            rt::sleep(PAUSE).await;
        }
        // A slow reader keeps replaced values in memory.
        if Clock::monotonic().since(self.started_at) >= limits::HTTP_RESPONSE_TIMEOUT {
            return Err(Interrupted("the response was not read in time".to_owned()));
        }
        Ok(())
    }
}
