//! The messages of a fuzzy watch, which reports the names of services or config entries that match a pattern.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::json;

use super::GrpcMessage;
use super::request::NacosRequestError;
use super::response::server_request;
use crate::limits;

/// A stream loses and reorders nothing, so acknowledgements need no id of their own.
const PUSH_ID: &str = "fuzzy";

/// What the names stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchKind {
    Service,
    Config,
}

/// `NAMESPACE>>GROUP>>NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchPattern {
    /// As the client spells it, which its keys must too.
    pub namespace: String,
    pub group: PartPattern,
    pub name: PartPattern,
}

/// A name, or a text with `*` at its start, its end or both. The SDK applies the same rule to what it is sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartPattern {
    text: String,
    /// The text without any `*`.
    literal: String,
}

/// The start, repetition or end of a watch.
#[derive(Debug, PartialEq)]
pub struct WatchRequest {
    pub kind: WatchKind,
    pub pattern: WatchPattern,
    pub is_cancellation: bool,
    /// The keys that the client has.
    pub received: BTreeSet<String>,
    /// Whether the application waits for the end of the sync.
    pub is_first: bool,
}

/// One batch of the names that a client lacked when it asked. An empty one ends a first sync.
#[derive(Debug, PartialEq)]
pub struct SyncBatch {
    pub pattern: Arc<WatchPattern>,
    pub keys: Vec<String>,
    pub is_first_sync: bool,
    /// From 1.
    pub number: usize,
    pub count: usize,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct WatchFields {
    pub(super) request_id: Option<String>,
    group_key_pattern: Option<String>,
    watch_type: Option<String>,
    received_group_keys: Option<BTreeSet<String>>,
    #[serde(alias = "isInitializing")]
    initializing: Option<bool>,
}

impl WatchFields {
    pub(super) fn into_request(self, kind: WatchKind) -> Result<WatchRequest, NacosRequestError> {
        let pattern = self.group_key_pattern.as_deref().and_then(WatchPattern::parse);
        Ok(WatchRequest {
            kind,
            pattern: pattern.ok_or(NacosRequestError::InvalidField("groupKeyPattern"))?,
            is_cancellation: match self.watch_type.as_deref() {
                Some("WATCH") => false,
                Some("CANCEL_WATCH") => true,
                _ => return Err(NacosRequestError::InvalidField("watchType")),
            },
            received: self.received_group_keys.unwrap_or_default(),
            is_first: self.initializing.unwrap_or_default(),
        })
    }
}

impl WatchPattern {
    pub fn parse(text: &str) -> Option<Self> {
        let parts: [&str; 3] = Vec::from_iter(text.splitn(4, ">>")).try_into().ok()?;
        parts.iter().all(|it| (1..=limits::NAME_BYTES_MAX).contains(&it.len())).then_some(())?;
        let part = |text: &str| PartPattern { text: text.into(), literal: text.replace('*', "") };
        Some(Self { namespace: parts[0].into(), group: part(parts[1]), name: part(parts[2]) })
    }

    pub fn matches(&self, [group, name]: [&str; 2]) -> bool {
        self.group.matches(group) && self.name.matches(name)
    }

    /// The first group and name that can match.
    pub fn start(&self) -> [&str; 2] {
        [self.group.prefix(), if self.group.is_exact() { self.name.prefix() } else { "" }]
    }

    /// Whether a name from [`Self::start`] on, or one after it, can still match.
    pub fn reaches(&self, [group, name]: [&str; 2]) -> bool {
        match self.group.is_exact() {
            true => group == self.group.text && name.starts_with(self.name.prefix()),
            false => group.starts_with(self.group.prefix()),
        }
    }
}

impl std::fmt::Display for WatchPattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}>>{}>>{}", self.namespace, self.group.text, self.name.text)
    }
}

impl PartPattern {
    fn is_exact(&self) -> bool {
        self.literal.len() == self.text.len()
    }

    fn prefix(&self) -> &str {
        if self.text.starts_with('*') { "" } else { &self.literal }
    }

    fn matches(&self, name: &str) -> bool {
        match (self.text.starts_with('*'), self.text.ends_with('*')) {
            (true, true) => name.contains(&self.literal),
            (true, false) => name.ends_with(&self.literal),
            (false, true) => name.starts_with(&self.literal),
            (false, false) => self.is_exact() && name == self.literal,
        }
    }
}

impl WatchKind {
    pub fn response_type(self) -> &'static str {
        match self {
            Self::Service => "NamingFuzzyWatchResponse",
            Self::Config => "ConfigFuzzyWatchResponse",
        }
    }

    /// The key of a name. No part of a config entry's name has a character that would need an escape.
    pub fn key(self, namespace: &str, [group, name]: [&str; 2]) -> String {
        match self {
            Self::Service => [namespace, group, name].join("@@"),
            Self::Config => [name, group, namespace].join("+"),
        }
    }

    /// The group and the name in a key.
    pub fn parts_of(self, key: &str) -> Option<[&str; 2]> {
        match self {
            Self::Service => key.split_once("@@")?.1.split_once("@@").map(Into::into),
            Self::Config => {
                let mut parts = key.split('+');
                parts.next().zip(parts.next()).map(|(name, group)| [group, name])
            }
        }
    }

    pub fn sync(self, batch: &SyncBatch) -> GrpcMessage {
        let (kind, module, field, change) = match self {
            Self::Service => ("NamingFuzzyWatchSyncRequest", "naming", "serviceKey", "ADD_SERVICE"),
            Self::Config => ("ConfigFuzzyWatchSyncRequest", "config", "groupKey", "ADD_CONFIG"),
        };
        let sync_type = match (batch.keys.is_empty(), batch.is_first_sync) {
            (true, _) => "FINISH_FUZZY_WATCH_INIT_NOTIFY",
            (false, true) => "FUZZY_WATCH_INIT_NOTIFY",
            (false, false) => "FUZZY_WATCH_DIFF_SYNC_NOTIFY",
        };
        let contexts = batch.keys.iter().map(|key| json!({field: key, "changedType": change}));
        let fields = json!({
            "groupKeyPattern": batch.pattern.to_string(), "syncType": sync_type,
            "contexts": Vec::from_iter(contexts), "totalBatch": batch.count, "currentBatch": batch.number,
        });
        server_request(kind, PUSH_ID, module, &fields)
    }

    /// A removal must take this form, because the naming client ignores one in a sync.
    pub fn change(self, key: &str, exists: bool) -> GrpcMessage {
        match self {
            Self::Service => {
                let change = if exists { "ADD_SERVICE" } else { "DELETE_SERVICE" };
                let fields = json!({"serviceKey": key, "changedType": change, "syncType": "FUZZY_WATCH_RESOURCE_CHANGED"});
                server_request("NamingFuzzyWatchChangeNotifyRequest", PUSH_ID, "naming", &fields)
            }
            Self::Config => {
                let change = if exists { "CONFIG_CHANGED" } else { "DELETE_CONFIG" };
                let fields = json!({"groupKey": key, "changeType": change});
                server_request("ConfigFuzzyWatchChangeNotifyRequest", PUSH_ID, "config", &fields)
            }
        }
    }
}
