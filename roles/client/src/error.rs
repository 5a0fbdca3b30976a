//! The errors of the client.

use std::time::Duration;

/// An error returned by the client.
///
/// Losing the connection is not an error. Existing registrations are kept and sent to the next server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The settings are invalid, or the client cannot be started. The message names the cause.
    #[error("{0}")]
    Settings(String),
    /// The service name is empty, or a name or the published strings exceed a limit. The message says which.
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
        /// The timeout that expired: [`Settings::patience`](crate::Settings::patience).
        within: Duration,
        /// The server's last response, or the reason why no server was reached.
        why: String,
    },
}
