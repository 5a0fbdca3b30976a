//! Why a change of users or roles was not made.

use rollcall_base::http::reply::ApiError;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};

/// The reason for a refusal, or a failure to commit.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum AccessError {
    UserExists(String),
    UnknownUser(String),
    UnknownRole(String),
    AlreadyBound {
        user: String,
        role: String,
    },
    NotBound {
        user: String,
        role: String,
    },
    AlreadyGranted(String),
    NotGranted(String),
    LastAdministrator,
    LastAdministratorWithPassword,
    /// Another change has come first.
    Outdated(Message),
    /// A name or a password is not valid.
    Invalid(Message),
    /// Another reason, such as a limit.
    Refused(Message),
    /// The change is not known to be committed.
    Failed(#[from] ApiError),
}

impl ToMessage for AccessError {
    fn to_message(&self) -> Message {
        match self {
            Self::UserExists(name) => {
                message!("user_exists", "a user or key named {name:?} exists already", name)
            }
            Self::UnknownUser(name) => message!("user_unknown", "unknown user {name:?}", name),
            Self::UnknownRole(name) => message!("role_unknown", "unknown role {name:?}", name),
            Self::AlreadyBound { user, role } => {
                message!("user_has_role", "user {user:?} has the role {role:?} already", user, role)
            }
            Self::NotBound { user, role } => message!(
                "user_lacks_role",
                "user {user:?} does not have the role {role:?}",
                user,
                role
            ),
            Self::AlreadyGranted(role) => {
                message!("role_has_permission", "role {role:?} has this permission already", role)
            }
            Self::NotGranted(role) => message!(
                "role_lacks_permission",
                "role {role:?} does not have this permission",
                role
            ),
            Self::LastAdministrator => message!(
                "last_administrator",
                "this would remove the last administrator; first give another user the admin role administer"
            ),
            Self::LastAdministratorWithPassword => message!(
                "last_administrator_with_password",
                "this would remove the last administrator with a password; first give another user the admin role administer"
            ),
            Self::Outdated(why) | Self::Invalid(why) | Self::Refused(why) => why.clone(),
            Self::Failed(cause) => cause.to_message(),
        }
    }
}

impl AccessError {
    /// Whether the guard for the last administrator has refused the change.
    pub(crate) fn is_lockout(&self) -> bool {
        matches!(self, Self::LastAdministrator | Self::LastAdministratorWithPassword)
    }
}

impl From<AccessError> for ApiError {
    fn from(error: AccessError) -> Self {
        let why = error.to_message();
        match error {
            AccessError::Failed(error) => error,
            AccessError::Invalid(_) => Self::Invalid { why },
            AccessError::UnknownUser(_) | AccessError::UnknownRole(_) => Self::NoSuchItem { why },
            _ => Self::Conflict { why },
        }
    }
}
