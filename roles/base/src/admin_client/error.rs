//! The error of a request to a node. Its text is what a command prints, so it says what to do next.

use std::io;

use crate::config::redaction::redact;

/// How much of a peer's text an error quotes.
const QUOTED_CHARS_MAX: usize = 500;

/// Why a request to a node failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No response came from this address.
    #[error("cannot reach {0}: {1}; {advice}", advice = advice(.0, .1))]
    Unreached(String, io::Error),
    /// The peer at this address is not a node, or runs an incompatible version.
    #[error(
        "unexpected response from {0} ({1}); check that --http names an HTTP port of a Rollcall node of this version"
    )]
    NotANode(String, String),
    /// The node is temporarily unable to serve the request, or its response was cut short.
    #[error("{0}")]
    Unavailable(String),
    /// The node refused the request.
    #[error("{0}")]
    Refused(String),
    /// What the request names does not exist.
    #[error("{0}")]
    Missing(String),
    /// A failure followed by its consequences, one line each.
    #[error("{}", .0.join("; "))]
    Explained(Vec<String>),
}

impl Error {
    /// The failure of a request to `at`, on a [`Connection`](super::connection::Connection).
    pub(super) fn of_http(at: &str, error: ureq::Error) -> Self {
        use ureq::Error::{BodyExceedsLimit, BodyStalled, Http, Io, Other};
        let at = at.to_owned();
        match error {
            Other(error) => {
                Self::Unreached(at, error.downcast().map_or_else(io::Error::other, |it| *it))
            }
            Io(_) | BodyStalled => Self::Unavailable(format!(
                "{at}: incomplete response; retry, or check the node's log"
            )),
            Http(error) => Self::Refused(format!("cannot send the request to {at}: {error}")),
            BodyExceedsLimit(limit) => {
                Self::NotANode(at, format!("the response is larger than {limit} bytes"))
            }
            _ => Self::NotANode(at, quoted(&format!("the response is not HTTP: {error}"))),
        }
    }

    /// Whether this is how a node fails while it restarts. Long-running commands retry such a request.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unreached(..) | Self::Unavailable(_))
    }

    /// The same failure, with what it means for a command of several steps.
    pub fn with_consequence(&self, consequence: &str) -> Self {
        let mut lines = self.lines();
        lines.push(consequence.to_owned());
        Self::Explained(lines)
    }

    /// The lines that a command prints.
    pub fn lines(&self) -> Vec<String> {
        match self {
            Self::Explained(lines) => lines.clone(),
            _ => vec![self.to_string()],
        }
    }
}

/// What to check after this failure of a connection.
fn advice(address: &str, error: &io::Error) -> &'static str {
    let text = error.to_string();
    match error.kind() {
        io::ErrorKind::NotFound => "check the name in --http or ROLLCALL_HTTP",
        // A port that requires TLS closes a plaintext connection without a response.
        io::ErrorKind::ConnectionReset
        | io::ErrorKind::UnexpectedEof
        | io::ErrorKind::BrokenPipe
            if !address.starts_with(super::HTTPS) =>
        {
            "check that --http names an HTTP port of a running node, with https:// if it requires TLS"
        }
        // These come from TLS.
        io::ErrorKind::InvalidData if text.contains("invalid peer certificate") => {
            "check [tls] authority, and that the node's certificate is valid for the host in --http"
        }
        io::ErrorKind::InvalidData if text.contains("fatal alert") => {
            "the node refused the TLS connection: check the client certificate in [tls] certificate and key; with the settings of a node, put client.pem and client.key beside its [tls] client_authority"
        }
        io::ErrorKind::InvalidData => {
            "the port does not seem to use TLS: try --http without https://"
        }
        _ => "check that the node is running and that --http names its HTTP port",
    }
}

/// Shortens a peer's text for an error.
pub(super) fn quoted(text: &str) -> String {
    redact(text).chars().take(QUOTED_CHARS_MAX).collect()
}
