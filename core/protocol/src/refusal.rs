//! A refused request, in terms that every protocol can map to its own error codes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::message;
use crate::message::{Message, ToMessage};
use crate::nacos::request::NacosRequestError;

/// The class of a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RefusalKind {
    /// The request is invalid.
    Malformed,
    /// The caller lacks a permission or a credential.
    Denied,
    /// The caller's address sent too many wrong secrets.
    Throttled,
    /// What the request names does not exist.
    NotFound,
    /// The request exceeds a size limit.
    TooLarge,
    /// A limit on concurrent work or stored data is reached.
    Busy,
    /// This node cannot serve the request at present.
    Unavailable,
}

impl RefusalKind {
    /// All kinds, in the order of their declaration.
    pub const ALL: [Self; 7] = [
        Self::Malformed,
        Self::Denied,
        Self::Throttled,
        Self::NotFound,
        Self::TooLarge,
        Self::Busy,
        Self::Unavailable,
    ];

    /// The name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::Denied => "denied",
            Self::Throttled => "throttled",
            Self::NotFound => "not_found",
            Self::TooLarge => "too_large",
            Self::Busy => "busy",
            Self::Unavailable => "unavailable",
        }
    }

    /// The HTTP status of such a refusal.
    pub fn http_status(self) -> u16 {
        match self {
            Self::Malformed => 400,
            Self::Denied => 403,
            Self::Throttled => 429,
            Self::NotFound => 404,
            Self::TooLarge => 413,
            Self::Busy | Self::Unavailable => 503,
        }
    }

    /// The kind that an HTTP error status stands for.
    pub fn from_http_status(status: u16) -> Self {
        match status {
            401 | 403 | 421 => Self::Denied,
            429 => Self::Throttled,
            404 => Self::NotFound,
            413 | 414 | 431 => Self::TooLarge,
            500.. => Self::Unavailable,
            _ => Self::Malformed,
        }
    }
}

/// Why a request was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The class, which selects the error code.
    pub kind: RefusalKind,
    /// The text for the client and the log.
    pub message: Message,
    /// Set if the caller lacks a permission. Only the audit log gets it.
    #[serde(skip)]
    pub denial: Option<Box<Denial>>,
}

/// Who was denied what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// Empty without a valid credential.
    pub user: String,
    pub object: String,
}

impl Refusal {
    /// A text without a key is only for clients. The console cannot translate it.
    pub fn new(kind: RefusalKind, message: impl ToMessage) -> Self {
        Self { kind, message: message.into_message(), denial: None }
    }

    /// Names the user and the object if this is a denial that has none yet.
    pub fn of(mut self, user: &str, object: &dyn std::fmt::Display) -> Self {
        if self.kind == RefusalKind::Denied && self.denial.is_none() {
            self.denial = Some(Box::new(Denial { user: user.into(), object: object.to_string() }));
        }
        self
    }

    /// The refusal of a credential whose address must wait.
    pub fn throttled(wait: Duration) -> Self {
        let seconds = wait.as_secs() + 1;
        let message = message!(
            "too_many_attempts",
            "too many failed authentication attempts from this address; try again in {seconds} s",
            seconds
        );
        Self::new(RefusalKind::Throttled, message)
    }
}

impl From<NacosRequestError> for Refusal {
    fn from(error: NacosRequestError) -> Self {
        Self::new(RefusalKind::Malformed, error.to_string())
    }
}
