//! The refusals of the server itself: those for limits, timeouts and invalid heads.

use std::net::Shutdown;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use rollcall_protocol::refusal::RefusalKind;
use socket2::SockRef;

use super::{HttpBody, HttpResponse, head};
use crate::runtime::TcpStream;
use crate::sockets::stream::shut_down;

/// Why the server refused a request or closed a connection.
#[derive(Debug)]
pub struct HttpRefusal {
    /// The status of the response, if one can still be sent.
    pub status: StatusCode,
    /// The reason, for the client and the log.
    pub message: String,
}

impl HttpRefusal {
    /// `message` must need no escaping in JSON.
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { status, message }
    }

    pub(super) fn busy(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// The response, which closes the connection.
    pub(super) fn response(&self) -> HttpResponse {
        let mut response = HttpResponse::new(HttpBody::whole(self.json()));
        *response.status_mut() = self.status;
        let json = HeaderValue::from_static("application/json");
        response.headers_mut().insert(CONTENT_TYPE, json);
        head::close_after(&mut response);
        response
    }

    /// The response as bytes, for a connection that hyper does not serve.
    pub(super) fn serialize(&self) -> Bytes {
        let (mut response, json) = (self.response(), self.json());
        let headers = response.headers_mut();
        headers.insert(CONTENT_LENGTH, json.len().into());
        head::complete_response(&mut response);
        (head::serialize_response(&response) + &json).into()
    }

    /// Refuses a new socket, which has room for the response. If not, the client just sees the close.
    pub(super) fn send_and_shut_down(&self, stream: &TcpStream) {
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        let _ = SockRef::from(stream).send_with_flags(&self.serialize(), flags);
        shut_down(stream, Shutdown::Both);
    }

    fn json(&self) -> String {
        let code = RefusalKind::from_http_status(self.status.as_u16()).as_str();
        format!(r#"{{"success":false,"message":"{}","code":"{code}"}}"#, self.message)
    }
}

/// A limit that ends a connection in the middle of a request or a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cutoff {
    LongTarget,
    HeadTimeout,
    BodyTimeout,
    SlowReader,
    RequestMemory,
    ResponseMemory,
    Evicted,
    /// The client's certificate has lost trust.
    Certificate,
}

impl From<Cutoff> for HttpRefusal {
    fn from(cutoff: Cutoff) -> Self {
        let late = |message| Self::new(StatusCode::REQUEST_TIMEOUT, message);
        match cutoff {
            Cutoff::LongTarget => {
                Self::new(StatusCode::URI_TOO_LONG, "the request target is too long")
            }
            Cutoff::HeadTimeout => late("the request head timed out"),
            Cutoff::BodyTimeout => late("the request body timed out"),
            Cutoff::SlowReader => late("the client reads the response too slowly"),
            Cutoff::RequestMemory => Self::busy("unfinished HTTP requests use too much memory"),
            Cutoff::ResponseMemory => Self::busy("unread HTTP responses use too much memory"),
            Cutoff::Evicted => Self::busy("too many HTTP connections; closed for a new one"),
            Cutoff::Certificate => Self::new(
                StatusCode::FORBIDDEN,
                "the client's certificate is revoked, or its authority is no longer trusted",
            ),
        }
    }
}
