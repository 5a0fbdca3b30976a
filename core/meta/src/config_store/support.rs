//! Decides whether all nodes of a cluster can read gray versions.

use super::refusal::{ConfigRefusal, RECORD_PROTOCOL};
use crate::limits;
use rollcall_cluster::link::NodeIdentity;

/// What is known about the release of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSupport {
    /// How messages refer to the node.
    pub label: String,
    /// Its highest link protocol, or `None` if it has not been connected.
    pub protocol: Option<u8>,
}

impl NodeSupport {
    /// The release of a node according to a handshake.
    pub fn of(identity: &NodeIdentity) -> Self {
        Self { label: identity.label().into(), protocol: Some(identity.protocols.highest) }
    }

    /// Refuses the first gray version unless all of these nodes are known to read it.
    pub fn check_gray(nodes: impl IntoIterator<Item = Self>) -> Result<(), ConfigRefusal> {
        let mut lacking: Vec<_> = nodes.into_iter().filter_map(Self::obstacle).collect();
        lacking.sort_unstable();
        lacking.dedup();
        if lacking.is_empty() {
            return Ok(());
        }
        let named = limits::CONFIG_REFUSAL_NODES_MAX;
        if let more @ 1.. = lacking.len().saturating_sub(named) {
            lacking.truncate(named);
            lacking.push(format!("and {more} more"));
        }
        Err(ConfigRefusal::GrayNotSupported { nodes: lacking.join("; ") })
    }

    /// The refusal of a write that arrives before the cluster has been prepared for it.
    pub fn unconfirmed() -> ConfigRefusal {
        let nodes = "the releases of the nodes have not been checked yet; retry".to_owned();
        ConfigRefusal::GrayNotSupported { nodes }
    }

    fn obstacle(self) -> Option<String> {
        let label = self.label;
        match self.protocol {
            Some(RECORD_PROTOCOL..) => None,
            Some(_) => Some(format!("{label} runs an older release, upgrade it")),
            None => Some(format!(
                "{label} is not reachable and its release is unknown, start it or remove it from the cluster"
            )),
        }
    }
}
