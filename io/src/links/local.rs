//! State shared by all links of a node: its identity, the secret, the link table, and the inbox for
//! each purpose.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rollcall_core::cluster::link::{
    DialTarget, Handshake, HandshakeError, Hello, LinkPurpose, LinkRefusal, LinkRefusalReason,
    NodeIdentity, Peer, Roles, Secret,
};

use super::inbox::{AcceptedLink, LinkInbox};
use super::table::LinkTable;
use crate::clock::Clock;
use crate::host::random_bytes;
use crate::log_limit::KeyedLogLimiter;
use crate::tls::LinkTls;

/// This node's side of all its links.
pub struct LinkEndpoint {
    identity: Mutex<NodeIdentity>,
    secret: Option<Secret>,
    tls: Option<LinkTls>,
    link_table: Arc<LinkTable>,
    inboxes: Mutex<BTreeMap<LinkPurpose, LinkInbox>>,
    refusal_log: Mutex<KeyedLogLimiter<(IpAddr, LinkRefusalReason)>>,
    is_superseded: AtomicBool,
}

impl LinkEndpoint {
    /// Creates the state for a node, with its cluster secret and TLS settings.
    pub fn new(identity: NodeIdentity, secret: Option<Secret>, tls: Option<LinkTls>) -> Arc<Self> {
        Arc::new(Self {
            identity: Mutex::new(identity),
            secret,
            tls,
            link_table: Arc::default(),
            inboxes: Mutex::default(),
            refusal_log: Mutex::default(),
            is_superseded: AtomicBool::default(),
        })
    }

    /// This node's identity.
    pub fn identity(&self) -> NodeIdentity {
        lock(&self.identity).clone()
    }

    /// Sets the cluster that future handshakes name, after it was founded or recovered.
    pub fn set_cluster(&self, cluster_id: u64, generation: u64) {
        let mut identity = lock(&self.identity);
        identity.cluster_id = Some(cluster_id);
        identity.generation = generation;
    }

    /// Sets the incarnation for future handshakes, after this running node was declared dead.
    pub fn set_incarnation(&self, incarnation: u64) {
        lock(&self.identity).incarnation = incarnation;
    }

    /// Sets the roles for future handshakes.
    pub fn set_roles(&self, roles: Roles) {
        lock(&self.identity).roles = roles;
    }

    /// Whether the cluster was recovered without this meta node, which then can only exit and
    /// rejoin.
    pub fn is_superseded(&self) -> bool {
        self.is_superseded.load(Ordering::Relaxed)
    }

    /// The table of all links.
    pub fn link_table(&self) -> &Arc<LinkTable> {
        &self.link_table
    }

    pub(super) fn tls(&self) -> Option<&LinkTls> {
        self.tls.as_ref()
    }

    /// Routes accepted links of `purpose` to `inbox`.
    pub(super) fn set_inbox(&self, purpose: LinkPurpose, inbox: LinkInbox) {
        lock(&self.inboxes).insert(purpose, inbox);
    }

    /// Hands a link to the executor for its purpose, or returns it with the reason for refusing it.
    pub(super) fn hand_over(
        &self,
        accepted: AcceptedLink,
    ) -> Result<(), Box<(AcceptedLink, LinkRefusalReason)>> {
        let inboxes = lock(&self.inboxes);
        match inboxes.get(&accepted.peer.hello.purpose) {
            Some(inbox) => inbox
                .put(accepted)
                .map_err(|back| Box::new((back, LinkRefusalReason::Full))),
            None => Err(Box::new((accepted, LinkRefusalReason::Unserved))),
        }
    }

    pub(super) fn dial(
        &self,
        target: DialTarget,
        purpose: LinkPurpose,
        out: &mut Vec<u8>,
    ) -> Handshake {
        let hello = self.hello(target, purpose);
        Handshake::dial(hello, self.secret.clone(), random_bytes(), out)
    }

    pub(super) fn answer(&self) -> Handshake {
        let hello = self.hello(DialTarget::Address("".into()), LinkPurpose::default());
        Handshake::accept(hello, self.secret.clone(), random_bytes())
    }

    fn hello(&self, target: DialTarget, purpose: LinkPurpose) -> Hello {
        Hello {
            identity: self.identity(),
            target,
            purpose,
            highest_stamp: Clock::highest_stamp(),
            wall_ms: Clock::now().wall_ms,
        }
    }

    /// Applies a completed handshake: observes the peer's stamp, and warns of clock skew.
    pub(super) fn on_handshake(&self, peer: &Peer, from: SocketAddr) {
        Clock::observe_stamp(peer.hello.highest_stamp);
        if let Some(ahead_ms) = peer.clock_ahead_ms
            && self.allow_log(from, LinkRefusalReason::Clock).is_some()
        {
            let name = &*peer.hello.identity.name;
            tracing::warn!(
                target: "rollcall_io::links::local",
                peer = name,
                ahead_ms,
                "a peer's clock differs from this node's; synchronize both clocks"
            );
        }
    }

    /// Counts and logs a failed inbound handshake, whichever side refused.
    pub(super) fn report_failed_handshake(&self, from: SocketAddr, failed: &HandshakeError) {
        let reason = self.count(failed);
        if reason != LinkRefusalReason::SelfConnection {
            self.warn(from, reason, &failed.to_string());
        }
    }

    /// Counts and logs a refusal for a reason outside the handshake protocol.
    pub(super) fn report_refusal(&self, from: SocketAddr, reason: LinkRefusalReason, why: &str) {
        self.link_table.count_refused(reason);
        self.warn(from, reason, why);
    }

    /// Counts a failed handshake and returns its reason.
    pub(super) fn count(&self, failed: &HandshakeError) -> LinkRefusalReason {
        match failed {
            HandshakeError::Refused(refusal) => {
                let is_superseded = matches!(refusal, LinkRefusal::LaterGeneration { .. });
                self.is_superseded
                    .fetch_or(is_superseded, Ordering::Relaxed);
                self.link_table.count_refused(refusal.reason());
                refusal.reason()
            }
            HandshakeError::RefusedByPeer(reason) => {
                self.link_table.count_refused_by_peer(*reason);
                *reason
            }
        }
    }

    fn warn(&self, from: SocketAddr, reason: LinkRefusalReason, why: &str) {
        if let Some(suppressed) = self.allow_log(from, reason) {
            tracing::warn!(target: "rollcall_io::links::local", %from, why, unsaid = suppressed, "peer link refused");
        }
    }

    fn allow_log(&self, from: SocketAddr, reason: LinkRefusalReason) -> Option<u64> {
        lock(&self.refusal_log).allow(Clock::monotonic(), (from.ip(), reason))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl fmt::Debug for LinkEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local")
            .field("identity", &self.identity())
            .finish_non_exhaustive()
    }
}
