//! JSON that is encoded while it is sent, so that a response holds no copy of an entry's content.

use std::mem;

use rollcall_base::http::reply;
use rollcall_core::gateway::{Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_io::http::{HttpBody, HttpResponse, Sink};
use serde_json::Value;

use super::responses::uncached;

/// How much of a text is escaped at a time.
const SLICE_BYTES: usize = limits::HTTP_CHUNK_BYTES / 4;

/// A response body that is being written.
pub(super) struct JsonBody {
    sink: Sink,
    piece: String,
}

impl JsonBody {
    /// Responds with the value that `write` produces, in the envelope of v2 and v3 if `is_wrapped`.
    pub(super) async fn respond(
        is_wrapped: bool,
        write: impl AsyncFnOnce(&mut Self) + 'static,
    ) -> Result<HttpResponse, Refusal> {
        let (start, end) = match is_wrapped {
            true => (r#"{"code":0,"message":"success","data":"#, "}"),
            false => ("", ""),
        };
        let body = HttpBody::produced(async move |sink| {
            let mut body = Self { sink, piece: start.to_owned() };
            write(&mut body).await;
            body.sink.send((body.piece + end).into()).await;
            Ok(())
        });
        let body = body.await.map_err(|it| Refusal::new(RefusalKind::Unavailable, it.0))?;
        Ok(uncached(reply::typed_body(reply::JSON, body)))
    }

    /// Appends text that is JSON already.
    pub(super) async fn raw(&mut self, json: &str) {
        self.piece += json;
        if self.piece.len() >= limits::HTTP_CHUNK_BYTES {
            self.sink.send(mem::take(&mut self.piece).into()).await;
            self.sink.flush().await;
            rt::yield_now().await;
        }
    }

    pub(super) async fn string(&mut self, mut text: &str) {
        self.piece.push('"');
        while !text.is_empty() {
            let end = (SLICE_BYTES..text.len()).find(|&at| text.is_char_boundary(at));
            let (slice, rest) = text.split_at(end.unwrap_or(text.len()));
            let quoted = serde_json::to_string(slice).expect("a string always serializes to JSON");
            self.raw(&quoted[1..quoted.len() - 1]).await;
            text = rest;
        }
        self.piece.push('"');
    }

    /// Appends an object that is not empty, with `texts` as further fields.
    pub(super) async fn object(&mut self, fields: &Value, texts: &[(&str, &str)]) {
        self.piece += &fields.to_string();
        self.piece.pop();
        for &(name, text) in texts {
            self.piece.extend([",\"", name, "\":"]);
            self.string(text).await;
        }
        self.raw("}").await;
    }
}
