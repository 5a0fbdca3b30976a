//! Connection and registration events, for logs, traces and metrics.

use std::time::Duration;

/// A connection or registration event. Set a callback with [`Settings::on_event`](crate::Settings::on_event) to receive them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// The client connected to a server and is sending it all registrations.
    Connected {
        /// The address of the server.
        server: String,
    },
    /// The connection ended. The client reconnects if it still has registrations.
    Disconnected {
        /// The address of the server.
        server: String,
        /// The reason.
        why: String,
    },
    /// No server could be reached. The client retries with a backoff of up to five seconds.
    Unreached {
        /// The addresses that were tried, and their errors.
        why: String,
    },
    /// A server acknowledged a registration: a new one, an update, or one that was resent after a reconnect.
    Taken {
        /// The name of the service.
        service: String,
        /// The time since the registration was made or changed, or since the client connected, whichever is shorter.
        after: Duration,
    },
    /// A server refused a registration.
    Refused {
        /// The name of the service.
        service: String,
        /// The reason given by the server.
        why: String,
        /// Whether the refusal is permanent. If not, the client retries after a delay.
        is_for_good: bool,
    },
    /// A server pushed a provider list or a configuration value.
    Told {
        /// The name of the service.
        service: String,
        /// The number of providers; 0 for a configuration value.
        providers: usize,
        /// Whether the push changed the list or brought a newer value.
        is_news: bool,
    },
}
