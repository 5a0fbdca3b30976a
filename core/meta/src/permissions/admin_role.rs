//! Roles on the admin ports.

use std::str::FromStr;

use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use serde::{Deserialize, Serialize};

/// An admin role. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AdminRole {
    /// Public endpoints only: server discovery and health.
    #[default]
    Nothing,
    /// Read digests, connections and admin settings.
    Read,
    /// Change switches, disable clients and move slots.
    Operate,
    /// Manage access keys, nodes and data centers.
    Administer,
}

impl AdminRole {
    /// All roles, lowest first.
    pub const ALL: [Self; 4] = [Self::Nothing, Self::Read, Self::Operate, Self::Administer];

    /// Returns the name used on the command line and in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Administer => "administer",
        }
    }
}

impl FromStr for AdminRole {
    type Err = Message;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let named = Self::ALL.into_iter().find(|it| it.as_str() == name);
        named
            .ok_or(message!("parameter_admin_role", "must be nothing, read, operate or administer"))
    }
}
