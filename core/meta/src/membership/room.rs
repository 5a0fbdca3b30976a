//! Counts the links that a member list needs, and decides whether it has room for another node.
//!
//! The newcomer decides, before it proposes to join. A refusal therefore takes no Raft entry, and all
//! releases apply the same commands in the same way. Nodes that join at the same moment do not count
//! each other, for which [`limits::LINKS_MAX`] has room.

use super::absent::{self, AbsentNode};
use super::links::has_data_links;
use crate::cluster::{ClusterState, NodeRecord};
use crate::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};

/// Why a cluster has no room for a node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum NoRoom {
    /// The member list is full.
    Nodes,
    /// The node with the most cores would have this many data links.
    Links(usize),
    /// The newcomer could not open its links.
    Files {
        /// The number of its links.
        needed: usize,
        /// The open files that its links and clients share.
        available: usize,
    },
}

impl ToMessage for NoRoom {
    fn to_message(&self) -> Message {
        match self {
            Self::Nodes => message!(
                "health_node_limit",
                "the cluster has reached the limit of {limit} nodes",
                limit = limits::NODES_MAX
            ),
            Self::Links(count) => message!(
                "health_link_limit",
                "the node with the most cores would need {count} data links: limit is {limit}; remove a node or lower [node] cores",
                count,
                limit = limits::DATA_LINKS_MAX
            ),
            Self::Files { needed, available } => message!(
                "health_file_limit",
                "the links of this node need {needed} open files, but its limit leaves {available}; raise LimitNOFILE= or ulimit -n",
                needed,
                available
            ),
        }
    }
}

/// What decides the links of one node.
pub(super) struct Room<'a> {
    pub(super) me: &'a NodeRecord,
    pub(super) state: &'a ClusterState,
    /// The open files that links and clients share.
    pub(super) files: usize,
}

impl Room<'_> {
    /// Whether the node may join. One that returns may have the only copy of a slot, so it always may.
    pub(super) fn check(&self) -> Result<(), NoRoom> {
        let me = self.me;
        let had_place = |it: &NodeRecord| {
            it.id == me.id
                && it.weight >= me.weight
                && (has_data_links(it.roles) || !has_data_links(me.roles))
        };
        if self.state.nodes().any(had_place)
            || absent::load(self.state.settings()).iter().any(|it| had_place(&it.node))
        {
            return Ok(());
        }
        let others = || self.state.nodes().filter(|it| it.id != me.id);
        if others().count() >= limits::NODES_MAX {
            return Err(NoRoom::Nodes);
        }
        let all = || others().chain([me]);
        // A node with only the meta role dials the others too, but is not dialed.
        let busiest = |is_dialed| {
            all().filter(|it| has_data_links(it.roles) == is_dialed).max_by_key(|it| it.weight)
        };
        for node in [true, false].into_iter().filter_map(busiest) {
            let links = all().filter(|it| it.id != node.id).map(|it| data_links(node, it)).sum();
            if links > limits::DATA_LINKS_MAX {
                return Err(NoRoom::Links(links));
            }
        }
        let needed = others().map(|it| links(me, it)).sum();
        if needed > self.files {
            return Err(NoRoom::Files { needed, available: self.files });
        }
        Ok(())
    }

    /// One file for each link, and a spare one for relays and for nodes that join while clients hold all
    /// other files. The spare ones take at most half of what the links leave.
    pub(super) fn reserved_files(&self, absent: &[AbsentNode]) -> usize {
        let absent = absent.iter().map(|it| &it.node).filter(|it| self.state.node(it.id).is_none());
        let others = self.state.nodes().chain(absent).filter(|it| it.id != self.me.id);
        let needed: usize = others.map(|it| links(self.me, it)).sum();
        needed + needed.min(self.files.saturating_sub(needed) / 2)
    }
}

/// Every core dials every node with the session or data role.
fn data_links(a: &NodeRecord, b: &NodeRecord) -> usize {
    let dialed = |from: &NodeRecord, to: &NodeRecord| {
        if has_data_links(to.roles) { usize::from(from.weight) } else { 0 }
    };
    dialed(a, b) + dialed(b, a)
}

/// Adds the links of the control and Raft executors, and an exit watch in each direction.
fn links(a: &NodeRecord, b: &NodeRecord) -> usize {
    let dialed = |from: &NodeRecord, to: &NodeRecord| match (from.roles.meta, to.roles.meta) {
        (true, true) => 2,
        (false, true) => 1,
        (true, false) => 0,
        (false, false) => usize::from(from.roles.session && to.roles.data),
    };
    data_links(a, b) + dialed(a, b) + dialed(b, a) + 2
}
