//! The errors of the client.

use std::time::Duration;

use crate::Status;

/// An error returned by the client.
///
/// Losing the connection is not an error for registrations. They are kept and sent to the next server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The settings are invalid, or the client cannot be started. The message names the cause.
    #[error("{0}")]
    Settings(String),
    /// The service name is empty, or a name, the published strings or a request exceed a limit. The message says which.
    #[error("{0}")]
    Unfit(String),
    /// The registry refused this registration permanently. Retrying it unchanged will not help.
    #[error("the registry refused {service}: {why}")]
    Refused {
        /// The name of the service.
        service: String,
        /// The reason given by the server.
        why: String,
    },
    /// No server acknowledged the request before the timeout.
    ///
    /// After [`publish`](crate::Client::publish), the registration is withdrawn: publish it again, or use
    /// [`announce`](crate::Client::announce), which retries until it succeeds. After an update or an unregistration, the client keeps
    /// retrying in the background.
    #[error("no server acknowledged {service} within {within:?}: {why}")]
    NotTaken {
        /// The name of the service.
        service: String,
        /// The timeout that expired: [`Settings::patience`](crate::Settings::patience), or the call's own.
        within: Duration,
        /// The server's last response, or the reason why no server was reached.
        why: String,
    },
    /// The registry refused one request temporarily, and the client retries it. Only the hook of
    /// [`Settings::on_call`](crate::Settings::on_call) sees this error.
    #[error("the registry refused {service} temporarily: {why}")]
    Rejected {
        /// The name of the service.
        service: String,
        /// The reason given by the server.
        why: String,
    },
    /// A general request got no response before the timeout. The server may have handled it.
    #[error("no server responded to {class} within {within:?}: {why}")]
    TimedOut {
        /// The class name of the request.
        class: String,
        /// The timeout that expired.
        within: Duration,
        /// The reason why no server was reached, if none was.
        why: String,
    },
    /// The server responded to a general request with an error status.
    #[error("the request failed with the status \"{status}\": {why}")]
    Failed {
        /// The Bolt status of the response.
        status: Status,
        /// The message of the server's exception.
        why: String,
    },
    /// The connection closed after a request was sent. The server may have handled it. A general request is not sent again.
    #[error("the connection closed before the response arrived")]
    ConnectionClosed,
    /// The call's future or its publisher was dropped before the call ended.
    #[error("the call was cancelled")]
    Cancelled,
    /// The call did not start, because too many are outstanding. The message names the limit.
    #[error("{0}")]
    Overloaded(String),
}
