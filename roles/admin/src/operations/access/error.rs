//! Why a change of users or roles was not made.

use rollcall_base::http::reply::ApiError;

/// The reason for a refusal, or a failure to commit.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error("a user or key named {0:?} exists already")]
    UserExists(String),
    #[error("unknown user {0:?}")]
    UnknownUser(String),
    #[error("unknown role {0:?}")]
    UnknownRole(String),
    #[error("user {user:?} has the role {role:?} already")]
    AlreadyBound { user: String, role: String },
    #[error("user {user:?} does not have the role {role:?}")]
    NotBound { user: String, role: String },
    #[error("role {0:?} has this permission already")]
    AlreadyGranted(String),
    #[error("role {0:?} does not have this permission")]
    NotGranted(String),
    #[error(
        "this would remove the last administrator; first give another user the admin role administer"
    )]
    LastAdministrator,
    #[error(
        "this would remove the last administrator with a password; first give another user the admin role administer"
    )]
    LastAdministratorWithPassword,
    /// Another change has come first.
    #[error("{0}")]
    Outdated(String),
    /// A name or a password is not valid.
    #[error("{0}")]
    Invalid(String),
    /// Another reason, such as a limit.
    #[error("{0}")]
    Refused(String),
    /// The change is not known to be committed.
    #[error(transparent)]
    Failed(#[from] ApiError),
}

impl AccessError {
    /// Whether the guard for the last administrator has refused the change.
    pub(crate) fn is_lockout(&self) -> bool {
        matches!(self, Self::LastAdministrator | Self::LastAdministratorWithPassword)
    }
}

impl From<AccessError> for ApiError {
    fn from(error: AccessError) -> Self {
        let why = error.to_string();
        match error {
            AccessError::Failed(error) => error,
            AccessError::Invalid(_) => Self::Invalid { why },
            AccessError::UnknownUser(_) | AccessError::UnknownRole(_) => Self::NoSuchItem { why },
            _ => Self::Conflict { why },
        }
    }
}
