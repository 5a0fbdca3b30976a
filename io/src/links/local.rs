//! State shared by all links of a node: its identity, the secret, the link table, and the inbox for
//! each purpose.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_cluster::link::{
    DialTarget, Handshake, HandshakeError, Hello, LinkPurpose, LinkRefusal, LinkRefusalReason,
    NodeIdentity, Peer, Roles, Secret,
};
use rollcall_protocol::machine::Instant;

use super::cut::RecentCuts;
use super::inbox::{AcceptedLink, LinkInbox, LinkMail};
use super::security::SecurityOptions;
use super::table::LinkTable;
use crate::clock::Clock;
use crate::host::random_bytes;
use crate::log_limit::KeyedLogLimiter;
use crate::tls::LinkTls;

/// This node's side of all its links.
pub struct LinkEndpoint {
    identity: Mutex<NodeIdentity>,
    cluster_changes: AtomicU64,
    recent_cuts: Mutex<RecentCuts>,
    secret: Option<Secret>,
    security: SecurityOptions,
    link_table: Arc<LinkTable>,
    inboxes: Mutex<BTreeMap<LinkPurpose, Arc<LinkInbox>>>,
    refusal_log: Mutex<KeyedLogLimiter<(IpAddr, LinkRefusalReason)>>,
    is_superseded: AtomicBool,
    /// The last node of an older release and without the meta role that has dialed, and when.
    older_dialer: Mutex<Option<(IpAddr, Instant)>>,
    timeout_extension_ms: AtomicU64,
}

impl LinkEndpoint {
    /// Creates the state for a node, with its cluster secret and TLS settings.
    pub fn new(identity: NodeIdentity, secret: Option<Secret>, tls: Option<LinkTls>) -> Arc<Self> {
        Arc::new(Self {
            cluster_changes: AtomicU64::new(identity.cluster_id.is_some().into()),
            identity: Mutex::new(identity),
            recent_cuts: Mutex::default(),
            security: SecurityOptions::new(secret.as_ref(), tls),
            secret,
            link_table: Arc::default(),
            inboxes: Mutex::default(),
            refusal_log: Mutex::default(),
            is_superseded: AtomicBool::default(),
            older_dialer: Mutex::default(),
            timeout_extension_ms: AtomicU64::default(),
        })
    }

    /// This node's identity.
    pub fn identity(&self) -> NodeIdentity {
        lock(&self.identity).clone()
    }

    /// Sets this node's cluster, after it was founded, joined or recovered. From then on, no link
    /// to a node of another cluster carries anything.
    pub fn set_cluster(&self, cluster_id: u64, generation: u64) {
        let mut identity = lock(&self.identity);
        identity.generation = generation;
        if identity.cluster_id.replace(cluster_id) != Some(cluster_id) {
            self.cluster_changes.fetch_add(1, Ordering::Release);
            drop(identity);
            self.recheck_links();
        }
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

    /// A node without the meta role that still dials this one, with an older release.
    pub fn older_dialer(&self) -> Option<IpAddr> {
        let (ip, dialed_at) = (*lock(&self.older_dialer))?;
        (Clock::monotonic().since(dialed_at) < limits::UPGRADE_DIALER_TTL).then_some(ip)
    }

    pub(super) fn set_older_dialer(&self, ip: IpAddr) {
        *lock(&self.older_dialer) = Some((ip, Clock::monotonic()));
    }

    /// Lets peers be silent for this much longer, on all executors.
    pub fn set_timeout_extension(&self, extension: Duration) {
        let extension_ms = u64::try_from(extension.as_millis()).unwrap_or(u64::MAX);
        self.timeout_extension_ms.store(extension_ms, Ordering::Relaxed);
    }

    /// How much longer peers may be silent, because a node is starved of CPU.
    pub fn timeout_extension(&self) -> Duration {
        Duration::from_millis(self.timeout_extension_ms.load(Ordering::Relaxed))
    }

    /// The table of all links.
    pub fn link_table(&self) -> &Arc<LinkTable> {
        &self.link_table
    }

    pub(super) fn security(&self) -> &SecurityOptions {
        &self.security
    }

    /// How often the cluster id has been set to another value. Links read it without a lock.
    pub(super) fn cluster_changes(&self) -> u64 {
        self.cluster_changes.load(Ordering::Acquire)
    }

    pub(super) fn recent_cuts(&self) -> MutexGuard<'_, RecentCuts> {
        lock(&self.recent_cuts)
    }

    /// The name of the relay through which `target` is reached. If there is one, there is no direct
    /// route, even if a direct link still appears to be up.
    pub(super) fn relay_to(&self, target: &DialTarget) -> Option<Box<str>> {
        let recent = self.recent_cuts().relay_to(target, Clock::monotonic());
        recent.or_else(|| self.link_table.relay_to(target))
    }

    /// Makes all executors check their links at once.
    pub(super) fn recheck_links(&self) {
        let mut inboxes: Vec<_> = lock(&self.inboxes).values().cloned().collect();
        // A data core serves many purposes with one inbox.
        inboxes.sort_by_key(Arc::as_ptr);
        inboxes.dedup_by(|one, other| Arc::ptr_eq(one, other));
        for inbox in inboxes {
            // If the inbox is full, the periodic check does the same.
            let _ = inbox.put(LinkMail::Recheck);
        }
    }

    /// Routes accepted links of `purpose` to `inbox`.
    pub(super) fn set_inbox(&self, purpose: LinkPurpose, inbox: Arc<LinkInbox>) {
        lock(&self.inboxes).insert(purpose, inbox);
    }

    /// Hands a link to the executor for its purpose, or returns it with the reason for refusing it.
    pub(super) fn hand_over(
        &self,
        accepted: Box<AcceptedLink>,
    ) -> Result<(), (Box<AcceptedLink>, LinkRefusalReason)> {
        let inboxes = lock(&self.inboxes);
        let Some(inbox) = inboxes.get(&accepted.peer.hello.purpose) else {
            return Err((accepted, LinkRefusalReason::Unserved));
        };
        match inbox.put(LinkMail::Accepted(accepted)) {
            Err(LinkMail::Accepted(back)) => Err((back, LinkRefusalReason::Full)),
            Ok(()) | Err(LinkMail::Recheck) => Ok(()),
        }
    }

    /// Whether an executor takes the links of this purpose.
    pub(super) fn serves(&self, purpose: LinkPurpose) -> bool {
        lock(&self.inboxes).contains_key(&purpose)
    }

    pub(super) fn dial(&self, hello: Hello, out: &mut Vec<u8>) -> Handshake {
        Handshake::dial(hello, self.secret.clone(), random_bytes(), out)
    }

    pub(super) fn answer(&self) -> Handshake {
        let hello = self.hello(DialTarget::Address("".into()), LinkPurpose::default());
        Handshake::accept(hello, self.secret.clone(), random_bytes())
    }

    pub(super) fn hello(&self, target: DialTarget, purpose: LinkPurpose) -> Hello {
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
        // A delayed handshake looks like a clock that is behind. If the peer's really is, the peer warns.
        if let Some(ahead_ms) = peer.clock_ahead_ms
            && ahead_ms > 0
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
                self.is_superseded.fetch_or(is_superseded, Ordering::Relaxed);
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
        f.debug_struct("Local").field("identity", &self.identity()).finish_non_exhaustive()
    }
}
