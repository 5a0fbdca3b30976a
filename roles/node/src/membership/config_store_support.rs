//! Keeps config entries out of the Raft log until the store has the layout that they need, and settings
//! until all members know them.

use rollcall_meta_core::cluster::ClusterCommand;
use rollcall_meta_core::config_store::{ConfigRefusal, EntryLayout};

use super::member::ClusterMember;

impl ClusterMember {
    /// Holds back a command until the `UseRecords` or `UseExtendedRecords` that it needs is applied.
    pub(super) fn check_config_support(
        &self,
        command: &ClusterCommand,
    ) -> Result<(), ConfigRefusal> {
        match command {
            ClusterCommand::Admin(it) if !self.state().settings().excludes_releases_with(it) => {
                Ok(())
            }
            ClusterCommand::Admin(it) if it.is_upgrade() => Ok(()),
            ClusterCommand::Admin(it) if it.layout() == EntryLayout::Extended => {
                Err(ConfigRefusal::NotExtended)
            }
            ClusterCommand::Admin(_) => Err(ConfigRefusal::without_records()),
            _ => Ok(()),
        }
    }
}
