//! What the follower of one core reports about another data center.

use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::{DataInfoId, Name};
use serde::{Deserialize, Serialize};

/// The state of one followed data center.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CenterReport {
    /// The name under which it was added.
    pub name: Name,
    /// The name that it reported for itself on the last connection.
    pub remote_name: Option<Name>,
    /// Whether a connection is open and the remote's identity was accepted.
    pub is_connected: bool,
    /// The number of followed lists in each state.
    pub current: u64,
    pub refused: u64,
    pub stale: u64,
    /// The oldest problem of the connection or of a list.
    pub problem: Option<CenterProblem>,
    /// Something that an operator should correct, although the lists are served.
    #[serde(with = "rollcall_protocol::message::keyed")]
    pub warning: Option<Message>,
}

/// Why the lists of a data center are not current.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CenterProblem {
    #[serde(with = "rollcall_protocol::message::keyed")]
    pub cause: Message,
    /// How long it has lasted.
    pub age_ms: u64,
    /// One affected service, unless the problem affects all.
    pub service: Option<DataInfoId>,
}
