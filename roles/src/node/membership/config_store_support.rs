//! Keeps the settings and the nodes that could not read them apart.
//!
//! Such a node blocks the first command of a later link protocol. After it, such a node gets no link.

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
        if command.protocol() <= self.state().settings().protocol() {
            return Ok(());
        }
        let links = self.local.link_table().links();
        ConfigRefusal::check_support(
            command.protocol(),
            links.iter().map(|link| NodeSupport::of(&link.hello.identity)),
        )
    }

    /// Refuses the nodes that cannot read this node's state.
    pub(super) fn exclude_earlier_releases(&self) {
        self.local.require_protocol(self.state().settings().protocol());
    }
}
