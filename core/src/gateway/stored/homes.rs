//! The node that publishes and probes a persistent instance. Every node computes it by itself, also
//! one of an older release, so the hash must never change.

use crate::model::names::NodeId;
use crate::protocol::nacos::Instance;

/// A session node that this node can reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredHomeCandidate {
    /// The node.
    pub node: NodeId,
    /// Whether it is another node.
    pub is_peer: bool,
    /// Whether it is in an orderly stop.
    pub is_stopping: bool,
}

/// The possible homes. A standalone node has none, and is the home of all instances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredHomes(pub Vec<StoredHomeCandidate>);

impl StoredHomes {
    /// Whether this node is the home of an instance. A stopping node keeps its own instances, so
    /// that they stay listed until their next home publishes them.
    pub(super) fn is_here(&self, instance: &Instance) -> bool {
        let Instance { ip, port, .. } = instance;
        // Rendezvous hashing: most instances keep their home when nodes join or leave.
        let home = self.0.iter().max_by_key(|candidate| {
            let is_preferred = !(candidate.is_peer && candidate.is_stopping);
            let key = format!("{ip}:{port} {}", candidate.node.0);
            (
                is_preferred,
                crc32fast::hash(key.as_bytes()),
                candidate.node,
            )
        });
        home.is_none_or(|home| !home.is_peer)
    }
}
