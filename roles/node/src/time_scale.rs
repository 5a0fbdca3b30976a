//! The scale of `lastRefTime` that a node starts with, and the notice about the legacy scale.

use rollcall_base::config::Config;
use rollcall_io::file::DataDirectory;
use rollcall_meta_core::{MetaState, time_scale};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::nacos::ref_time::TimeScale;
use rollcall_raft::store::SettingsStore;

const LEGACY_NOTICE: Message = message!(
    "legacy_time_scale",
    "Nacos clients get lastRefTime on the legacy scale, so they cannot move to a Nacos server without a restart; run `rollcall last-ref-time milliseconds`, then restart them"
);

/// What earlier runs leave in a data directory besides the settings.
const TRACES: [&str; 4] = ["journal", "journal.begun", "node", "raft.redb"];

/// Adds the scale to the settings of a new data directory, and to those of a node that ran alone
/// and is about to join a cluster.
pub(super) fn initialize(
    config: &Config,
    directory: &DataDirectory,
    store: &mut SettingsStore,
    state: &mut MetaState,
) {
    let was_used =
        directory.was_used() || TRACES.iter().any(|it| directory.path().join(it).exists());
    let ran_alone = !store.is_new() && store.cluster().is_none();
    let scale = if store.is_new() && !was_used {
        TimeScale::Milliseconds
    } else if ran_alone && config.cluster.is_enabled() && time_scale::stored(state).is_none() {
        TimeScale::Legacy
    } else {
        return;
    };
    let command = time_scale::command(state, scale);
    // Without a stored value the scale is the legacy one, which is safe for every client.
    if state.apply(command.clone()).is_ok()
        && let Err(error) = store.record(&command, state)
    {
        tracing::warn!(target: "rollcall::node", %error, "cannot store the scale of lastRefTime; the next start uses the legacy scale");
    }
}

/// The notice about the legacy scale, if it applies.
pub(super) fn notice(state: &MetaState) -> Option<Message> {
    (time_scale::current(state) != TimeScale::Milliseconds).then_some(LEGACY_NOTICE)
}
