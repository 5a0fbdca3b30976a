//! Keeps gray versions and the nodes that cannot read them apart.
//!
//! Such a node blocks the first gray version. After that, such a node gets no link.

use rollcall_core::meta::MetaCommand;
use rollcall_core::meta::cluster::ClusterCommand;
use rollcall_core::meta::config_store::{ConfigRefusal, NodeSupport};

use super::member::ClusterMember;

impl ClusterMember {
    /// Holds back a gray command until `UseRecords` is applied. For that one, the leader checks all nodes.
    pub(super) fn check_config_support(
        &self,
        command: &ClusterCommand,
    ) -> Result<(), ConfigRefusal> {
        match command {
            ClusterCommand::Admin(it) if !self.state().settings().excludes_releases_with(it) => {
                Ok(())
            }
            ClusterCommand::Admin(MetaCommand::UseRecords(_)) => Ok(()),
            // The leader could not check a command that it gets in pieces.
            ClusterCommand::Admin(_) => Err(NodeSupport::unconfirmed()),
            _ => Ok(()),
        }
    }

    /// Refuses the nodes that cannot read this node's state.
    pub(super) fn exclude_earlier_releases(&self) {
        self.local.require_protocol(self.state().protocol());
    }
}
