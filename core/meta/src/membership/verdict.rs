//! The rule that decides whether a node serves, sends its clients away or is degraded, in any shape of cluster.
//!
//! A node is *isolated* if it lacks a data node that no leader can replace: either it reaches no majority of the
//! meta nodes, or no data node is left. It is then unready, and serves in degraded mode. A node with a fault of
//! its own is only unready. Every other node is ready, with or without a leader.
//!
//! An unready node sends its clients away if another may serve them better. For an isolated node, that takes a session
//! node and a data node that are out of its reach and not known to be down, with a majority of the meta nodes or with
//! all data nodes. For any other, it takes a ready session node.

use rollcall_cluster::link::Roles;

/// What a node knows about itself and its cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClusterView<'a> {
    pub(super) roles: Roles,
    /// Something other than isolation keeps it from serving, such as a stalled core.
    pub(super) has_fault: bool,
    /// It has a leader, or links to enough meta nodes to elect one.
    pub(super) reaches_majority: bool,
    /// Fewer than half of the meta nodes are known to be down.
    pub(super) majority_may_be_up: bool,
    /// It has lacked a data node for longer than a failover takes.
    pub(super) has_waited: bool,
    /// The other nodes with the session or the data role.
    pub(super) peers: &'a [PeerView],
}

/// What it knows about another node.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerView {
    pub(super) roles: Roles,
    pub(super) is_member: bool,
    /// A leader reports that it can serve.
    pub(super) is_ready: bool,
    pub(super) contact: Contact,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contact {
    /// Its data links work.
    Linked,
    /// It may be running on the other side of a partition.
    Silent,
    /// Its process has exited.
    Down,
}

/// How a node serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Ready,
    Unready(ClientPolicy),
    Isolated(ClientPolicy),
}

/// What a node that is not ready does with its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientPolicy {
    Keep,
    SendAway,
    /// It also refuses the clients that the other session nodes on its side of a partition send away.
    SendAwayAndRefuse,
}

impl ClusterView<'_> {
    pub(super) fn verdict(&self) -> Verdict {
        let members = || self.peers.iter().filter(|it| it.is_member);
        let has_data_node = self.roles.data || members().any(|it| it.roles.data);
        let lacks_data_node = members().any(|it| it.roles.data && it.contact != Contact::Linked);
        let is_beyond_repair =
            lacks_data_node && !self.reaches_majority || !has_data_node && self.roles.session;
        if is_beyond_repair && self.has_waited {
            // A node that was removed can go on serving only if all data nodes were removed with it.
            let peers = || self.peers.iter().filter(|it| it.is_member || !has_data_node);
            let has_session = |contact| peers().any(|it| it.roles.session && it.contact == contact);
            let mut data_nodes = peers().filter(|it| it.roles.data);
            let is_silent = |it: &PeerView| it.contact == Contact::Silent;
            let may_confirm = match self.majority_may_be_up {
                true => data_nodes.any(is_silent),
                false => !self.roles.data && data_nodes.all(is_silent),
            };
            let has_other_side = self.roles.session && has_session(Contact::Silent) && may_confirm;
            return Verdict::Isolated(match (has_other_side, has_session(Contact::Linked)) {
                (false, _) => ClientPolicy::Keep,
                (true, false) => ClientPolicy::SendAway,
                (true, true) => ClientPolicy::SendAwayAndRefuse,
            });
        }
        let has_ready_session =
            has_data_node && members().any(|it| it.roles.session && it.is_ready);
        match (self.has_fault, self.roles.session && has_ready_session) {
            (false, _) => Verdict::Ready,
            (true, false) => Verdict::Unready(ClientPolicy::Keep),
            (true, true) => Verdict::Unready(ClientPolicy::SendAway),
        }
    }
}

#[cfg(test)]
mod tests;
