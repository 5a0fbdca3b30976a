//! Keeps gray versions out of the Raft log until the store uses records.

use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::cluster::ClusterCommand;
use rollcall_meta_core::config_store::ConfigRefusal;

use super::member::ClusterMember;

impl ClusterMember {
    /// Holds back a gray command until `UseRecords` is applied.
    pub(super) fn check_config_support(
        &self,
        command: &ClusterCommand,
    ) -> Result<(), ConfigRefusal> {
        match command {
            ClusterCommand::Admin(it) if !self.state().settings().excludes_releases_with(it) => {
                Ok(())
            }
            ClusterCommand::Admin(MetaCommand::UseRecords(_)) => Ok(()),
            ClusterCommand::Admin(_) => Err(ConfigRefusal::without_records()),
            _ => Ok(()),
        }
    }
}
