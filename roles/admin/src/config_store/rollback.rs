//! Writes an earlier state of an entry as a new version. A rollback never deletes.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::config_store::{
    ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, ConfigWrite, GrayRule, KeptAttributes,
};
use rollcall_protocol::message;

use super::versions::{self, LoadedVersion};
use super::{ConfigEditor, ScopedConfigs, condition, find_version};
use crate::node::LargeResponsePermit;
use crate::operations::settings;

/// A request to roll an entry back.
pub struct Rollback {
    pub key: ConfigKey,
    /// `None` undoes the last change.
    id: Option<u64>,
    wants_before: bool,
    expected: ConfigCondition,
    /// The [`checksum`] of the entry that the console has shown.
    reviewed: Option<String>,
}

/// The state that a rollback restores.
pub struct RollbackTarget {
    pub id: u64,
    /// It is what that version replaced, not what it wrote.
    pub is_before: bool,
    pub entry: Arc<ConfigEntry>,
    _permit: Option<LargeResponsePermit>,
}

impl Rollback {
    /// The request in the parameters of a key, `version`, `before`, `ifMd5`, `ifAbsent` and `reviewed`.
    pub async fn from_params(configs: &ScopedConfigs, params: &Params) -> Result<Self, ApiError> {
        let if_absent = params.boolean("ifAbsent")?.unwrap_or_default();
        Ok(Self {
            key: versions::key_in(configs, params).await?,
            id: versions::id_in(params, "version")?,
            wants_before: params.boolean("before")?.unwrap_or_default(),
            expected: condition(params.raw("ifMd5"), if_absent)?,
            reviewed: params.raw("reviewed").map(str::to_owned),
        })
    }

    pub async fn target(&self, configs: &ScopedConfigs) -> Result<RollbackTarget, ApiError> {
        let LoadedVersion { version, permit } = versions::load(configs, &self.key, self.id).await?;
        let is_before = self.wants_before || self.id.is_none() || version.after.is_none();
        let (id, key) = (version.id, &self.key);
        let why = match version.gray_name() {
            "" => message!(
                "rollback_of_creation",
                "version {id} created {key}, and a rollback never deletes; name another version, or use `rollcall config delete`",
                id,
                key
            ),
            name => message!(
                "rollback_of_gray_start",
                "version {id} started the gray release {name} of {key}, and a rollback never deletes; name another version, or use `rollcall config gray stop`",
                id,
                name,
                key
            ),
        };
        let entry = if is_before { version.before } else { version.after };
        let entry = entry.ok_or(ApiError::Conflict { why })?;
        Ok(RollbackTarget { id, is_before, entry, _permit: permit })
    }

    /// Returns what was restored, and whether that changed the entry.
    pub async fn perform(
        &self,
        editor: &ConfigEditor<'_>,
    ) -> Result<(RollbackTarget, bool), ApiError> {
        let (node, key) = (editor.node, &self.key);
        editor.configs.check_write(key)?;
        editor.configs.check_read(key)?;
        settings::require_current(node).await?;
        let versions: Vec<_> = node.configs().versions(key).cloned().collect();
        let target = self.target(editor.configs).await?;
        let gray_name = target.entry.gray_name();
        let current = versions.into_iter().find(|it| it.gray_name() == gray_name);
        let expected = ConfigCondition::still(current.as_deref());
        let why = message!(
            "rollback_conflict",
            "config entry {key} has changed meanwhile, so it was not rolled back; check its history",
            key
        );
        let is_expected = self.expected == ConfigCondition::Any || self.expected == expected;
        let is_reviewed =
            self.reviewed.is_none() || self.reviewed == current.as_deref().map(checksum);
        if !is_expected || !is_reviewed || find_version(node, key, gray_name).ok() != current {
            return Err(ApiError::Conflict { why });
        }
        let kept = current.as_ref().map(|it| KeptAttributes::same_in(it, &target.entry));
        let kept = kept.unwrap_or_default();
        // Nobody has reviewed this change.
        let entry = ConfigEntry::clone(&target.entry).with_approval(None);
        // The time of a gray version is that of its content.
        let modified_ms = if gray_name.is_empty() { node.wall_ms() } else { entry.modified_ms() };
        let entry = Arc::new(entry.with_times(target.entry.created_ms(), modified_ms));
        // Neither an attribute nor the rule of a gray version may replace a simultaneous change.
        let seen = current.filter(|_| !kept.keeps_all() || !gray_name.is_empty());
        let put = ConfigCommand::Put { entry, expected };
        let author = editor.author.clone().rolling_back_to(target.id, target.is_before);
        let write = ConfigWrite::new(put, author, node.wall_ms()).keeping(kept);
        let changed = editor.commit(ConfigWrite { seen, ..write }, &why).await?;
        Ok((target, changed > 0))
    }
}

/// Covers what a confirmation shows of an entry besides its content.
pub fn checksum(entry: &ConfigEntry) -> String {
    let mut hasher = DefaultHasher::new();
    let rule = entry.gray().map(GrayRule::expression);
    (entry.kind(), entry.app(), entry.description(), entry.tags(), entry.data_key(), rule)
        .hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

impl fmt::Display for RollbackTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = if self.is_before { "the state before " } else { "" };
        write!(f, "{side}version {}", self.id)
    }
}
