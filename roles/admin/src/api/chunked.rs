//! Sends settings and config entries as JSON in chunks, so that a response copies no content.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use rollcall_base::http::json_stream::{JsonStream, Pacing};
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::http::{HttpResponse, Sink};
use rollcall_protocol::machine::Instant;

use crate::config_store::record::ConfigRecord;

/// The executor renews leases and serves other requests in a pause after this many chunks.
const CHUNKS_PER_PAUSE: usize = 8;
const PAUSE: Duration = Duration::from_millis(1);

/// Pauses on a timer. It does not wait for the node's main loop, so a node that cannot join its
/// cluster can still be read.
pub(super) struct TimerPacing {
    chunks: usize,
    started_at: Instant,
}

impl Pacing for TimerPacing {
    type Error = &'static str;

    async fn send(&mut self, sink: &mut Sink, chunk: Bytes) -> Result<(), Self::Error> {
        sink.send(chunk).await;
        self.chunks += 1;
        if self.chunks.is_multiple_of(CHUNKS_PER_PAUSE) {
            rt::sleep(PAUSE).await;
        }
        // A slow reader keeps replaced values in memory.
        if Clock::monotonic().since(self.started_at) >= limits::HTTP_RESPONSE_TIMEOUT {
            return Err("the response was not read in time");
        }
        Ok(())
    }
}

/// The response that `write` produces while it is sent. It may hold secrets, so it is not cached.
pub(super) async fn respond(
    write: impl AsyncFnOnce(&mut JsonStream<TimerPacing>) + 'static,
) -> Result<HttpResponse, ApiError> {
    let pacing = TimerPacing { chunks: 0, started_at: Clock::monotonic() };
    let mut response = JsonStream::respond(pacing, write).await?;
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Writes records with commas between them.
pub(super) async fn write_records(
    out: &mut JsonStream<TimerPacing>,
    records: impl Iterator<Item = ConfigRecord>,
) {
    let mut separator = "";
    for mut record in records {
        if out.error().is_some() {
            return;
        }
        out.raw(std::mem::replace(&mut separator, ",")).await;
        let content = std::mem::take(&mut record.content);
        out.object(&record, &[("content", &content)]).await;
    }
}
