//! The error with which a node exits.

use std::fmt;

use rollcall_base::process::exit::Exit;

/// Why a node failed to start or to stop cleanly.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node cannot run on this host. The text gives the problem and the remedy.
    #[error("{0}")]
    Unavailable(String),
    /// A bug in the program.
    #[error("{0}")]
    Internal(String),
}

impl StartError {
    /// The exit code for this error.
    pub fn exit(&self) -> Exit {
        match self {
            Self::Unavailable(_) => Exit::Unavailable,
            Self::Internal(_) => Exit::Internal,
        }
    }

    pub(crate) fn unavailable(reason: impl fmt::Display) -> Self {
        Self::Unavailable(reason.to_string())
    }
}
