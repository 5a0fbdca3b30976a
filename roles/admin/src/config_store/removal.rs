//! Deletes several entries, each only if it is still as a preview has shown it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::MetaRefusal;
use rollcall_meta_core::config_store::{
    ConfigCommand, ConfigCondition, ConfigKey, ConfigRefusal, ConfigStore, ConfigWrite,
};

use super::{ConfigEditor, rollback};
use crate::auth::config_store_rights::ConfigRights;
use crate::node::split_refusal;
use crate::operations::settings;

/// What has happened to the entries of a request.
#[derive(Default)]
pub(crate) struct RemovalReport {
    pub(crate) deleted: Vec<ConfigKey>,
    /// Those that someone has changed or deleted since the preview.
    pub(crate) changed: Vec<ConfigKey>,
    /// Those whose deletion is refused or not confirmed.
    pub(crate) failed: Vec<(ConfigKey, String)>,
}

/// Covers all versions of an entry. It detects changes, and grants nothing.
pub(crate) fn checksum(store: &ConfigStore, rights: &ConfigRights, key: &ConfigKey) -> String {
    let mut hasher = DefaultHasher::new();
    for version in store.versions(key) {
        // A short content can be found from a checksum of it.
        let value = rights.may_read(key).then(|| (version.md5(), rollback::checksum(version)));
        (version.gray_name(), version.modified_ms(), value).hash(&mut hasher);
    }
    format!("{:016x}", hasher.finish())
}

impl ConfigEditor<'_> {
    /// Deletes each entry that has its [`checksum`], with its gray versions. After an error, none is deleted.
    pub(crate) async fn remove_reviewed(
        &self,
        reviewed: BTreeMap<ConfigKey, &str>,
    ) -> Result<RemovalReport, ApiError> {
        reviewed.keys().try_for_each(|key| self.rights.check_write(key))?;
        settings::require_current(self.node).await?;
        let store = self.node.meta().configs().clone();
        let (mut report, mut queued) = (RemovalReport::default(), Vec::new());
        for (key, seen) in reviewed {
            match command(&store, &key).filter(|_| checksum(&store, self.rights, &key) == seen) {
                Some(command) => {
                    let write = ConfigWrite::new(command, self.author.clone(), self.node.wall_ms());
                    queued.push((key, self.node.write_config(write)));
                }
                None => report.changed.push(key),
            }
        }
        for (key, pending) in queued {
            match split_refusal(pending.await) {
                Ok(Ok(outcome)) if outcome.applied.changed_configs() > 0 => {
                    report.deleted.push(key)
                }
                Ok(Ok(_) | Err(MetaRefusal::Config(ConfigRefusal::Conflict))) => {
                    report.changed.push(key);
                }
                Ok(Err(refusal)) => report.failed.push((key, refusal.to_string())),
                Err(error) => report.failed.push((key, error.to_string())),
            }
        }
        Ok(report)
    }
}

/// The command that deletes an entry unless its content changes first.
fn command(store: &ConfigStore, key: &ConfigKey) -> Option<ConfigCommand> {
    let ordinary = store.get(key).map(|it| &**it);
    Some(match store.gray_versions(key).next() {
        Some(_) => ConfigCommand::RemoveWithGray {
            key: key.clone(),
            expected: ConfigCondition::still(ordinary),
        },
        None => ConfigCommand::RemoveIf { key: key.clone(), md5: ordinary?.md5().into() },
    })
}
