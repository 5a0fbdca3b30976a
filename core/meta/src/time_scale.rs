//! The scale of `lastRefTime` that all nodes of a registry use.
//!
//! Running clients drop lists whose value is lower than one they hold. So a registry that an earlier
//! release has served has no stored value and keeps the legacy scale, a new one stores
//! `milliseconds` before its first list, and only an operator lowers the scale. Raising it is safe.

use std::sync::LazyLock;

use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::ref_time::TimeScale;

use super::{MetaCommand, MetaState};

/// The id of the stored value.
pub fn id() -> DataInfoId {
    DataInfoId::new("nacos.last_ref_time", "", "CLUSTER_SETTING")
}

/// The stored scale, if there is one.
pub fn stored(settings: &MetaState) -> Option<TimeScale> {
    static ID: LazyLock<DataInfoId> = LazyLock::new(id);
    settings.provided(&ID)?.value.as_deref()?.parse().ok()
}

/// The scale in effect.
pub fn current(settings: &MetaState) -> TimeScale {
    stored(settings).unwrap_or(TimeScale::Legacy)
}

/// The command that stores a scale. It is refused if another scale was stored since `settings`.
pub fn command(settings: &MetaState, scale: TimeScale) -> MetaCommand {
    let stored = settings.provided(&id());
    MetaCommand::Put {
        data_info_id: id(),
        version: stored.map_or(1, |stored| stored.version.saturating_add(1)),
        value: scale.as_str().into(),
    }
}
