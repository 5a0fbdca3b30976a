//! State shared by all links of a node: its identity, the secret, the link table, and the inbox for
//! each purpose.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rollcall_core::cluster::link::{
    Failed, Handshake, Hello, Identity, Meant, Peer, Purpose, Reason, Refusal, Roles, Secret,
};

use super::inbox::{Arrived, Inbox};
use super::register::Register;
use crate::clock::Clock;
use crate::host::random_bytes;
use crate::seldom::KeyedLogLimiter;
use crate::tls::LinkTls;

/// This node's side of all its links.
pub struct Local {
    identity: Mutex<Identity>,
    secret: Option<Secret>,
    tls: Option<LinkTls>,
    register: Arc<Register>,
    inboxes: Mutex<BTreeMap<Purpose, Inbox>>,
    refusal_log: Mutex<KeyedLogLimiter<(IpAddr, Reason)>>,
    is_outlived: AtomicBool,
}

impl Local {
    /// Creates the state for a node, with its cluster secret and TLS settings.
    pub fn new(identity: Identity, secret: Option<Secret>, tls: Option<LinkTls>) -> Arc<Self> {
        Arc::new(Self {
            identity: Mutex::new(identity),
            secret,
            tls,
            register: Arc::default(),
            inboxes: Mutex::default(),
            refusal_log: Mutex::default(),
            is_outlived: AtomicBool::default(),
        })
    }

    /// This node's identity.
    pub fn identity(&self) -> Identity {
        lock(&self.identity).clone()
    }

    /// Sets the cluster that future handshakes name, after it was founded or recovered.
    pub fn belongs_to(&self, cluster_id: u64, generation: u64) {
        let mut identity = lock(&self.identity);
        identity.cluster_id = Some(cluster_id);
        identity.generation = generation;
    }

    /// Sets the incarnation for future handshakes, after this running node was declared dead.
    pub fn lives_anew(&self, incarnation: u64) {
        lock(&self.identity).incarnation = incarnation;
    }

    /// Sets the roles for future handshakes.
    pub fn plays(&self, roles: Roles) {
        lock(&self.identity).roles = roles;
    }

    /// Whether the cluster was recovered without this meta node, which then can only exit and
    /// rejoin.
    pub fn is_outlived(&self) -> bool {
        self.is_outlived.load(Ordering::Relaxed)
    }

    /// The table of all links.
    pub fn register(&self) -> &Arc<Register> {
        &self.register
    }

    pub(super) fn tls(&self) -> Option<&LinkTls> {
        self.tls.as_ref()
    }

    /// Routes accepted links of `purpose` to `inbox`.
    pub(super) fn open(&self, purpose: Purpose, inbox: Inbox) {
        lock(&self.inboxes).insert(purpose, inbox);
    }

    /// Hands a link to the executor for its purpose, or returns it with the reason for refusing it.
    pub(super) fn hand_over(&self, arrived: Arrived) -> Result<(), Box<(Arrived, Reason)>> {
        let inboxes = lock(&self.inboxes);
        match inboxes.get(&arrived.peer.hello.purpose) {
            Some(inbox) => inbox
                .put(arrived)
                .map_err(|back| Box::new((back, Reason::Full))),
            None => Err(Box::new((arrived, Reason::Unserved))),
        }
    }

    pub(super) fn dial(&self, meant: Meant, purpose: Purpose, out: &mut Vec<u8>) -> Handshake {
        let hello = self.hello(meant, purpose);
        Handshake::dial(hello, self.secret.clone(), random_bytes(), out)
    }

    pub(super) fn answer(&self) -> Handshake {
        let hello = self.hello(Meant::Address("".into()), Purpose::default());
        Handshake::answer(hello, self.secret.clone(), random_bytes())
    }

    fn hello(&self, meant: Meant, purpose: Purpose) -> Hello {
        Hello {
            identity: self.identity(),
            meant,
            purpose,
            highest_stamp: Clock::highest_stamp(),
            wall_ms: Clock::now().wall_ms,
        }
    }

    /// Applies a completed handshake: observes the peer's stamp, and warns of clock skew.
    pub(super) fn met(&self, peer: &Peer, from: SocketAddr) {
        Clock::hear_stamp(peer.hello.highest_stamp);
        if let Some(ahead_ms) = peer.clock_ahead_ms
            && self.may_tell(from, Reason::Clock).is_some()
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
    pub(super) fn tell_of_refusal(&self, from: SocketAddr, failed: &Failed) {
        let reason = self.count(failed);
        if reason != Reason::Myself {
            self.warn(from, reason, &failed.to_string());
        }
    }

    /// Counts and logs a refusal for a reason outside the handshake protocol.
    pub(super) fn tell_of_stranger(&self, from: SocketAddr, reason: Reason, why: &str) {
        self.register.count_refused(reason);
        self.warn(from, reason, why);
    }

    /// Counts a failed handshake and returns its reason.
    pub(super) fn count(&self, failed: &Failed) -> Reason {
        match failed {
            Failed::Refused(refusal) => {
                let is_outlived = matches!(refusal, Refusal::LaterGeneration { .. });
                self.is_outlived.fetch_or(is_outlived, Ordering::Relaxed);
                self.register.count_refused(refusal.reason());
                refusal.reason()
            }
            Failed::RefusedByPeer(reason) => {
                self.register.count_refused_by_peer(*reason);
                *reason
            }
        }
    }

    fn warn(&self, from: SocketAddr, reason: Reason, why: &str) {
        if let Some(unsaid) = self.may_tell(from, reason) {
            tracing::warn!(target: "rollcall_io::links::local", %from, why, unsaid, "peer link refused");
        }
    }

    fn may_tell(&self, from: SocketAddr, reason: Reason) -> Option<u64> {
        lock(&self.refusal_log).allow(Clock::monotonic(), (from.ip(), reason))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl fmt::Debug for Local {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local")
            .field("identity", &self.identity())
            .finish_non_exhaustive()
    }
}
