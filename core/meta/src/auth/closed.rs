//! A registry that has had an access key stays closed, also after the removal of its last one.
//!
//! The keys themselves show that while any exists. A record is stored before each removal of a key, so no
//! order of concurrent removals leaves the registry open.

use super::AccessKey;
use crate::{MetaCommand, MetaState};
use rollcall_protocol::model::names::DataInfoId;

/// The id of the record. Backups include it, so a restored registry is closed too.
pub fn record_id() -> DataInfoId {
    DataInfoId::new("access.closed", "", "CLUSTER_SETTING")
}

/// Whether clients need a key, or the permissions of the key `anonymous`.
pub fn is_closed(settings: &MetaState) -> bool {
    AccessKey::any_exists(settings) || settings.value(&record_id()).is_some()
}

/// The command that must precede the removal of a key, unless the record exists.
pub fn missing_record(settings: &MetaState) -> Option<MetaCommand> {
    let data_info_id = record_id();
    let stored = settings.provided(&data_info_id);
    let version = stored.map_or(1, |it| it.version.saturating_add(1));
    let is_missing = stored.is_none_or(|it| it.value.is_none());
    is_missing.then(|| MetaCommand::Put { data_info_id, version, value: "true".into() })
}
