//! The entry that lists the versions of an MCP server or an agent. A version exists once it is listed there.

use std::borrow::Cow;
use std::sync::Arc;

use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_protocol::nacos::ai::Object;
use rollcall_protocol::refusal::Refusal;
use serde_json::Value;

use super::{AiError, AiView, parse, text};

pub(super) const LATEST: &str = "latestPublishedVersion";
pub(super) const VERSIONS: &str = "versionDetails";

/// What has an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AiKind {
    Server,
    Agent,
}

/// A parsed index.
#[derive(Clone, Debug)]
pub struct AiIndex {
    pub kind: AiKind,
    pub(super) entry: Arc<ConfigEntry>,
    pub(super) fields: Object,
}

impl AiKind {
    pub(super) fn index_group(self) -> &'static str {
        match self {
            Self::Server => "mcp-server-versions",
            Self::Agent => "agent",
        }
    }

    /// What follows the id in the dataId of an index.
    pub(super) fn index_suffix(self) -> &'static str {
        match self {
            Self::Server => "-mcp-versions.json",
            Self::Agent => "",
        }
    }

    /// The field that marks the latest item of [`VERSIONS`].
    pub(super) fn latest_mark(self) -> &'static str {
        match self {
            Self::Server => "is_latest",
            Self::Agent => "latest",
        }
    }

    pub(super) fn describe(self, name: &str) -> String {
        match self {
            Self::Server => format!("MCP server {name}"),
            Self::Agent => format!("agent {name}"),
        }
    }

    pub(super) fn describe_version(self, name: &str, version: &str) -> String {
        format!("version {version} of the {}", self.describe(name))
    }
}

impl AiIndex {
    pub(super) fn parse(kind: AiKind, entry: Arc<ConfigEntry>) -> Result<Self, Refusal> {
        Ok(Self { kind, fields: parse(&entry)?, entry })
    }

    /// A server's UUID, or an agent's encoded name.
    pub fn id(&self) -> &str {
        let data_id = self.entry.key().data_id();
        data_id.strip_suffix(self.kind.index_suffix()).unwrap_or(data_id)
    }

    pub fn name(&self) -> &str {
        text(&self.fields, "name")
    }

    pub fn description(&self) -> &str {
        text(&self.fields, "description")
    }

    /// Oldest first.
    pub fn versions(&self) -> impl DoubleEndedIterator<Item = &str> {
        let all = self.fields.get(VERSIONS).and_then(Value::as_array).into_iter().flatten();
        all.filter_map(|it| it["version"].as_str())
    }

    /// The version for a request that names none.
    pub fn latest(&self) -> &str {
        let marked = self.versions().find(|it| *it == text(&self.fields, LATEST));
        marked.or_else(|| self.versions().next_back()).unwrap_or_default()
    }

    /// The version that a request means.
    pub(super) fn select(&self, version: &str) -> Result<&str, AiError> {
        let version = if version.is_empty() { self.latest() } else { version };
        self.versions().find(|it| *it == version).ok_or_else(|| self.no_version(version))
    }

    pub(super) fn no_version(&self, version: &str) -> AiError {
        AiError::NoVersion(self.kind.describe_version(self.name(), version))
    }

    /// The items of [`VERSIONS`], of which exactly the latest is marked.
    pub(super) fn marked_versions(&self) -> Vec<Value> {
        let mut all =
            self.fields.get(VERSIONS).and_then(Value::as_array).cloned().unwrap_or_default();
        mark_latest(self.kind, &mut all, self.latest());
        all
    }
}

pub(super) fn mark_latest(kind: AiKind, versions: &mut [Value], latest: &str) {
    for version in versions.iter_mut().filter_map(Value::as_object_mut) {
        version.insert(kind.latest_mark().into(), (text(version, "version") == latest).into());
    }
}

/// Nacos stores the name as the application, which spares parsing. An import of plain files lacks it.
fn name_in(entry: &ConfigEntry) -> Cow<'_, str> {
    match entry.app() {
        "" => text(&parse(entry).unwrap_or_default(), "name").to_owned().into(),
        name => name.into(),
    }
}

impl AiView<'_> {
    /// Checks no permission.
    pub(super) fn index_with_id(&self, kind: AiKind, id: &str) -> Result<Option<AiIndex>, Refusal> {
        let entry = self.entry(kind.index_group(), &[id, kind.index_suffix()].concat())?;
        entry.map(|it| AiIndex::parse(kind, it)).transpose()
    }

    /// Passes over all indexes. Checks no permission.
    pub(super) fn search_index(
        &self,
        kind: AiKind,
        name: &str,
    ) -> Result<Option<AiIndex>, Refusal> {
        let found = self.store.read(|store| {
            let mut all = store.iter_group(self.namespace, kind.index_group());
            all.find(|it| name_in(it) == name).cloned()
        })?;
        let index = found.map(|it| AiIndex::parse(kind, it)).transpose()?;
        Ok(index.filter(|it| it.name() == name))
    }

    /// The number of the selected indexes that the caller may read, and a range of them, by name.
    /// An entry that is no index is left out.
    pub fn indexes(
        &self,
        kind: AiKind,
        is_selected: impl Fn(&str) -> bool,
        range: std::ops::Range<usize>,
    ) -> (usize, Vec<AiIndex>) {
        let group = kind.index_group();
        let all = self.store.iter_group(self.namespace, group).map(|it| (name_in(it), it));
        let mut found = Vec::from_iter(all.filter(|(name, _)| {
            !name.is_empty()
                && is_selected(name)
                && self.allows(Permission::ReadConfig, group, name)
        }));
        found.sort_by(|one, other| one.0.cmp(&other.0));
        let page = found.iter().take(range.end).skip(range.start).filter_map(|(name, entry)| {
            let index = AiIndex::parse(kind, Arc::clone(entry)).ok()?;
            (index.name() == name && index.versions().next().is_some()).then_some(index)
        });
        (found.len(), page.collect())
    }
}
