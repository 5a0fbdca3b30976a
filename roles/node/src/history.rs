//! Starts the history of a node.

use rollcall_base::config::Config;
use rollcall_base::data::history::{HistoryOptions, HistoryStore};
use rollcall_cluster::history::BlockPool;

use crate::control;
use crate::core_plan::CorePlan;
use crate::error::StartError;

/// Returns `None` if the history is off.
pub(super) fn start(config: &Config, plan: &CorePlan) -> Result<Option<HistoryStore>, StartError> {
    if config.data.history_bytes_max == 0 {
        return Ok(None);
    }
    let options = HistoryOptions {
        data_dir: config.node.data_dir.clone(),
        bytes_max: config.data.history_bytes_max,
        is_logged: config.data.history_log,
        standalone: (control::STANDALONE_NODE, config.node.name()),
    };
    let pool = BlockPool::new(&plan.setup.session_options.memory, plan.cores.into());
    let started = HistoryStore::start(options, pool);
    started.map(Some).map_err(StartError::unavailable)
}
