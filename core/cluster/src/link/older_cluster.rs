//! Decides from the handshakes of its peers whether a starting node has found a cluster that is too
//! old to join, or only stray nodes that the cluster has left behind.

use super::hello::{NodeIdentity, ProtocolRange};

/// The cluster has running members that support none of this node's protocol versions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot join a cluster whose nodes run a release before {release}: {nodes}; upgrade all nodes to \
     Rollcall {release} first, or stop all nodes and then start this release on each; the data \
     directory is unchanged",
    release = ProtocolRange::OLDEST_RELEASE
)]
pub struct OlderCluster {
    nodes: String,
}

impl OlderCluster {
    /// Checks the peers that have responded. Older ones are strays if at least as many supported
    /// peers refuse to link to them.
    pub fn check(peers: &[NodeIdentity]) -> Result<(), Self> {
        let (older, supported): (Vec<_>, Vec<_>) =
            peers.iter().partition(|peer| peer.protocols.is_retired());
        let refusing = supported.iter().filter(|peer| !older.iter().any(|it| can_link(peer, it)));
        if refusing.count() >= older.len() {
            return Ok(());
        }
        let labels: Vec<_> = older.iter().map(|peer| peer.label()).collect();
        Err(Self { nodes: labels.join(", ") })
    }
}

fn can_link(one: &NodeIdentity, other: &NodeIdentity) -> bool {
    one.protocols.negotiate(other.protocols).is_some()
        && one.cluster_id.zip(other.cluster_id).is_none_or(|(one, other)| one == other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::{Advertised, Roles};
    use rollcall_protocol::model::names::NodeId;

    fn peer(lowest: u8, highest: u8) -> NodeIdentity {
        NodeIdentity {
            cluster: "prod".into(),
            cluster_id: Some(7),
            generation: 0,
            node: NodeId(1),
            name: "n1".into(),
            incarnation: 1,
            roles: Roles::ALL,
            protocols: ProtocolRange { lowest, highest },
            advertised: Advertised::default(),
        }
    }

    #[test]
    fn release_0_7_0_and_all_later_ones_are_accepted() {
        assert_eq!(OlderCluster::check(&[]), Ok(()));
        for peer in [peer(9, 10), peer(9, 11), peer(10, u8::MAX)] {
            assert!(ProtocolRange::SUPPORTED.negotiate(peer.protocols).is_some());
            assert_eq!(OlderCluster::check(&[peer]), Ok(()));
        }
    }

    #[test]
    fn a_cluster_with_older_members_is_refused() {
        assert!(OlderCluster::check(&[peer(1, 1)]).is_err());
        assert!(OlderCluster::check(&[peer(8, 9), peer(9, 10)]).is_err());
        assert!(OlderCluster::check(&[peer(1, 5), peer(1, 5), peer(9, 10)]).is_err());
    }

    #[test]
    fn an_older_node_that_the_cluster_refuses_is_no_obstacle() {
        let foreign = NodeIdentity { cluster_id: Some(8), ..peer(8, 9) };

        assert_eq!(OlderCluster::check(&[peer(8, 9), peer(10, 10)]), Ok(()));
        assert_eq!(OlderCluster::check(&[foreign, peer(9, 10)]), Ok(()));
    }
}
