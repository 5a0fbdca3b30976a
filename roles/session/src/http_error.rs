//! The error type of the HTTP handlers. Each API renders it in its own response format.

use hyper::StatusCode;
use rollcall_protocol::nacos::request::NacosRequestError;
use rollcall_protocol::refusal::Refusal;

/// The status and the message of a failed request.
pub(crate) struct HttpError(pub(crate) StatusCode, pub(crate) String);

impl From<Refusal> for HttpError {
    fn from(refusal: Refusal) -> Self {
        let status = StatusCode::from_u16(refusal.kind.http_status());
        Self(status.unwrap_or(StatusCode::BAD_REQUEST), refusal.message.into())
    }
}

impl From<NacosRequestError> for HttpError {
    fn from(error: NacosRequestError) -> Self {
        Self(StatusCode::BAD_REQUEST, error.to_string())
    }
}
