//! Reads and changes config entries for the admin API and the console.
//!
//! Errors and audit details reach the log, so they never repeat an entry's content.

pub mod content;
pub mod diff;
pub mod drafts;
pub mod export;
pub mod gray;
pub mod import;
pub mod record;
pub(super) mod removal;
pub(super) mod rollback;
pub(super) mod search;
pub(super) mod versions;

use std::sync::Arc;
use std::time::Duration;

use rollcall_base::config_store::kind::known_kind;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::config_store::{
    ConfigAuthor, ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, ConfigRefusal,
    ConfigStore, ConfigWrite, GrayRule, KeptAttributes,
};
use rollcall_meta_core::{MetaRefusal, namespaces};

use super::auth::config_store_rights::ConfigRights;
use super::node::AdminNode;
use crate::node::{LargeResponsePermit, split_refusal};
use crate::operations::config_checks::with_base;
use record::ConfigRecord;

/// How the error for an entry that does not exist begins.
pub const NO_SUCH_ENTRY: &str = "no config entry";
/// How the error for a version that does not exist begins.
pub const NO_SUCH_VERSION: &str = "no version";
const CHANGED: &str = "was changed or deleted: its content does not have the expected MD5";
const PERMIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Changes entries in the name of one caller.
pub(super) struct ConfigEditor<'a> {
    pub(super) node: &'a dyn AdminNode,
    pub(super) rights: &'a ConfigRights,
    pub(super) author: ConfigAuthor,
}

/// A new content for one entry. An attribute that is `None` keeps its value.
pub(super) struct ConfigEdit {
    pub(super) content: Arc<str>,
    pub(super) kind: Option<String>,
    pub(super) app: Option<String>,
    pub(super) description: Option<String>,
    pub(super) tags: Option<String>,
    /// It belongs to the content, so it is kept only with the same content.
    pub(super) data_key: Option<String>,
    /// The content is for the gray version with this rule.
    pub(super) gray: Option<GrayRule>,
    pub(super) expected: ConfigCondition,
    /// See [`ConfigEntry::with_base`].
    pub(super) origin: Option<String>,
    /// See [`ConfigWrite::seen`].
    pub(super) seen: Option<Arc<ConfigEntry>>,
}

/// The result of an edit.
pub(super) struct StoredEdit {
    pub(super) entry: Arc<ConfigEntry>,
    /// False if the entry already was the same, and the caller may read it.
    pub(super) is_changed: bool,
}

/// The key in the parameters `namespace`, `group` and `dataId`.
pub(super) fn key_in(node: &dyn AdminNode, params: &Params) -> Result<ConfigKey, ApiError> {
    Ok(namespaces::resolve_key(node.meta().configs(), literal_key_in(params)?))
}

/// Like [`key_in`], but an alias of the default namespace stays as it is.
fn literal_key_in(params: &Params) -> Result<ConfigKey, ApiError> {
    // `null` is a valid name, so these are not read with `Params::value`.
    let part = |name| params.raw(name).unwrap_or_default().trim();
    if part("dataId").is_empty() {
        return Err(ApiError::missing("dataId"));
    }
    record::key(part("namespace"), part("group"), part("dataId")).map_err(invalid)
}

/// See [`ConfigStore::read`]. It checks no permission.
pub(super) fn read<T>(
    node: &dyn AdminNode,
    lookup: impl Fn(&ConfigStore) -> Option<T>,
) -> Result<Option<T>, ApiError> {
    let found = node.meta().configs().read(lookup);
    found.map_err(|error| ApiError::Unavailable { why: error.to_string() })
}

/// The entry with this key. It checks no permission.
pub(super) fn find(node: &dyn AdminNode, key: &ConfigKey) -> Result<Arc<ConfigEntry>, ApiError> {
    find_version(node, key, "")
}

/// The gray version with this name, or the ordinary version for an empty name. It checks no permission.
pub(super) fn find_version(
    node: &dyn AdminNode,
    key: &ConfigKey,
    gray_name: &str,
) -> Result<Arc<ConfigEntry>, ApiError> {
    let version = read(node, |it| it.find((key, gray_name)).cloned())?;
    version.ok_or_else(|| match gray_name {
        "" => no_such_entry(key),
        _ => gray::no_such_gray(key, gray_name),
    })
}

/// The condition of a request with `ifMd5` and `ifAbsent`.
pub(super) fn condition(md5: Option<&str>, if_absent: bool) -> Result<ConfigCondition, ApiError> {
    match (md5, if_absent) {
        (None, false) => Ok(ConfigCondition::Any),
        (None, true) => Ok(ConfigCondition::Absent),
        (Some(md5), false) => Ok(ConfigCondition::Md5(md5.to_ascii_lowercase().into())),
        (Some(_), true) => {
            Err(invalid("a request must not have both ifMd5 and ifAbsent".to_owned()))
        }
    }
}

/// Waits a while for a permit that another request may have.
pub(super) async fn wait_for_permit(
    take: impl Fn() -> Option<LargeResponsePermit>,
) -> Option<LargeResponsePermit> {
    let taken = async {
        loop {
            match take() {
                Some(permit) => return permit,
                None => rt::sleep(PERMIT_POLL_INTERVAL).await,
            }
        }
    };
    rt::timeout(limits::CONFIG_TURN_WAIT, taken).await
}

impl ConfigEdit {
    /// The version that the edit replaces. A new gray version starts from the ordinary one.
    pub(super) fn base(&self, node: &dyn AdminNode, key: &ConfigKey) -> Option<Arc<ConfigEntry>> {
        let name = self.gray.as_ref().map_or("", GrayRule::name);
        find_version(node, key, name).or_else(|_| find(node, key)).ok()
    }

