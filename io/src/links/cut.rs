//! Detects that the direct path to a node is cut, long before its links time out.
//!
//! Silence alone proves nothing, because the peer may be busy or paused, and closing a link costs a
//! resync. So an overdue heartbeat only starts a probe. The path is cut if all of these hold:
//!
//! - Every direct link to the node is silent, on all executors.
//! - A direct connection attempt is not accepted. A refusal may come from a firewall.
//! - The node completes a handshake through a relay, which takes several round trips.
//!
//! Both nodes then close their direct links, and dial through that relay.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_cluster::limits;
use rollcall_cluster::link::{DialTarget, LinkNotice, LinkPurpose, NodeIdentity};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use super::acceptor::{dial_handshake, identity_handshake};
use super::dial::{connect, peer_addresses};
use super::link::NodeLink;
use super::local::LinkEndpoint;
use super::relay;
use super::table::LinkInfo;
use crate::clock::Clock;
use crate::executor::rt;

/// The recent probes and cuts of a node, shared by its executors. Old entries are dropped when one
/// is added.
#[derive(Debug, Default)]
pub(super) struct RecentCuts {
    probed_at: BTreeMap<NodeId, Instant>,
    cuts: BTreeMap<NodeId, Cut>,
}

#[derive(Debug)]
struct Cut {
    peer: NodeIdentity,
    relay: Box<str>,
    at: Instant,
}

impl Cut {
    fn is_recent(&self, now: Instant) -> bool {
        now.since(self.at) < limits::LINK_CONNECT_TIMEOUT
    }
}

impl RecentCuts {
    /// The relay that works, if the path to `target` has just been found cut.
    pub(super) fn relay_to(&self, target: &DialTarget, now: Instant) -> Option<Box<str>> {
        let mut cuts = self.cuts.values();
        let cut = cuts.find(|cut| cut.is_recent(now) && target.matches(&cut.peer))?;
        Some(cut.relay.clone())
    }

    /// Records a probe of `node`. Returns false if one has just begun.
    fn begin_probe(&mut self, node: NodeId, now: Instant) -> bool {
        let probed_at = &mut self.probed_at;
        probed_at.retain(|_, at| now.since(*at) < limits::LINK_CHECK_INTERVAL);
        let is_due = !probed_at.contains_key(&node);
        probed_at.entry(node).or_insert(now);
        is_due
    }

    /// Records a cut. Returns false if it is known already, because both ends have found it.
    fn insert(&mut self, cut: Cut) -> bool {
        self.cuts.retain(|_, other| other.is_recent(cut.at));
        let is_unknown = !self.cuts.contains_key(&cut.peer.node);
        self.cuts.entry(cut.peer.node).or_insert(cut);
        is_unknown
    }
}

/// Probes the path to the peer of a link whose heartbeat is overdue.
pub(super) fn suspect(link: &NodeLink, now: Instant) {
    let (local, node) = (link.local(), link.peer().hello.identity.node);
    // One data core is often silent while it is busy, so the other links must have missed a
    // heartbeat too. The executor behind a presence link does no long-running work.
    let silent_since = match link.peer().hello.purpose {
        LinkPurpose::PRESENCE => now - limits::LINK_HEARTBEAT_DELAY_MAX,
        _ => now - (limits::LINK_CHECK_INTERVAL + limits::LINK_HEARTBEAT_DELAY_MAX),
    };
    if link.is_direct()
        && local.link_table().is_silent(node, silent_since)
        && local.recent_cuts().begin_probe(node, now)
        && let Some(link) = link.info()
    {
        let probe = PathProbe {
            local: Arc::clone(local),
            link,
            silent_since,
            is_answered: Cell::default(),
        };
        rt::spawn(Rc::new(probe).run());
    }
}

/// Closes the direct links of all executors to `peer`, and makes their dialers ask `relay` first.
pub(super) fn on_path_cut(local: &LinkEndpoint, peer: &NodeIdentity, relay: Box<str>) {
    let cut = Cut { peer: peer.clone(), relay: relay.clone(), at: Clock::monotonic() };
    if !local.recent_cuts().insert(cut) {
        return;
    }
    tracing::warn!(
        target: "rollcall_io::links::dial",
        peer = &*peer.name,
        relay = &*relay,
        "the direct path to a peer is cut; switching to a relay"
    );
    local.link_table().mark_cut(peer.node);
    local.recheck_links();
}

/// Races direct connections to a silent node against relayed ones. Each attempt runs to its end,
/// because a node logs a connection that closes during the handshake.
struct PathProbe {
    local: Arc<LinkEndpoint>,
    link: LinkInfo,
    /// Anything that a direct link receives after this clears the suspicion.
    silent_since: Instant,
    /// The peer's host has accepted a direct connection.
    is_answered: Cell<bool>,
}

impl PathProbe {
    async fn run(self: Rc<Self>) {
        let addresses = peer_addresses(&self.link).await;
        if addresses.is_empty() {
            return;
        }
        for _ in 0..limits::LINK_PROBE_CONNECTS {
            for &address in &addresses {
                rt::spawn(Rc::clone(&self).try_direct(address));
            }
            rt::sleep(limits::LINK_PROBE_CONNECT_INTERVAL).await;
            if !self.is_suspected() {
                return;
            }
        }
        let relays = relay::candidates(&self.local, &self.target());
        for relay in relays.into_iter().take(limits::LINK_PROBE_RELAYS_MAX) {
            let probe = Rc::clone(&self);
            rt::spawn(async move {
                rt::timeout(relay::ATTEMPT_TIMEOUT, probe.try_relay(&relay)).await;
            });
            rt::sleep(limits::LINK_PROBE_RELAY_INTERVAL).await;
            if !self.is_suspected() {
                return;
            }
        }
    }

    fn target(&self) -> DialTarget {
        DialTarget::Node { node: self.link.hello.identity.node, incarnation: None }
    }

    fn is_suspected(&self) -> bool {
        let (table, node) = (self.local.link_table(), self.link.hello.identity.node);
        !self.is_answered.get() && table.is_silent(node, self.silent_since)
    }

    async fn try_direct(self: Rc<Self>, address: SocketAddr) {
        if let Ok(route) = connect(address).await {
            self.is_answered.set(true);
            let _ = identity_handshake(&self.local, &route, self.link.security, None).await;
        }
    }

    async fn try_relay(&self, relay: &LinkInfo) -> Option<()> {
        let (local, target) = (&*self.local, self.target());
        let socket = relay::request_relay(local, relay, &target).await?.socket;
        let handshake =
            dial_handshake(local, &socket, target, LinkPurpose::RELAY, self.link.security);
        let (peer, _) = handshake.await.ok()?;
        if self.is_suspected() {
            let relay = relay.hello.identity.name.clone();
            on_path_cut(local, &peer.hello.identity, relay.clone());
            // If only one direction is cut, the peer would notice it a heartbeat later.
            relay::notify(&socket, &peer, &LinkNotice::PathCut { relay }).await;
        }
        socket.end();
        Some(())
    }
}
