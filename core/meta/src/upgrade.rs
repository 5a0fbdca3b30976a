//! Decides when a node may open a data directory that a release without a common link protocol has left.
//!
//! That release cannot read the directory afterwards. So the node waits until the older nodes have
//! stopped, and a majority of the meta nodes can form the cluster again.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::NodeId;

/// What runs at one address of `[cluster] meta`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetaNodeRelease {
    /// The first check has not ended.
    Unchecked,
    /// Nothing, or nothing that takes part in the cluster yet.
    Absent,
    /// A node without a protocol in common with this one.
    Older,
    /// A meta node of this release.
    Current(NodeId),
    /// A member of a cluster of this release.
    Member,
}

/// What the node waits for, if anything. `listed` has each entry of `[cluster] meta`, including its own.
/// `older_dialer` is a node without the meta role that runs an older release.
pub fn obstacle(
    listed: &[(String, MetaNodeRelease)],
    older_dialer: Option<IpAddr>,
) -> Option<Message> {
    let addresses_of = |wanted| {
        let found = listed.iter().filter(move |(_, release)| *release == wanted);
        found.map(|(address, _)| address.clone())
    };
    if addresses_of(MetaNodeRelease::Member).next().is_some() {
        return None;
    }
    let older = addresses_of(MetaNodeRelease::Older).chain(older_dialer.map(|ip| ip.to_string()));
    let older = Message::enumerate(older.map(ToMessage::into_message));
    if !older.is_empty() {
        return Some(message!("upgrade_older_nodes", "an older release runs at {older}", older));
    }
    let current = BTreeSet::from_iter(listed.iter().filter_map(|(_, release)| match release {
        MetaNodeRelease::Current(node) => Some(node),
        _ => None,
    }));
    let (count, total) = (current.len(), listed.len());
    let is_checked = addresses_of(MetaNodeRelease::Unchecked).next().is_none();
    (!is_checked || 2 * count <= total).then(|| {
        message!(
            "upgrade_meta_nodes",
            "{count} of {total} meta nodes are ready for this release",
            count,
            total
        )
    })
}

#[cfg(test)]
mod tests {
    use super::MetaNodeRelease::{Absent, Current, Member, Older, Unchecked};
    use super::*;

    const ONE: MetaNodeRelease = Current(NodeId(1));
    const TWO: MetaNodeRelease = Current(NodeId(2));

    fn awaited(releases: &[MetaNodeRelease], older_dialer: Option<IpAddr>) -> Option<String> {
        let listed = releases.iter().enumerate().map(|(index, it)| (format!("n{index}"), *it));
        obstacle(&Vec::from_iter(listed), older_dialer).map(|it| it.to_string())
    }

    #[test]
    fn a_majority_of_distinct_meta_nodes_ends_the_wait() {
        assert_eq!(awaited(&[ONE, TWO, Absent], None), None);
        assert_eq!(awaited(&[ONE], None), None);
        let waits = Some("1 of 3 meta nodes are ready for this release".to_owned());
        assert_eq!(awaited(&[ONE, Absent, Absent], None), waits);
        assert_eq!(awaited(&[ONE, ONE, Absent], None), waits);
        assert!(awaited(&[ONE, Absent], None).is_some());
    }

    #[test]
    fn a_majority_waits_while_an_older_node_may_run() {
        let dialer = Some(IpAddr::from([10, 0, 0, 4]));

        assert_eq!(
            awaited(&[ONE, TWO, Older], None).as_deref(),
            Some("an older release runs at n2")
        );
        assert_eq!(
            awaited(&[ONE, TWO, Absent], dialer).as_deref(),
            Some("an older release runs at 10.0.0.4")
        );
        assert!(awaited(&[ONE, TWO, Unchecked], None).is_some());
    }

    #[test]
    fn a_cluster_that_has_formed_is_joined_beside_an_older_node() {
        assert_eq!(awaited(&[Older, Member, Unchecked], Some(IpAddr::from([10, 0, 0, 4]))), None);
    }
}
