//! Drafts of config entries. No type has `Debug`, so that none can be logged.

use rollcall_protocol::message::Message;
use serde::{Deserialize, Serialize};

/// `/api/configs/drafts`.
#[derive(Serialize, Deserialize)]
pub struct DraftList {
    pub drafts: Vec<DraftSummary>,
    /// Whether the node may lack recent changes.
    pub stale: bool,
}

/// A draft without its content.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DraftSummary {
    pub namespace: String,
    pub group: String,
    pub data_id: String,
    pub author: String,
    pub note: String,
    /// `waiting` or `rejected`.
    pub state: String,
    /// Who has rejected it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reviewer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// Whether it waits for a review that the caller can give.
    pub reviewable: bool,
    /// The size of the content.
    pub bytes: usize,
    pub modified_ms: u64,
    /// Only for those who may read the entry, because it is a hash that includes the base.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// Whether the ordinary content is no longer the base. Only for those who may read the entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdated: Option<bool>,
}

/// `/api/config/draft`. The optional fields are only for those who may read the entry.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DraftDescription {
    #[serde(flatten)]
    pub summary: DraftSummary,
    pub warnings: Vec<Message>,
    pub stale: bool,
    /// What an approval publishes with the content. An existing entry keeps all but its data key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attributes: Option<DraftAttributes>,
    /// Empty if there was no ordinary content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base_md5: Option<String>,
    /// Empty if there is no ordinary content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_md5: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_data_key: Option<String>,
    /// The server appends the contents in slices, so that they are not copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_content: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DraftAttributes {
    #[serde(rename = "type")]
    pub kind: String,
    pub app: String,
    pub description: String,
    pub tags: String,
    pub encrypted_data_key: String,
}

/// The data of `/api/config/draft/propose`.
#[derive(Serialize, Deserialize)]
pub struct DraftProposal {
    /// Only for those who may read the entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    pub warnings: Vec<Message>,
}
