//! Sends the control executor's answer to a catalog query.

use bytes::Bytes;
use hyper::StatusCode;
use rollcall_base::http::reply;
use rollcall_base::messages::catalog::CatalogBody;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::http::{HttpBody, HttpResponse, Interrupted};
use rollcall_protocol::message::Message;

/// Sends a body between two texts. A long one goes in pieces, between which the core serves its
/// other clients.
pub(crate) async fn catalog_response(
    listing: CatalogBody,
    around: [&'static str; 2],
) -> HttpResponse {
    let [head, tail] = around.map(Bytes::from);
    if let Some(pieces) = listing.take_if_short() {
        return reply::typed(reply::JSON, [&head[..], &pieces.concat()[..], &tail[..]].concat());
    }
    let until = Clock::monotonic() + limits::HTTP_RESPONSE_TIMEOUT;
    let body = HttpBody::produced(async move |mut sink| {
        sink.send(head).await;
        while let Some(piece) =
            listing.next_piece().map_err(|it| Interrupted(Message::verbatim(it)))?
        {
            if Clock::monotonic() >= until {
                return Err(Interrupted(Message::verbatim("the response was read too slowly")));
            }
            sink.send(piece).await;
            rt::yield_now().await;
        }
        sink.send(tail).await;
        Ok(())
    });
    match body.await {
        Ok(body) => reply::typed_body(reply::JSON, body),
        Err(error) => reply::json_with(StatusCode::SERVICE_UNAVAILABLE, &error.0),
    }
}
