//! What access keys can be allowed: patterns, admin roles, and roles that combine them.
//!
//! The meta state indexes the roles, so these types lie below it. Other crates import them from `auth`.

mod admin_role;
mod pattern;
mod role;
mod user_patterns;

use serde::{Deserialize, Serialize};

use rollcall_protocol::model::names::DataInfoId;

pub use admin_role::AdminRole;
pub use pattern::Pattern;
pub use role::{AccessRole, AccessRoles, NacosPermission, PatternSet, RolePermissions};
pub use user_patterns::{UserPatterns, encode_agent_name};

/// The key name for clients without credentials. It can have permissions like any other key.
pub const ANONYMOUS: &str = "anonymous";
/// The group under which keys and roles are stored in the admin settings.
pub(crate) const STORE_GROUP: &str = "ACCESS_KEY";

/// An action on a service or a config entry that needs permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// Register as a publisher.
    Publish,
    /// Receive the list of publishers.
    Subscribe,
    /// Read a config entry, listen to it and see it in lists.
    ReadConfig,
    /// Publish or remove a config entry.
    WriteConfig,
    /// Submit a draft of a config entry, which another user can approve.
    ProposeConfig,
}

impl Permission {
    /// All permissions.
    pub const ALL: [Self; 5] =
        [Self::Publish, Self::Subscribe, Self::ReadConfig, Self::WriteConfig, Self::ProposeConfig];
}

/// Returns whether a stored value's id is that of a key or a role.
pub fn is_access_id(id: &DataInfoId) -> bool {
    id.group() == STORE_GROUP
}

/// The state of a key or a role that was imported from Nacos.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ImportState {
    /// Another import may update it.
    Unchanged,
    /// An operator has changed it since.
    Changed,
}
