//! Tells a slow home from a dead one, and a late renewal from a missing one.
//!
//! Both mistakes add load: the client registers again, and its instance is published again.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::link::PeerSilence;
use crate::cluster::load::LoadSigns;
use crate::limits;
use crate::machine::Instant;
use crate::model::names::NodeId;

/// What the lease machine knows about the load of the cluster.
#[derive(Debug, Default)]
pub(super) struct LeaseLoad {
    /// The nodes to which this core had a link at the last probe.
    peers: BTreeMap<NodeId, LinkedPeer>,
    cluster: LoadSigns,
    /// Until when this core counts as delaying renewals.
    lags_until: Instant,
    /// By then, the clients whose renewals were delayed have sent another.
    recovers_until: Instant,
    /// Until when renewals may be late because a lack of CPU delays the failover of a silent node.
    slow_failover_until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct LinkedPeer {
    /// Each of its links has carried something since then.
    received_at: Instant,
    /// An earlier request, or its response, may have been lost with a link.
    linked_at: Instant,
}

impl LeaseLoad {
    pub(super) fn on_probed(&mut self, now: Instant, links: &[PeerSilence]) {
        let is_silent = |link: &PeerSilence| link.silent_for >= limits::LEASE_HOME_SILENCE_MAX;
        if self.cluster.is_slow && links.iter().any(is_silent) {
            self.slow_failover_until = now + limits::LEASE_OVERLOAD_RECOVERY;
        }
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
            self.recovers_until = now + limits::LEASE_OVERLOAD_RECOVERY;
        }
    }

    /// Records how long a renewal has waited, on this core or for its home.
    pub(super) fn on_lag(&mut self, now: Instant, lag: Duration) {
        if lag >= limits::LEASE_LAG_MIN {
            self.lags_until = now + limits::LEASE_LAG_MIN;
            self.recovers_until = now + limits::LEASE_OVERLOAD_RECOVERY;
        }
    }

    pub(super) fn is_lagging(&self, now: Instant) -> bool {
        now < self.lags_until
    }

    /// When a lease's deadline takes effect. No lease ends while its renewal may be unread on some node.
    ///
    /// Renewals may also go to a node that is cut off, or queue in their client behind a request
    /// that waits for that node. Its removal restarts the timers, so deadlines are postponed by as
    /// much as a lack of CPU delays the removal.
    pub(super) fn postpone(&self, due_at: Instant) -> Instant {
        let latest = due_at + limits::LEASE_OVERLOAD_DELAY_MAX;
        if self.cluster.delays_heartbeats {
            return latest;
        }
        let after_failover = self.slow_failover_until.min(due_at + limits::LOAD_TIMEOUT_EXTENSION);
        self.recovers_until.max(after_failover).clamp(due_at, latest)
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
