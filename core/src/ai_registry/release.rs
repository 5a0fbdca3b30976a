//! Writes and removes versions, in steps that other nodes may interleave with their own.
//!
//! One command stores the entries of a version, unless another release has stored its own. Only a release
//! that then finds its own entries lists the version in the index, with a compare-and-set.

use std::sync::Arc;

use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey};
use rollcall_protocol::nacos::ai::Object;
use rollcall_protocol::refusal::Refusal;
use serde_json::Value;

use super::index::{LATEST, VERSIONS, mark_latest};
use super::{AiError, AiIndex, AiKind, AiView, NewEntry, malformed, parse, text};
use crate::limits;

/// What may exist before a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseMode {
    /// Nothing of this name.
    Create,
    /// Other versions.
    Add,
    /// The name must, and the version may.
    Replace,
}

/// What differs between the releases of servers and of agents.
pub(super) trait Description {
    /// The id, and its index if there is one.
    fn locate(&self, view: &AiView<'_>) -> Result<(String, Option<AiIndex>), AiError>;

    /// The group, the dataId and the content of each entry of the version. The first one has the name.
    fn entries(&self, id: &str) -> Vec<(&'static str, String, Object)>;

    /// The fields that the index takes from its latest version.
    fn summary(&self, id: &str) -> Object;

    /// The version's item in the index.
    fn item(&self, date: &str) -> Value;
}

/// A release in progress.
pub struct Release {
    pub(super) kind: AiKind,
    pub(super) name: String,
    pub(super) version: String,
    pub(super) mode: ReleaseMode,
    pub(super) is_latest: bool,
    pub(super) accepts_equal: bool,
    pub(super) description: Box<dyn Description>,
}

/// What the caller of [`Release::next`] must do.
#[derive(Debug)]
pub enum ReleaseStep {
    /// Commit this, and ask again.
    Store(ConfigCommand),
    /// Another release is in progress.
    Wait,
    /// An equal release has ended, with this id.
    Done(String),
    /// Commit this, which ends the release with this id. After a conflict, ask again.
    List(ConfigCommand, String),
}

/// The removal of a version, or of all.
pub struct Removal {
    /// Comes last: a release would list entries that it finds, although they are about to be removed.
    pub unlist: ConfigCommand,
    pub entries: Vec<ConfigKey>,
    pub name: String,
    pub versions: Vec<String>,
}

impl Release {
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn version(&self) -> &str {
        &self.version
    }

    /// Makes it succeed if the version exists with the same content.
    pub fn accept_equal(&mut self) {
        self.accepts_equal = true;
    }

    pub fn authorize(&self, view: &AiView<'_>) -> Result<(), Refusal> {
        view.check(Permission::WriteConfig, self.kind.index_group(), &self.name)
    }

    /// `date` is `now_ms` as text.
    pub fn next(&self, view: &AiView<'_>, now_ms: u64, date: &str) -> Result<ReleaseStep, AiError> {
        let Self { kind, name, version, mode, .. } = self;
        self.authorize(view)?;
        let (id, index) = self.description.locate(view)?;
        match (&index, mode) {
            (Some(index), ReleaseMode::Replace) => {
                view.check(Permission::WriteConfig, kind.index_group(), index.name())?;
            }
            (None, ReleaseMode::Replace) => return Err(AiError::NoItem(kind.describe(name))),
            (Some(index), _) if index.name() != name => {
                return Err(malformed(format!("the id {id} belongs to another name")).into());
            }
            (Some(_), ReleaseMode::Create) => return Err(AiError::Exists(kind.describe(name))),
            _ => {}
        }
        let entries = self.entries(view, &id, now_ms)?;
        let stored = |entry: &ConfigEntry| view.entry(entry.key().group(), entry.key().data_id());
        let Some(first) = stored(&entries[0])? else {
            return Ok(ReleaseStep::Store(ConfigCommand::PutAll { entries, overwrite: false }));
        };
        let is_listed = index.as_ref().is_some_and(|it| it.versions().any(|it| it == version));
        let is_stored = |it: &Arc<ConfigEntry>| {
            stored(it).is_ok_and(|found| found.is_some_and(|found| found.md5() == it.md5()))
        };
        let is_equal = entries.iter().all(is_stored);
        if is_listed && *mode != ReleaseMode::Replace {
            let exists = || AiError::Exists(kind.describe_version(name, version));
            return (is_equal && self.accepts_equal)
                .then_some(ReleaseStep::Done(id))
                .ok_or_else(exists);
        } else if is_equal {
            let unlisted = index.as_ref().map(|it| it.fields.clone()).unwrap_or_default();
            let fields = self.listed(unlisted, &id, date);
            let command = view.index_command(*kind, &id, &fields, index.as_ref(), now_ms)?;
            return Ok(ReleaseStep::List(command, id));
        }
        // The agent `a` in version `b-1` has the same dataId as `a-b` in version `1`.
        if *kind == AiKind::Agent && text(&parse(&first)?, "name") != name {
            let key = first.key();
            return Err(malformed(format!("the config entry {key} belongs to another name")).into());
        }
        let is_recent = first.modified_ms().abs_diff(now_ms) < limits::AI_RELEASE_ABANDONED_MS;
        Ok(match is_recent && *mode != ReleaseMode::Replace {
            true => ReleaseStep::Wait,
            false => ReleaseStep::Store(ConfigCommand::PutAll { entries, overwrite: true }),
        })
    }

    /// The command that stores the entries again, if a removal has overtaken the release that lists them.
    pub fn repair(
        &self,
        view: &AiView<'_>,
        id: &str,
        now_ms: u64,
    ) -> Result<Option<ConfigCommand>, Refusal> {
        let entries = self.entries(view, id, now_ms)?;
        let is_lost = entries
            .iter()
            .any(|it| matches!(view.entry(it.key().group(), it.key().data_id()), Ok(None)));
        Ok(is_lost.then_some(ConfigCommand::PutAll { entries, overwrite: false }))
    }

    fn entries(
        &self,
        view: &AiView<'_>,
        id: &str,
        now_ms: u64,
    ) -> Result<Vec<Arc<ConfigEntry>>, Refusal> {
        let entries = self.description.entries(id).into_iter().map(|(group, data_id, content)| {
            let entry =
                NewEntry { group, data_id, content: &content, tags: mark(self.kind).into() };
            entry.build(view.namespace, &self.name, now_ms)
        });
        entries.collect()
    }

    /// The fields of an index after this release.
    fn listed(&self, mut fields: Object, id: &str, date: &str) -> Object {
        let mut versions = take_versions(&mut fields);
        let is_latest = self.is_latest || versions.is_empty();
        if !versions.iter().any(|it| it["version"] == *self.version) {
            versions.push(self.description.item(date));
        }
        if is_latest || text(&fields, LATEST) == self.version {
            fields.extend(self.description.summary(id));
            fields.insert(LATEST.into(), self.version.clone().into());
        }
        mark_latest(self.kind, &mut versions, text(&fields, LATEST));
        fields.insert(VERSIONS.into(), versions.into());
        fields
    }
}

fn take_versions(fields: &mut Object) -> Vec<Value> {
    match fields.shift_remove(VERSIONS) {
        Some(Value::Array(versions)) => versions,
        _ => Vec::new(),
    }
}

/// The search tag by which Nacos knows its own entries.
fn mark(kind: AiKind) -> &'static str {
    match kind {
        AiKind::Server => "nacos.internal.config=mcp",
        AiKind::Agent => "nacos.internal.config=agent",
    }
}

impl AiView<'_> {
    fn index_command(
        &self,
        kind: AiKind,
        id: &str,
        fields: &Object,
        seen: Option<&AiIndex>,
        now_ms: u64,
    ) -> Result<ConfigCommand, Refusal> {
        let (name, data_id) = (text(fields, "name"), [id, kind.index_suffix()].concat());
        let tags = match kind {
            AiKind::Server => format!("{},mcpServerName={name}", mark(kind)),
            AiKind::Agent => mark(kind).to_owned(),
        };
        let entry = NewEntry { group: kind.index_group(), data_id, content: fields, tags };
        Ok(ConfigCommand::Put {
            entry: entry.build(self.namespace, name, now_ms)?,
            expected: ConfigCondition::still(seen.map(|it| &*it.entry)),
        })
    }

