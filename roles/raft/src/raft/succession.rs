//! Decides which voter a joining node replaces: a dead one that had its name or its address.

use std::collections::BTreeMap;

use rollcall_meta_core::cluster::ClusterState;
use rollcall_protocol::model::names::{Name, NodeId};

use super::network::{Declined, RaftPeers, RaftRequest, send_request};
use super::node::RaftNode;
use super::types::Membership;

/// The last known name of each Raft member. The cluster state forgets a node that is down, and the Raft membership holds no names.
#[derive(Debug, Default)]
pub(crate) struct MemberNames(BTreeMap<u64, Name>);

impl MemberNames {
    pub(super) fn get(&self, id: u64) -> Option<&Name> {
        self.0.get(&id)
    }

    /// Records the names in this state, and forgets former members.
    pub(super) fn update(&mut self, members: &Membership, state: &ClusterState) {
        let members = members.membership();
        self.0.retain(|id, _| members.get_node(id).is_some());
        let listed = members.nodes().filter_map(|(id, _)| state.node(NodeId(*id)));
        self.0.extend(listed.map(|node| (node.id.0, node.name.clone())));
    }
}

/// What identifies a meta node to operators.
#[derive(Debug)]
struct Identity {
    id: u64,
    name: Option<String>,
    address: String,
}

impl Identity {
    /// The voter with this node's name. Names default to the host name, so one that several voters share identifies none of them.
    fn namesake(&self, voters: &[Self]) -> Option<u64> {
        let has_name = |voter: &&Self| self.name.is_some() && voter.name == self.name;
        let mut namesakes = voters.iter().filter(has_name);
        let first = namesakes.next()?;
        namesakes.next().is_none().then_some(first.id)
    }

    /// The voter with this node's address.
    fn occupant(&self, voters: &[Self]) -> Option<u64> {
        let occupant = voters.iter().find(|voter| voter.address == self.address);
        occupant.map(|voter| voter.id)
    }
}

/// Whether a voter runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Responds,
    /// It has a link but does not respond: its disk has failed, or the link is about to time out.
    Unclear,
    Dead,
}

impl<P: RaftPeers> RaftNode<P> {
    /// On the leader, the dead voter that a joining node replaces. Declines while that is undecided, or a running voter has the address.
    pub(super) async fn predecessor_of(
        &self,
        id: u64,
        address: &str,
    ) -> Result<Option<u64>, Declined> {
        let newcomer = self.identity_of(id, address.to_owned());
        let members = self.metrics.borrow().0.membership_config.clone();
        let voters: Vec<_> = members
            .voter_ids()
            .filter_map(|voter| Some(self.identity_of(voter, self.address_of(voter)?)))
            .collect();
        if let Some(namesake) = newcomer.namesake(&voters) {
            match self.presence_of(namesake).await {
                Presence::Dead => return Ok(Some(namesake)),
                Presence::Unclear => return Err(Declined::Busy),
                Presence::Responds => {}
            }
        }
        let Some(occupant) = newcomer.occupant(&voters) else {
            return Ok(None);
        };
        match self.presence_of(occupant).await {
            Presence::Dead => Ok(Some(occupant)),
            Presence::Unclear | Presence::Responds => Err(Declined::Busy),
        }
    }

    fn identity_of(&self, id: u64, address: String) -> Identity {
        let last_known = || self.names.borrow().get(id).map(ToString::to_string);
        let name = self.peers.name_of(NodeId(id)).or_else(last_known);
        Identity { id, name, address }
    }

    async fn presence_of(&self, voter: u64) -> Presence {
        let (request, timeout) = (RaftRequest::Introduce, self.timings.election_timeout);
        let response = send_request(&*self.peers, voter, &request, timeout);
        if voter == self.me || response.await.is_ok() {
            Presence::Responds
        } else if self.peers.name_of(NodeId(voter)).is_some() {
            Presence::Unclear
        } else {
            Presence::Dead
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, name: Option<&str>, address: &str) -> Identity {
        Identity { id, name: name.map(str::to_owned), address: address.to_owned() }
    }

    #[test]
    fn only_a_name_that_one_voter_has_identifies_it() {
        let voters = [
            node(1, Some("host"), "a"),
            node(2, Some("host"), "b"),
            node(3, Some("n3"), "c"),
            node(4, None, "d"),
        ];

        let namesakes = [Some("n3"), Some("host"), Some("n4"), None]
            .map(|name| node(9, name, "e").namesake(&voters));

        assert_eq!(namesakes, [Some(3), None, None, None]);
        assert_eq!(node(9, None, "d").occupant(&voters), Some(4));
        assert_eq!(node(9, Some("n3"), "e").occupant(&voters), None);
    }
}
