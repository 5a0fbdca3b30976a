//! Records that all members have run this release. From then on, nodes refuse links in plaintext.

use super::STORE_GROUP;
use crate::{MetaCommand, MetaState};
use rollcall_protocol::model::names::DataInfoId;

pub(super) fn id() -> DataInfoId {
    DataInfoId::new("links.encrypted", "", STORE_GROUP)
}

pub fn is_recorded(settings: &MetaState) -> bool {
    settings.value(&id()).is_some()
}

/// The command that stores or removes the record. `None` if nothing is to change.
pub fn command(settings: &MetaState, has_ended: bool) -> Option<MetaCommand> {
    let data_info_id = id();
    let version = settings.provided(&data_info_id).map_or(1, |it| it.version.saturating_add(1));
    (is_recorded(settings) != has_ended).then(|| match has_ended {
        true => MetaCommand::Put { data_info_id, version, value: "true".into() },
        false => MetaCommand::Remove { data_info_id, version },
    })
}
