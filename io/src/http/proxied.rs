//! The connections of trusted proxies. A PROXY protocol header names the client of a whole
//! connection. Without one, `X-Forwarded-For` names the client of each request.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_io::AsyncRead;
use hyper::StatusCode;
use hyper::header::{FORWARDED, HeaderValue};
use rollcall_cluster::admission::connections::{Admission, AppPermit};
use rollcall_protocol::proxy::{
    self, FORWARDED_FOR, HeaderProgress, ProxyHeaderError, ProxyHeaderReader,
};

use super::permits::HttpPermit;
use super::transport::{ConnectionOrigin, PeerKind};
use super::{HttpRefusal, RequestHead, ViaProxy};
use crate::runtime::TcpStream;

/// Enough for a header with the usual extensions.
const PEEK_BYTES: usize = 512;

impl From<ProxyHeaderError> for HttpRefusal {
    fn from(error: ProxyHeaderError) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error.to_string())
    }
}

/// Consumes the PROXY protocol header, if the peer is a trusted proxy and sends one. Returns the
/// bytes of a request that were consumed because they looked like the start of a header.
pub(super) async fn read_header(
    stream: &mut TcpStream,
    reader: &mut ProxyHeaderReader,
    origin: &mut ConnectionOrigin,
    permit: &HttpPermit,
) -> Result<Bytes, Option<HttpRefusal>> {
    let PeerKind::Proxy(admission) = &origin.kind else {
        return Ok(Bytes::new());
    };
    let mut scratch = [0; PEEK_BYTES];
    let client = loop {
        let Ok(len @ 1..) = stream.peek(&mut scratch).await else {
            return Err(None);
        };
        match reader.read(&scratch[..len]).map_err(HttpRefusal::from)? {
            HeaderProgress::Absent => return Ok(Bytes::copy_from_slice(reader.held())),
            HeaderProgress::Incomplete => consume(stream, &mut scratch[..len]).await.ok_or(None)?,
            HeaderProgress::Complete { taken, client } => {
                consume(stream, &mut scratch[..taken]).await.ok_or(None)?;
                break client;
            }
        }
    };
    origin.peer = client.unwrap_or(origin.peer);
    let _admitted = admit(admission, origin.peer, permit)?;
    origin.kind = PeerKind::Forwarded { _admitted };
    Ok(Bytes::new())
}

/// Reads bytes that were peeked at.
async fn consume(stream: &mut TcpStream, peeked: &mut [u8]) -> Option<()> {
    let read = poll_fn(|context| Pin::new(&mut *stream).poll_read(context, peeked)).await;
    (read.ok()? == peeked.len()).then_some(())
}

/// Sets `peer` to the client of a request, and applies the limits of its address. The request
/// counts as a connection of that client until the result is dropped.
pub(super) fn admit_request(
    head: &mut RequestHead,
    peer: &mut SocketAddr,
    origin: &ConnectionOrigin,
    permit: &HttpPermit,
) -> Result<Option<AppPermit>, HttpRefusal> {
    match &origin.kind {
        PeerKind::Client => Ok(None),
        PeerKind::Forwarded { .. } => {
            // Services never take a request with this header for a local one.
            head.headers.insert(FORWARDED, HeaderValue::from_static("by=unknown"));
            head.extensions.insert(ViaProxy);
            Ok(None)
        }
        PeerKind::Proxy(admission) => {
            let lines = head.headers.get_all(FORWARDED_FOR).iter().map(HeaderValue::as_bytes);
            let client = proxy::forwarded_client(admission.trusted_proxies(), origin.peer, lines);
            let Some(client) = client else {
                return permit.count_toward(origin.peer.ip(), true).map(|()| None);
            };
            *peer = client;
            head.extensions.insert(ViaProxy);
            admit(admission, client, permit).map(Some)
        }
    }
}

fn admit(
    admission: &Arc<Admission>,
    client: SocketAddr,
    permit: &HttpPermit,
) -> Result<AppPermit, HttpRefusal> {
    let admitted = admission
        .acquire_forwarded(client.ip())
        .map_err(|error| HttpRefusal::busy(error.to_string()))?;
    permit.count_toward(client.ip(), false)?;
    Ok(admitted)
}
