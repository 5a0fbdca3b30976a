//! The one door to the config store, for the admin API, the console and the writes of clients.
//!
//! A handler gets a [`ScopedConfigs`], which returns only what its caller may see, and from it a
//! [`ConfigEditor`], which checks every write. Only this module uses the [`ConfigNode`] behind them.
//!
//! Errors and audit details reach the log, so they never repeat an entry's content.

pub mod changes;
pub mod clients;
pub mod content;
pub mod diff;
pub mod drafts;
mod editor;
pub mod export;
pub mod gray;
pub mod import;
mod listed;
pub(crate) mod namespace_reuse;
pub mod namespaces;
pub mod purge;
pub mod record;
pub mod removal;
pub mod rollback;
mod scoped;
pub mod sdk_size;
pub mod search;
pub mod versions;
pub mod warnings;

use std::cell::Ref;
use std::sync::Arc;
use std::time::Duration;

use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::config_store::{
    ConfigCondition, ConfigEntry, ConfigKey, ConfigStore, ConfigVersion, ConfigWrite, VersionPage,
    VersionQuery,
};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};

use crate::node::{
    AdminNode, LargeResponsePermit, Pending, ProposalError, ProposalOutcome, QueryError,
};

pub use editor::{ConfigEdit, ConfigEditor};
pub use listed::ListedEntry;
pub use scoped::{PROPOSE_DENIED, READ_DENIED, ScopedConfigs, WRITE_DENIED};

const PERMIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A node with its config store. No method checks a permission, so no handler gets this type.
pub trait ConfigNode: AdminNode {
    /// The entries that this node has applied. Must not be held across an `await`.
    fn configs(&self) -> Ref<'_, ConfigStore>;

    /// Like [`AdminNode::propose`], for config entries. Each change is audited and becomes a version.
    fn write_config(&self, write: ConfigWrite) -> Pending<Result<ProposalOutcome, ProposalError>>;

    /// A page of the history, with every change that [`Self::configs`] reflects. A node that was away
    /// lacks some until it has fetched them.
    fn config_versions(&self, query: VersionQuery) -> Pending<Result<VersionPage, QueryError>>;

    /// The version with this id, of any entry.
    fn config_version(&self, id: u64) -> Pending<Result<Option<ConfigVersion>, QueryError>>;
}

/// Like [`ScopedConfigs::key_in`], but an alias of the default namespace stays as it is.
pub(crate) fn literal_key_in(params: &Params) -> Result<ConfigKey, ApiError> {
    // `null` is a valid name, so these are not read with `Params::value`.
    let part = |name| params.raw(name).unwrap_or_default().trim();
    if part("dataId").is_empty() {
        return Err(ApiError::missing("dataId"));
    }
    record::key(part("namespace"), part("group"), part("dataId")).map_err(invalid)
}

/// See [`ConfigStore::read`].
fn read<T>(
    node: &dyn ConfigNode,
    lookup: impl Fn(&ConfigStore) -> Option<T>,
) -> Result<Option<T>, ApiError> {
    let found = node.configs().read(lookup);
    found.map_err(|error| ApiError::Unavailable { why: error.to_message() })
}

/// The entry with this key.
fn find(node: &dyn ConfigNode, key: &ConfigKey) -> Result<Arc<ConfigEntry>, ApiError> {
    find_version(node, key, "")
}

/// The gray version with this name, or the ordinary version for an empty name.
fn find_version(
    node: &dyn ConfigNode,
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
pub fn condition(md5: Option<&str>, if_absent: bool) -> Result<ConfigCondition, ApiError> {
    match (md5, if_absent) {
        (None, false) => Ok(ConfigCondition::Any),
        (None, true) => Ok(ConfigCondition::Absent),
        (Some(md5), false) => Ok(ConfigCondition::Md5(md5.to_ascii_lowercase().into())),
        (Some(_), true) => Err(invalid(message!(
            "conditions_conflict",
            "a request must not have both ifMd5 and ifAbsent"
        ))),
    }
}

/// Waits a while for a permit that another request may have.
pub async fn wait_for_permit(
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

fn no_such_entry(key: &ConfigKey) -> ApiError {
    let (data_id, group, namespace) = (key.data_id(), key.group(), key.namespace());
    let why = message!(
        "no_entry",
        "no config entry {data_id} in group {group} of namespace {namespace}",
        data_id,
        group,
        namespace
    );
    ApiError::NoSuchItem { why }
}

fn invalid(why: Message) -> ApiError {
    ApiError::Invalid { why }
}

/// The conflict of a write whose MD5 condition does not hold.
fn md5_conflict(entry: impl ToMessage) -> Message {
    message!(
        "entry_md5_differs",
        "config entry {entry} was changed or deleted: its content does not have the expected MD5",
        entry
    )
}
