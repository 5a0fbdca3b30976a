//! The confirmation of a change.

use rollcall_protocol::message::Message;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The response to a `POST` request that changes something.
#[derive(Serialize, Deserialize)]
pub struct ChangeResponse<Data = Value> {
    pub success: bool,
    /// The reason for a refusal.
    pub message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<Data>,
    /// The side effects, such as the ways in which the change left the registry more open.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Message>,
}

impl<Data> ChangeResponse<Data> {
    pub fn confirmed(data: Option<Data>, warnings: Vec<Message>) -> Self {
        Self { success: true, message: None, data, warnings }
    }
}
