//! What somebody may do on the ports of operators.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// So much. Who may do one of these may do those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Power {
    /// What everybody may: find servers, ask after health.
    #[default]
    Nothing,
    /// See who is there: digests, connections, what operators have set.
    Read,
    /// Turn switches, take clients off, move what nodes hold.
    Operate,
    /// Say who may do what, and which nodes and data centers there are.
    Administer,
}

impl Power {
    /// All of them, the least first.
    pub const ALL: [Self; 4] = [Self::Nothing, Self::Read, Self::Operate, Self::Administer];

    /// Its name on command lines and in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Administer => "administer",
        }
    }
}

impl FromStr for Power {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let named = Self::ALL.into_iter().find(|it| it.as_str() == name);
        named.ok_or("must be nothing, read, operate or administer")
    }
}
