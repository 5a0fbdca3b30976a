//! Streams JSON from a data core, so that a response holds no copy of an entry's content.

use std::convert::Infallible;

use bytes::Bytes;
use rollcall_base::http::json_stream::{JsonStream, Pacing};
use rollcall_io::executor::rt;
use rollcall_io::http::{HttpResponse, Sink};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::responses::uncached;

/// Encodes no further chunk until the connection has sent the last one.
pub(super) struct ReaderPacing;

impl Pacing for ReaderPacing {
    type Error = Infallible;

    async fn send(&mut self, sink: &mut Sink, chunk: Bytes) -> Result<(), Infallible> {
        sink.send(chunk).await;
        sink.flush().await;
        rt::yield_now().await;
        Ok(())
    }
}

/// Responds with the value that `write` produces, in the envelope of v2 and v3 if `is_wrapped`.
pub(super) async fn respond(
    is_wrapped: bool,
    write: impl AsyncFnOnce(&mut JsonStream<ReaderPacing>) + 'static,
) -> Result<HttpResponse, Refusal> {
    let (start, end) = match is_wrapped {
        true => (r#"{"code":0,"message":"success","data":"#, "}"),
        false => ("", ""),
    };
    let response = JsonStream::respond(ReaderPacing, async move |out| {
        out.raw(start).await;
        write(out).await;
        out.raw(end).await;
    });
    response.await.map(uncached).map_err(|it| Refusal::new(RefusalKind::Unavailable, it.0))
}
