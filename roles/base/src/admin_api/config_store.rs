//! Config entries, with their versions, gray versions and listeners.

use std::fmt;
use std::net::IpAddr;

use rollcall_meta_core::config_store::{ConfigEntry, GrayRule, Percent};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::listeners::ListenerList;
use rollcall_protocol::model::names::Name;
use serde::{Deserialize, Serialize};

/// `/api/config`, and an item of the lists. It has no `Debug`, so that it cannot be logged.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EntryDescription {
    pub namespace: String,
    pub group: String,
    pub data_id: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub app: String,
    pub description: String,
    /// Separated by commas.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub tags: String,
    /// The size of the content.
    pub bytes: usize,
    pub created_ms: u64,
    pub modified_ms: u64,
    /// Only for those who may read the content, because a short one can be found from its MD5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub md5: Option<String>,
    /// Only with the content.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub encrypted_data_key: String,
    /// The name of a gray version, or empty for the ordinary version.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub gray: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub beta_ips: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gray_tag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gray_percent: Option<Percent>,
    /// Absent in lists. The server appends it in slices, so that it is not copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
}

impl EntryDescription {
    #[inline]
    pub fn without_content(entry: &ConfigEntry, may_read: bool) -> Self {
        let key = entry.key();
        Self {
            namespace: key.namespace().to_owned(),
            group: key.group().to_owned(),
            data_id: key.data_id().to_owned(),
            kind: entry.kind().to_owned(),
            app: entry.app().to_owned(),
            description: entry.description().to_owned(),
            tags: entry.tags().to_owned(),
            bytes: entry.content().len(),
            created_ms: entry.created_ms(),
            modified_ms: entry.modified_ms(),
            md5: may_read.then(|| entry.md5().to_owned()),
            encrypted_data_key: String::new(),
            gray: entry.gray_name().to_owned(),
            beta_ips: entry.gray().and_then(GrayRule::beta_addresses).map(str::to_owned),
            gray_tag: entry.gray().and_then(GrayRule::selected_tag).map(str::to_owned),
            gray_percent: entry.gray().and_then(GrayRule::percent),
            content: None,
        }
    }
}

/// `/api/configs`.
#[derive(Serialize, Deserialize)]
pub struct EntryPage<Row = EntryDescription> {
    pub configs: Vec<Row>,
    /// The parameter `after` for the next page, unless this is the last.
    pub next: Option<String>,
}

/// `/api/configs/export`. Its records are those of a backup.
#[derive(Default, Serialize, Deserialize)]
pub struct EntryExport<Record> {
    pub configs: Vec<Record>,
    /// The number of entries that are omitted because the caller may not read them.
    pub unreadable: usize,
    /// The number of entries in other namespaces.
    pub elsewhere: usize,
    /// The number of gray versions, which are omitted.
    pub gray: usize,
    /// Whether the node may lack recent changes.
    pub stale: bool,
}

/// The data of `/api/config/set`.
#[derive(Serialize, Deserialize)]
pub struct EntryWrite {
    pub md5: String,
    pub changed: bool,
    /// What the author should check, such as a syntax error.
    #[serde(default)]
    pub warnings: Vec<Message>,
}

/// `/api/config/listeners`.
#[derive(Serialize, Deserialize)]
pub struct ClusterListeners {
    #[serde(flatten)]
    pub list: ListenerList,
    /// The nodes that did not respond.
    pub unanswered: Vec<Name>,
}

/// `/api/config/history`.
#[derive(Serialize, Deserialize)]
pub struct VersionPage<Row = VersionRow> {
    /// Newest first.
    pub versions: Vec<Row>,
    /// The parameter `below` for the next page, unless this is the last.
    pub next: Option<u64>,
    /// Whether the node may lack recent changes.
    pub stale: bool,
}

