//! Tracks whether the data links to each peer work in both directions.
//!
//! Each core sends on links that it dialed. The links to a peer work if every core hears from it on
//! its outbound link, and the peer has dialed this node too. A peer stops dialing a node that was
//! removed, so that node notices even if it reaches no meta node.

use std::collections::BTreeMap;
use std::time::Duration;

use super::report::SilentPeer;
use super::steady_clock::SteadyTime;
use crate::cluster::{ClusterState, NodeRecord};
use crate::limits;
use rollcall_cluster::link::{PeerSilence, Roles};
use rollcall_protocol::model::names::{CoreId, NodeId};

/// The last contact with each listed node that this node has data links with.
#[derive(Debug, Default)]
pub(super) struct LinkWatch {
    /// This node's listed incarnation. The peers dial each incarnation separately.
    listed_as: Option<u64>,
    state_version: u64,
    /// When a core last reported its links.
    probed_at: SteadyTime,
    peers: BTreeMap<NodeId, PeerContact>,
}

#[derive(Debug)]
struct PeerContact {
    incarnation: u64,
    /// Otherwise the links only carry the leases of two session nodes, which can serve without them.
    carries_slots: bool,
    watched_since: SteadyTime,
    /// When each core last heard from the peer on its outbound link.
    outbound: Vec<Option<SteadyTime>>,
    /// When any core last heard from it on an inbound link.
    inbound: Option<SteadyTime>,
    /// How many inbound links each core had when it was last probed.
    inbound_counts: Vec<usize>,
    /// The peer's cores, each of which dials one link.
    cores: usize,
}

impl PeerContact {
    /// Until when all links are known to have worked. `None` if some never have.
    fn worked_until(&self) -> Option<SteadyTime> {
        self.outbound.iter().fold(self.inbound, |all, one| all.min(*one))
    }

    /// When any link last received something, or else when the watch began.
    fn last_contact(&self) -> SteadyTime {
        self.outbound
            .iter()
            .flatten()
            .copied()
            .chain(self.inbound)
            .fold(self.watched_since, SteadyTime::max)
    }

    fn silent_for(&self, time: SteadyTime) -> Duration {
        time.since(self.worked_until().unwrap_or_default().max(self.watched_since))
    }
}

impl LinkWatch {
    /// Follows the member list. Returns whether this node has just joined or rejoined.
    pub(super) fn update(
        &mut self,
        time: SteadyTime,
        me: &NodeRecord,
        state: &ClusterState,
    ) -> bool {
        if std::mem::replace(&mut self.state_version, state.version()) == state.version() {
            return false;
        }
        let listed_as = state.node(me.id).map(|listed| listed.incarnation);
        let has_joined = listed_as.is_some() && listed_as != self.listed_as;
        self.listed_as = listed_as;
        if has_joined {
            self.peers.clear();
        }
        self.peers.retain(|id, contact| {
            state.node(*id).map(|node| node.incarnation) == Some(contact.incarnation)
        });
        let others = state.nodes().filter(|node| node.id != me.id);
        for peer in others.filter(|node| has_data_links(me.roles) && has_data_links(node.roles)) {
            self.peers.entry(peer.id).or_insert_with(|| PeerContact {
                incarnation: peer.incarnation,
                carries_slots: me.roles.data || peer.roles.data,
                watched_since: time,
                outbound: vec![None; usize::from(me.weight)],
                inbound: None,
                inbound_counts: vec![0; usize::from(me.weight)],
                cores: usize::from(peer.weight),
            });
        }
        has_joined
    }

    pub(super) fn on_probed(&mut self, time: SteadyTime, core: CoreId, links: &[PeerSilence]) {
        self.probed_at = time;
        let counts = self.peers.values_mut().map(|it| &mut it.inbound_counts);
        counts.filter_map(|it| it.get_mut(core.index())).for_each(|count| *count = 0);
        for link in links {
            let Some(contact) = self.peers.get_mut(&link.node) else {
                continue;
            };
            let heard_at = if link.is_outbound {
                contact.outbound.get_mut(core.index())
            } else {
                if let Some(count) = contact.inbound_counts.get_mut(core.index()) {
                    *count += 1;
                }
                Some(&mut contact.inbound)
            };
            if let Some(heard_at) = heard_at {
                *heard_at = (*heard_at).max(Some(time.before(link.silent_for)));
            }
        }
    }

    /// The peers that this node exchanges slot messages with.
    fn needed(&self) -> impl Iterator<Item = (&NodeId, &PeerContact)> {
        self.peers.iter().filter(|(_, contact)| contact.carries_slots)
    }

    /// Whether the links to all those have worked within this time.
    pub(super) fn are_all_working(&self, time: SteadyTime, within: Duration) -> bool {
        let is_recent = |until: SteadyTime| time.since(until) < within;
        self.needed().all(|(_, contact)| contact.worked_until().is_some_and(is_recent))
    }

    /// Whether every core of every peer has dialed this node, or has had the time to.
    pub(super) fn have_all_dialed(&self, time: SteadyTime) -> bool {
        self.needed().all(|(_, contact)| {
            time.since(contact.watched_since) >= limits::LINK_SUSPECT_AFTER
                || contact.inbound_counts.iter().sum::<usize>() >= contact.cores
        })
    }

    /// Whether this node needs links to a peer.
    pub(super) fn is_watched(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|it| it.carries_slots)
    }

    /// Whether the links to a peer have worked within this time.
    pub(super) fn is_working(&self, time: SteadyTime, node: NodeId, within: Duration) -> bool {
        let until = self.peers.get(&node).and_then(PeerContact::worked_until);
        until.is_some_and(|until| time.since(until) < within)
    }

    /// The peers from which no link has received anything for at least this long. The time since
    /// the last probe does not count, because this node's own cores may be the slow ones.
    pub(super) fn without_contact(&self, at_least: Duration) -> Vec<NodeId> {
        self.needed()
            .filter(|(_, peer)| self.probed_at.since(peer.last_contact()) >= at_least)
            .map(|(&node, _)| node)
            .collect()
    }

    /// All peers whose links have missed several heartbeats, needed or not.
    pub(super) fn unlinked(&self, time: SteadyTime) -> Vec<NodeId> {
        let peers = self.peers.iter();
        let silent = peers.filter(|(_, it)| it.silent_for(time) >= limits::LINK_SUSPECT_AFTER);
        silent.map(|(&node, _)| node).collect()
    }

    /// The needed peers that have been silent for at least this long, in id order.
    pub(super) fn silent(&self, time: SteadyTime, at_least: Duration) -> Vec<SilentPeer> {
        let peers = self.needed().map(|(&node, contact)| SilentPeer {
            node,
            incarnation: contact.incarnation,
            silent_for: contact.silent_for(time),
        });
        peers.filter(|peer| peer.silent_for >= at_least).collect()
    }
}

pub(super) fn has_data_links(roles: Roles) -> bool {
    roles.session || roles.data
}
