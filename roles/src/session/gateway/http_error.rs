//! The error type of the HTTP handlers. Each API renders it in its own response format.

use hyper::StatusCode;
use rollcall_core::protocol::nacos::request::NacosRequestError;

/// The status and the message of a failed request.
pub(crate) struct HttpError(pub(crate) StatusCode, pub(crate) String);

impl From<NacosRequestError> for HttpError {
    fn from(error: NacosRequestError) -> Self {
        Self(StatusCode::BAD_REQUEST, error.to_string())
    }
}
