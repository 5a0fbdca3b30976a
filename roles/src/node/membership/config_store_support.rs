//! Keeps gray versions and the nodes that cannot read them apart.
//!
//! Such a node blocks the first gray version. After that, such a node gets no link.

use rollcall_core::meta::MetaCommand;
use rollcall_core::meta::cluster::ClusterCommand;
use rollcall_core::meta::config_store::{ConfigRefusal, NodeSupport};

use super::member::ClusterMember;

impl ClusterMember {
    /// Checks the linked nodes before a command is proposed. The leader checks all nodes, but a leader
    /// of an earlier release could not even decode the command.
    pub(super) fn check_config_support(
        &self,
        command: &ClusterCommand,
    ) -> Result<(), ConfigRefusal> {
        match command {
            ClusterCommand::Admin(it) if !self.state().settings().excludes_releases_with(it) => {
                Ok(())
            }
            ClusterCommand::Admin(MetaCommand::UseRecords(_)) => {
                let links = self.local.link_table().links();
                NodeSupport::check_gray(links.iter().map(|it| NodeSupport::of(&it.hello.identity)))
            }
            // The leader could not check a command that it gets in pieces.
            ClusterCommand::Admin(_) => Err(NodeSupport::unconfirmed()),
            _ => Ok(()),
        }
    }

    /// Refuses the nodes that cannot read this node's state.
    pub(super) fn exclude_earlier_releases(&self) {
        self.local.require_protocol(self.state().settings().protocol());
    }
}