    /// What the edit makes of the `current` entry, which is its [`Self::base`].
    pub(super) fn to_entry(
        &self,
        key: &ConfigKey,
        current: Option<&ConfigEntry>,
        now_ms: u64,
    ) -> Result<ConfigEntry, ApiError> {
        let fresh = || ConfigRecord::new(key, Arc::clone(&self.content));
        let kept = current.map_or_else(fresh, ConfigRecord::of);
        let kind = match &self.kind {
            Some(kind) if self.kind != kept.kind => {
                Some(known_kind(kind).map_err(invalid)?.to_owned())
            }
            _ => kept.kind,
        };
        let data_key = kept.encrypted_data_key.filter(|_| kept.content == self.content);
        let record = ConfigRecord {
            kind,
            app: self.app.clone().or(kept.app),
            description: self.description.clone().or(kept.description),
            tags: self.tags.clone().or_else(|| current.map(|it| it.tags().to_owned())),
            encrypted_data_key: self.data_key.clone().or(data_key),
            ..fresh()
        };
        Ok(record.to_entry(now_ms).map_err(invalid)?.with_gray(self.gray.clone()))
    }
}

impl ConfigEditor<'_> {
    /// Creates an entry or a gray version, or replaces its content.
    pub(super) async fn put(
        &self,
        key: &ConfigKey,
        edit: ConfigEdit,
    ) -> Result<StoredEdit, ApiError> {
        self.rights.check_write(key)?;
        self.check_condition(key, &edit.expected)?;
        let current = edit.base(self.node, key);
        let entry = Arc::new(edit.to_entry(key, current.as_deref(), self.node.wall_ms())?);
        // This node may not have the latest attributes.
        let kept = KeptAttributes {
            kind: edit.kind.is_none(),
            app: edit.app.is_none(),
            description: edit.description.is_none(),
            tags: edit.tags.is_none(),
            data_key: false,
        };
        let conflict = match edit.expected {
            ConfigCondition::Absent => "already exists",
            _ if edit.seen.is_some() => "was changed or deleted by someone else",
            _ => CHANGED,
        };
        let put = ConfigCommand::Put { entry: Arc::clone(&entry), expected: edit.expected };
        let (put, kept) = with_base(self.node, put, kept, edit.origin.as_deref()).await;
        let conflict = format!("config entry {entry} {conflict}");
        let write = ConfigWrite::new(put, self.author.clone(), self.node.wall_ms()).keeping(kept);
        let is_changed =
            self.commit_write(ConfigWrite { seen: edit.seen, ..write }, &conflict).await? > 0;
        Ok(StoredEdit { entry, is_changed: is_changed || !self.rights.may_read(key) })
    }

    /// Deletes an entry with its gray versions. It must exist, and must have the MD5 if one is given.
    pub(super) async fn remove(&self, key: &ConfigKey, md5: Option<&str>) -> Result<(), ApiError> {
        self.rights.check_write(key)?;
        self.check_condition(key, &condition(md5, false)?)?;
        let has_gray = self.node.meta().configs().gray_versions(key).next().is_some();
        let command = match md5.map(|it| it.to_ascii_lowercase().into()) {
            _ if has_gray => {
                ConfigCommand::RemoveWithGray { key: key.clone(), expected: condition(md5, false)? }
            }
            Some(md5) => ConfigCommand::RemoveIf { key: key.clone(), md5 },
            None => ConfigCommand::Remove { key: key.clone() },
        };
        let conflict = format!("config entry {key} {CHANGED}");
        match self.commit(command, KeptAttributes::default(), &conflict).await? {
            0 => Err(no_such_entry(key)),
            _ => Ok(()),
        }
    }

    /// The outcome of a condition with an MD5 shows whether the caller has guessed the content.
    fn check_condition(&self, key: &ConfigKey, expected: &ConfigCondition) -> Result<(), ApiError> {
        let has_md5 = !matches!(expected, ConfigCondition::Any | ConfigCondition::Absent);
        if has_md5 && !self.rights.may_read(key) {
            let why = "a condition with an MD5 needs the permission to read the entry: the admin token, the role administer, or a key whose --read-config matches it";
            return Err(ApiError::Forbidden { why });
        }
        Ok(())
    }

    /// Commits a command, and returns how many entries it changed. `conflict` is the error if its
    /// condition does not hold.
    async fn commit(
        &self,
        command: ConfigCommand,
        kept: KeptAttributes,
        conflict: &str,
    ) -> Result<usize, ApiError> {
        let write = ConfigWrite::new(command, self.author.clone(), self.node.wall_ms());
        self.commit_write(write.keeping(kept), conflict).await
    }

    async fn commit_write(&self, write: ConfigWrite, conflict: &str) -> Result<usize, ApiError> {
        let why = match split_refusal(self.node.write_config(write).await)? {
            Ok(outcome) => return Ok(outcome.applied.changed_configs()),
            Err(MetaRefusal::Config(ConfigRefusal::Conflict)) => conflict.to_owned(),
            Err(refusal) => refusal.to_string(),
        };
        Err(ApiError::Conflict { why })
    }
}

fn no_such_entry(key: &ConfigKey) -> ApiError {
    let (data_id, group, namespace) = (key.data_id(), key.group(), key.namespace());
    let why = format!("{NO_SUCH_ENTRY} {data_id} in group {group} of namespace {namespace}");
    ApiError::NoSuchItem { why }
}

fn invalid(why: String) -> ApiError {
    ApiError::Invalid { why }
}
