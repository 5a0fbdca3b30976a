//! What is checked for every write of a config entry, whether it comes from a client or an operator.

pub(crate) mod background;
pub(crate) mod syntax;
pub mod warnings;

use std::sync::Arc;

use rollcall_meta_core::config_store::{ConfigCommand, ConfigEntry, KeptAttributes};

use crate::node::AdminNode;
use crate::operations::settings::may_be_stale;

/// Gives the gray version that a command publishes its base. A restore and a rollback skip this,
/// because their versions bring their own.
pub async fn with_base(
    node: &dyn AdminNode,
    mut command: ConfigCommand,
    mut kept: KeptAttributes,
    origin: Option<&str>,
) -> (ConfigCommand, KeptAttributes) {
    if let ConfigCommand::Put { entry, .. } = &mut command
        && entry.gray().is_some()
    {
        // A stale replica gives an earlier base, which only makes a promotion ask for confirmation.
        may_be_stale(node).await;
        let store = node.meta().configs().clone();
        let ordinary = store.get(entry.key()).map(Arc::as_ref);
        let previous = store.find(entry.id()).map(Arc::as_ref);
        *entry =
            Arc::new(ConfigEntry::clone(entry).with_base(ordinary, previous, origin, kept.tags));
        kept.tags = false;
    }
    (command, kept)
}
