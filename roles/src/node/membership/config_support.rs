//! Keeps configuration entries and the nodes of earlier releases apart.
//!
//! Before the first entry, such a node blocks writes. After it, such a node gets no link.

use rollcall_core::meta::cluster::ClusterCommand;
use rollcall_core::meta::config::{CONFIG_PROTOCOL, ConfigRefusal, NodeSupport};

use super::member::ClusterMember;

impl ClusterMember {
    /// Checks the linked nodes before a command is proposed. The leader checks all nodes, but a leader
    /// of an earlier release could not even decode the command.
    pub(super) fn check_config_support(
        &self,
        command: &ClusterCommand,
    ) -> Result<(), ConfigRefusal> {
        if !command.is_config() || self.uses_configs() {
            return Ok(());
        }
        let links = self.local.link_table().links();
        ConfigRefusal::check_support(
            links
                .iter()
                .map(|link| NodeSupport::of(&link.hello.identity)),
        )
    }

    /// Refuses the nodes that cannot read this node's state.
    pub(super) fn exclude_earlier_releases(&self) {
        if self.uses_configs() {
            self.local.require_protocol(CONFIG_PROTOCOL);
        }
    }

    fn uses_configs(&self) -> bool {
        self.state().settings().configs().is_used()
    }
}