    /// Plans the removal of a server's version, or with an empty one, of the server.
    pub fn server_removal(
        &self,
        name: &str,
        id: &str,
        version: &str,
        now_ms: u64,
    ) -> Result<Removal, AiError> {
        let index = self.server_index(Permission::WriteConfig, name, id)?;
        let versions = match version {
            "" => index.versions().map(str::to_owned).collect(),
            one => vec![index.select(one)?.to_owned()],
        };
        let mut fields = index.fields.clone();
        let mut kept = take_versions(&mut fields);
        kept.retain(|item| !versions.iter().any(|it| item["version"] == **it));
        let unlist = match kept.last().map(|it| it["version"].clone()) {
            None => ConfigCommand::RemoveWithGray {
                key: index.entry.key().clone(),
                expected: ConfigCondition::still(Some(&index.entry)),
            },
            Some(newest) => {
                if index.latest() == version {
                    self.summarize(&mut fields, index.id(), newest.as_str().unwrap_or_default())?;
                    fields.insert(LATEST.into(), newest);
                }
                mark_latest(index.kind, &mut kept, text(&fields, LATEST));
                fields.insert(VERSIONS.into(), kept.into());
                self.index_command(index.kind, index.id(), &fields, Some(&index), now_ms)?
            }
        };
        let entries = versions.iter().flat_map(|it| self.server_keys(index.id(), it)).collect();
        Ok(Removal { unlist, entries, name: index.name().to_owned(), versions })
    }
}