/// A side is `None` if the entry does not exist on it.
#[derive(Serialize, Deserialize)]
pub struct VersionRow {
    /// An administrator has deleted its contents.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purged: bool,
    #[serde(flatten)]
    pub change: EntryChange,
    pub before: Option<ContentSummary>,
    pub after: Option<ContentSummary>,
}

/// `/api/config/version`. The server writes the fields after `change` one by one, so that it copies
/// no content.
#[derive(Deserialize)]
#[cfg_attr(test, derive(Serialize))]
pub struct VersionContents {
    #[serde(flatten)]
    pub change: EntryChange,
    pub before: Option<EntryDescription>,
    pub after: Option<EntryDescription>,
    pub stale: bool,
}

/// Which entry a version has changed, when, and who did it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EntryChange {
    pub version: u64,
    pub namespace: String,
    pub group: String,
    pub data_id: String,
    pub time_ms: u64,
    pub action: String,
    /// The name of a gray version, or empty for the ordinary version.
    pub gray: String,
    /// The author's access key or other credential.
    pub key: String,
    pub address: Option<IpAddr>,
    pub protocol: String,
    /// Only if the change has published the content of a draft.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approval: Option<ApprovalSummary>,
}

#[derive(Serialize, Deserialize)]
pub struct ApprovalSummary {
    pub author: String,
    pub approver: String,
    pub comment: String,
}

#[derive(Serialize, Deserialize)]
pub struct ContentSummary {
    pub md5: Name,
    pub bytes: usize,
}

/// The data of `/api/config/rollback`.
#[derive(Serialize, Deserialize)]
pub struct EntryRollback {
    pub version: u64,
    /// Whether the entry has returned to its state before that version.
    pub before: bool,
    pub md5: String,
    pub changed: bool,
    pub gray: String,
    pub warnings: Vec<Message>,
}

/// `/api/configs/gray`.
#[derive(Default, Serialize, Deserialize)]
pub struct GrayList {
    pub configs: Vec<EntryDescription>,
}

/// `/api/config/gray`: the gray versions of an entry, and their listeners on all nodes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GrayStatus {
    /// In their order of precedence.
    pub versions: Vec<GraySummary>,
    /// The number of listeners that match no rule.
    pub ordinary_listeners: usize,
    /// The nodes that did not respond, and whose listeners are not counted.
    pub unanswered: Vec<Name>,
}

/// One gray version, without its content.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GraySummary {
    /// `beta`, `tag_T` or `traffic_percentage`.
    pub name: String,
    /// The addresses of a beta, the tag, or a percentage such as `10%`.
    pub rule: String,
    /// The size of the content.
    pub bytes: usize,
    /// When it was last published, in Unix milliseconds.
    pub modified_ms: u64,
    /// The number of listeners that get it.
    pub listeners: usize,
    /// What an operator should check.
    pub warnings: Vec<Message>,
}

/// The data of `/api/config/gray/widen`.
#[derive(Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct WidenedGray {
    /// Whether any address was new, or the percentage was lower.
    pub changed: bool,
}

/// `/api/config/changes`.
#[derive(Serialize, Deserialize)]
pub struct ChangePage {
    /// Oldest first.
    pub changes: Vec<EntryChange>,
    /// The parameter `after` of the next request.
    pub position: HistoryPosition,
    pub more: bool,
    /// The node lacks some changes before that position.
    pub incomplete: bool,
}

/// A version in one history, written as `HISTORY-VERSION`.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct HistoryPosition {
    pub history: u64,
    pub version: u64,
}

impl fmt::Display for HistoryPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{}", self.history, self.version)
    }
}

impl From<HistoryPosition> for String {
    fn from(position: HistoryPosition) -> Self {
        position.to_string()
    }
}

impl TryFrom<String> for HistoryPosition {
    type Error = Message;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let parsed = text.split_once('-').and_then(|(history, version)| {
            Some(Self {
                history: u64::from_str_radix(history, 16).ok()?,
                version: version.parse().ok()?,
            })
        });
        parsed.ok_or(message!(
            "parameter_position",
            "must be the field position of the previous response"
        ))
    }
}
