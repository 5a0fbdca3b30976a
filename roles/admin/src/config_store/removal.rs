//! Deletes several entries at once: those of a preview, or what a namespace leaves behind.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::config_store::{
    ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, ConfigRefusal, ConfigStore,
    DraftChange, GrayRule,
};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::editor::WriteError;
use super::namespaces::NAMESPACES_DENIED;
use super::{ConfigEditor, ScopedConfigs, rollback};
use crate::operations::settings;

/// What has happened to the entries of a request.
#[derive(Default)]
pub struct RemovalReport {
    pub deleted: Vec<ConfigKey>,
    /// Those that someone has changed or deleted since the preview.
    pub changed: Vec<ConfigKey>,
    /// Those whose deletion is refused or not confirmed.
    pub failed: Vec<(ConfigKey, Message)>,
}

/// What deleting an entry would remove.
pub struct RemovalPreview {
    /// Covers all versions of the entry. It detects changes, and grants nothing.
    pub checksum: String,
    pub gray: Vec<GrayRule>,
}

/// The preview for an entry that the caller may write, or `None` if it has no version.
pub fn preview(
    configs: &ScopedConfigs,
    key: &ConfigKey,
) -> Result<Option<RemovalPreview>, ApiError> {
    configs.check_write(key)?;
    let store = configs.node.configs();
    let gray = store.gray_versions(key).filter_map(|it| it.gray().cloned()).collect();
    Ok(checksum(&store, configs, key).map(|checksum| RemovalPreview { checksum, gray }))
}

fn checksum(store: &ConfigStore, rights: &ScopedConfigs, key: &ConfigKey) -> Option<String> {
    store.versions(key).next()?;
    let mut hasher = DefaultHasher::new();
    for version in store.versions(key) {
        // A short content can be found from a checksum of it.
        let value = rights.may_read(key).then(|| (version.md5(), rollback::checksum(version)));
        (version.gray_name(), version.modified_ms(), value).hash(&mut hasher);
    }
    Some(format!("{:016x}", hasher.finish()))
}

impl ConfigEditor<'_> {
    /// Deletes each entry that has the checksum of its [`preview`], with its gray versions. After an error, none is deleted.
    pub async fn remove_reviewed(
        &self,
        reviewed: BTreeMap<ConfigKey, &str>,
    ) -> Result<RemovalReport, ApiError> {
        reviewed.keys().try_for_each(|key| self.configs.check_write(key))?;
        settings::require_current(self.node).await?;
        let store = self.node.configs().clone();
        let (mut report, mut queued) = (RemovalReport::default(), Vec::new());
        for (key, seen) in reviewed {
            if checksum(&store, self.configs, &key).as_deref() == Some(seen) {
                let removal = of_seen_versions(&store, key.clone());
                queued.push((self.queue(self.write(removal)), key));
            } else {
                report.changed.push(key);
            }
        }
        for (pending, key) in queued {
            match pending.await {
                Ok(1..) => report.deleted.push(key),
                Ok(0) | Err(WriteError::Refused(ConfigRefusal::Conflict)) => {
                    report.changed.push(key)
                }
                Err(error) => report.failed.push((key, ApiError::from(error).to_message())),
            }
        }
        Ok(report)
    }

    /// Deletes the versions that this node has of an entry, which the caller has just seen.
    pub async fn remove_seen(&self, key: &ConfigKey) -> Result<(), ApiError> {
        self.configs.check_write(key)?;
        let command = of_seen_versions(&self.node.configs(), key.clone());
        self.commit_removal(key, command).await
    }

    /// Removes what the list of namespaces would not show of one that is about to be removed.
    pub(crate) async fn remove_leftovers(&self, namespace: &str) -> Result<(), Refusal> {
        let leftovers = unlisted_leftovers(&self.node.configs(), namespace);
        if !leftovers.is_empty() && !self.configs.may_change_namespaces() {
            let message = message!(
                "namespace_has_drafts",
                "permission denied: removing the namespace {namespace} removes its drafts and gray versions, which needs the role administer",
                namespace
            );
            return Err(Refusal::new(RefusalKind::Denied, message));
        }
        for entry in leftovers {
            let key = entry.key().clone();
            let Some(author) = entry.draft().map(|it| it.author()) else {
                let removal =
                    ConfigCommand::RemoveWithGray { key, expected: ConfigCondition::still(None) };
                self.queue(self.write(removal)).await?;
                continue;
            };
            let (expected, change) = (ConfigCondition::Any, Box::new(DraftChange::Withdraw));
            self.queue(self.write(ConfigCommand::Draft {
                key,
                author: author.into(),
                expected,
                change,
            }))
            .await?;
            self.record_draft_end(entry.key(), author, false).await;
        }
        Ok(())
    }
}

impl ScopedConfigs {
    /// What the removal of a namespace removes, for a caller who may remove it.
    pub fn leftovers(&self, namespace: &str) -> Result<Vec<Arc<ConfigEntry>>, ApiError> {
        self.may_change_namespaces().ok_or(NAMESPACES_DENIED)?;
        Ok(unlisted_leftovers(&self.node.configs(), namespace))
    }
}

/// The drafts of a namespace, and its gray versions that belong to no entry.
fn unlisted_leftovers(store: &ConfigStore, namespace: &str) -> Vec<Arc<ConfigEntry>> {
    let gray = store.iter_gray().filter(|it| store.get(it.key()).is_none());
    store
        .iter_drafts()
        .chain(gray)
        .filter(|it| it.key().namespace() == namespace)
        .cloned()
        .collect()
}

/// Removes the versions that an entry has in `store`. If none is gray, a release that starts meanwhile stays.
fn of_seen_versions(store: &ConfigStore, key: ConfigKey) -> ConfigCommand {
    match store.get(&key) {
        Some(it) if store.gray_versions(&key).next().is_none() => {
            ConfigCommand::RemoveIf { md5: it.md5().into(), key }
        }
        it => ConfigCommand::RemoveWithGray {
            expected: ConfigCondition::still(it.map(|it| &**it)),
            key,
        },
    }
}
