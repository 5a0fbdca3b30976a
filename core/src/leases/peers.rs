//! Tells a slow home from a dead one. A mistake adds load: the client registers again, and its instance is published again.

use std::collections::BTreeMap;

use rollcall_cluster::link::PeerSilence;
use rollcall_cluster::load::LoadSigns;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use crate::limits;

/// What the lease machine knows about the other nodes, and the delays of renewals.
#[derive(Debug, Default)]
pub(super) struct LeasePeers {
    /// The nodes to which this core had a link at the last probe.
    peers: BTreeMap<NodeId, LinkedPeer>,
    cluster: LoadSigns,
    /// Until when this core counts as delaying renewals.
    lags_until: Instant,
    /// By then, the clients whose renewals were delayed have sent another.
    recovers_until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct LinkedPeer {
    /// Each of its links has carried something since then.
    received_at: Instant,
    /// An earlier request, or its response, may have been lost with a link.
    linked_at: Instant,
}

impl LeasePeers {
    pub(super) fn on_probed(&mut self, now: Instant, links: &[PeerSilence]) {
        let previous = std::mem::take(&mut self.peers);
        for link in links.iter().filter(|it| it.is_outbound) {
            let linked_at = previous.get(&link.node).map_or(now, |it| it.linked_at);
            self.peers.insert(link.node, LinkedPeer { received_at: now, linked_at });
        }
        for link in links {
            if let Some(peer) = self.peers.get_mut(&link.node) {
                peer.received_at = peer.received_at.min(now - link.silent_for);
            }
        }
    }

    pub(super) fn on_linked(&mut self, now: Instant, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.linked_at = now;
        }
    }

    pub(super) fn set_cluster(&mut self, now: Instant, signs: LoadSigns) {
        if std::mem::replace(&mut self.cluster, signs).delays_heartbeats {
            self.recovers_until = now + limits::ClientTimes::LEASE.retry;
        }
    }

    /// Records that a renewal has waited, on this core or for its home.
    pub(super) fn on_lag(&mut self, now: Instant) {
        self.lags_until = now + limits::LEASE_LAG_MIN;
        self.recovers_until = now + limits::ClientTimes::LEASE.retry;
    }

    pub(super) fn is_lagging(&self, now: Instant) -> bool {
        now < self.lags_until
    }

    /// Whether a lack of CPU delays the removal of a silent node. Renewals may go to that node meanwhile, or queue in
    /// their client behind a request that waits for it.
    pub(super) fn is_failover_delayed(&self, links: &[PeerSilence]) -> bool {
        self.cluster.is_slow
            && links.iter().any(|it| it.silent_for >= limits::LEASE_HOME_SILENCE_MAX)
    }

    /// Until when to expect the response to a request, or `None` if its recipient or its link may have failed.
    pub(super) fn expects_until(
        &self,
        now: Instant,
        node: NodeId,
        sent_at: Instant,
    ) -> Option<Instant> {
        let peer = self.peers.get(&node).filter(|it| it.linked_at <= sent_at)?;
        let silence_max = if self.cluster.is_slow || self.is_overloaded(now) {
            limits::LEASE_HOME_SILENCE_MAX_IN_OVERLOAD
        } else {
            limits::LEASE_HOME_SILENCE_MAX
        };
        Some(peer.received_at + silence_max).filter(|&until| now < until)
    }

    /// Whether a node is alive while renewals are late in the cluster.
    pub(super) fn is_slow(&self, now: Instant, node: NodeId) -> bool {
        self.is_overloaded(now) && self.expects_until(now, node, now).is_some()
    }

    fn is_overloaded(&self, now: Instant) -> bool {
        self.cluster.delays_heartbeats || now < self.recovers_until
    }
}
