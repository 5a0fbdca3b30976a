//! Encodes JSON while it is sent, so that a response holds only one chunk of it.

use std::fmt::Display;

use bytes::Bytes;
use rollcall_core::limits;
use rollcall_io::http::{HttpBody, HttpResponse, Interrupted, Sink};
use rollcall_protocol::message::Message;
use serde::Serialize;

use super::reply;

/// How much of a text is escaped at a time. Escaping can turn one byte into six.
const SLICE_BYTES: usize = limits::HTTP_CHUNK_BYTES / 4;

/// How a long response shares its executor. A fast reader never blocks the producer, which would
/// otherwise occupy the executor until the end.
pub trait Pacing {
    /// Why a response is aborted.
    type Error: Display;

    /// Sends a chunk, and lets other tasks run.
    fn send(
        &mut self,
        sink: &mut Sink,
        chunk: Bytes,
    ) -> impl Future<Output = Result<(), Self::Error>>;
}

/// A response body that is being written. After an error, further output is discarded.
pub struct JsonStream<P: Pacing> {
    sink: Sink,
    pacing: P,
    buffer: Vec<u8>,
    error: Option<P::Error>,
}

impl<P: Pacing + 'static> JsonStream<P> {
    /// Starts a response whose body `write` produces.
    pub async fn respond(
        pacing: P,
        write: impl AsyncFnOnce(&mut Self) + 'static,
    ) -> Result<HttpResponse, Interrupted> {
        let body = HttpBody::produced(async move |sink| {
            let mut out = Self::new(sink, pacing);
            write(&mut out).await;
            out.finish().await.map_err(|error| Interrupted(Message::verbatim(error)))
        });
        Ok(reply::typed_body(reply::JSON, body.await?))
    }

    /// Starts a body, which [`Self::finish`] must end.
    pub fn new(sink: Sink, pacing: P) -> Self {
        Self { sink, pacing, buffer: Vec::new(), error: None }
    }

    /// Sends the last chunk, unless the response was aborted.
    pub async fn finish(mut self) -> Result<(), P::Error> {
        if let Some(error) = self.error {
            return Err(error);
        }
        self.sink.send(self.buffer.into()).await;
        Ok(())
    }

    /// The error that has aborted the response. A loop checks it to stop producing rows.
    pub fn error(&self) -> Option<&P::Error> {
        self.error.as_ref()
    }

    /// Writes text that is JSON already.
    pub async fn raw(&mut self, json: &str) {
        self.buffer.extend_from_slice(json.as_bytes());
        self.flush_if_full().await;
    }

    /// Serializes a value in one piece.
    pub async fn value(&mut self, value: &impl Serialize) {
        self.encode(value);
        self.flush_if_full().await;
    }

    /// Writes `before`, and then the values with commas between them.
    pub async fn values(&mut self, before: &str, values: impl Iterator<Item = impl Serialize>) {
        self.raw(before).await;
        for (index, value) in values.enumerate() {
            if self.error.is_some() {
                return;
            }
            self.buffer.extend((index > 0).then_some(b','));
            self.value(&value).await;
        }
    }

    /// Writes a string in slices, so that a long one is never copied as a whole.
    pub async fn string(&mut self, mut text: &str) {
        self.buffer.push(b'"');
        while !text.is_empty() && self.error.is_none() {
            let (slice, rest) = text.split_at(text.floor_char_boundary(SLICE_BYTES));
            let quoted = serde_json::to_string(slice).expect("a string always serializes");
            self.raw(&quoted[1..quoted.len() - 1]).await;
            text = rest;
        }
        self.buffer.push(b'"');
    }

    /// Writes an object without its closing brace, so that more fields can follow.
    pub fn open_object(&mut self, fields: &impl Serialize) {
        self.encode(fields);
        self.buffer.pop();
    }

    /// Writes an object that is not empty, with the long strings in `texts` as further fields.
    pub async fn object(&mut self, fields: &impl Serialize, texts: &[(&str, &str)]) {
        self.open_object(fields);
        for (name, text) in texts {
            self.buffer.push(b',');
            self.encode(name);
            self.buffer.push(b':');
            self.string(text).await;
        }
        self.raw("}").await;
    }

    fn encode(&mut self, value: &impl Serialize) {
        serde_json::to_writer(&mut self.buffer, value)
            .expect("strings, numbers and lists always serialize");
    }

    async fn flush_if_full(&mut self) {
        if self.buffer.len() < limits::HTTP_CHUNK_BYTES {
            return;
        }
        let chunk = std::mem::take(&mut self.buffer);
        if self.error.is_none() {
            self.error = self.pacing.send(&mut self.sink, chunk.into()).await.err();
        }
    }
}
