//! The error type of the HTTP handlers. Each API renders it in its own response format.

use hyper::StatusCode;
use rollcall_core::protocol::nacos::request::Misunderstood;

/// The status and the message of a failed request.
pub(crate) struct Refused(pub(crate) StatusCode, pub(crate) String);

impl From<Misunderstood> for Refused {
    fn from(misunderstood: Misunderstood) -> Self {
        Self(StatusCode::BAD_REQUEST, misunderstood.to_string())
    }
}
