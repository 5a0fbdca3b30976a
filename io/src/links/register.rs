//! The table of all links of a node, across its executors, and their counters. Any thread may read
//! it. It changes when links go up or down.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rollcall_core::cluster::link::{Hello, Meant, Purpose, Reason, Refusal};
use rollcall_core::limits;
use rollcall_core::machine::Instant;

use crate::clock::Clock;

/// Which side dialed a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// This node dialed.
    Out,
    /// The peer dialed.
    In,
}

impl Direction {
    /// Its name in metrics and lists.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Out => "out",
            Self::In => "in",
        }
    }
}

/// A snapshot of one link's state.
#[derive(Clone, Debug)]
pub struct LinkFacts {
    /// Numbers this node's links in the order in which they came up.
    pub number: u64,
    /// The peer's hello message.
    pub hello: Hello,
    /// Which side dialed.
    pub direction: Direction,
    /// What the link is used for.
    pub purpose: Purpose,
    /// The socket's remote address, which is the relay's if there is one.
    pub address: SocketAddr,
    /// The relaying node, if there is one.
    pub relay: Option<Box<str>>,
    /// Whether the link uses TLS.
    pub is_sealed: bool,
    /// How long it has been up.
    pub age: Duration,
    /// Bytes waiting to be sent.
    pub queue_bytes: usize,
}

/// Link counters since the process started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Links that were lost and dialed again.
    pub reconnects: u64,
    /// Bytes sent to other nodes, including over links that have ended.
    pub sent_bytes: u64,
    /// Bytes received from other nodes.
    pub received_bytes: u64,
    /// Links closed because of an undecodable message.
    pub unreadable: u64,
    /// Connections that this node refused, by reason.
    pub refused: BTreeMap<&'static str, u64>,
    /// Connections that a peer refused, by reason.
    pub refused_by_peer: BTreeMap<&'static str, u64>,
}

/// The links of a node, and their counters.
#[derive(Debug, Default)]
pub struct Register {
    links: Mutex<Links>,
    reconnects: AtomicU64,
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    unreadable: AtomicU64,
    refused: [AtomicU64; Reason::ALL.len()],
    refused_by_peer: [AtomicU64; Reason::ALL.len()],
}

#[derive(Debug, Default)]
struct Links {
    next: u64,
    up: BTreeMap<u64, Arc<Listed>>,
}

#[derive(Debug)]
struct Listed {
    facts: LinkFacts,
    since: Instant,
    queue_bytes: AtomicUsize,
}

impl Register {
    /// All links that are up.
    pub fn links(&self) -> Vec<LinkFacts> {
        let links = self.lock();
        links.up.values().map(|listed| listed.facts()).collect()
    }

    /// Whether the node is reached through a relay. If so, there is no direct route, even if a
    /// direct link still appears to be up.
    pub(super) fn is_relayed(&self, meant: &Meant) -> bool {
        let links = self.lock();
        let mut facts = links.up.values().map(|listed| &listed.facts);
        facts.any(|facts| facts.relay.is_some() && meant.is(&facts.hello.identity))
    }

    /// A snapshot of the counters.
    pub fn counts(&self) -> Counts {
        let by_reason = |counts: &[AtomicU64; Reason::ALL.len()]| {
            let counts = counts.iter().map(|count| count.load(Ordering::Relaxed));
            Reason::ALL
                .iter()
                .map(|reason| reason.as_str())
                .zip(counts)
                .collect()
        };
        Counts {
            reconnects: self.reconnects.load(Ordering::Relaxed),
            sent_bytes: self.sent_bytes.load(Ordering::Relaxed),
            received_bytes: self.received_bytes.load(Ordering::Relaxed),
            unreadable: self.unreadable.load(Ordering::Relaxed),
            refused: by_reason(&self.refused),
            refused_by_peer: by_reason(&self.refused_by_peer),
        }
    }

    /// Lists a link until the returned entry is dropped. Refuses it if the table is full, or if
    /// another incarnation at another address has the same node id.
    pub(super) fn enter(self: &Arc<Self>, facts: LinkFacts) -> Result<Entry, Refused> {
        let identity = &facts.hello.identity;
        let mut links = self.lock();
        if links.up.len() >= limits::LINKS_MAX {
            return Err(Refused::Full);
        }
        for listed in links.up.values() {
            let other = &listed.facts.hello.identity;
            let is_apart = other.incarnation != identity.incarnation
                && other.advertised.links != identity.advertised.links;
            if other.node == identity.node && is_apart {
                return Err(Refused::Twin(Refusal::twin(other, identity)));
            }
        }
        let number = links.next;
        links.next += 1;
        let listed = Arc::new(Listed {
            facts: LinkFacts { number, ..facts },
            since: Clock::monotonic(),
            queue_bytes: AtomicUsize::new(0),
        });
        links.up.insert(number, Arc::clone(&listed));
        Ok(Entry {
            register: Arc::clone(self),
            listed,
        })
    }

    pub(super) fn count_reconnect(&self) {
        self.reconnects.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_refused(&self, reason: Reason) {
        count(&self.refused, reason);
    }

    pub(super) fn count_refused_by_peer(&self, reason: Reason) {
        count(&self.refused_by_peer, reason);
    }

    fn lock(&self) -> MutexGuard<'_, Links> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn count(counts: &[AtomicU64; Reason::ALL.len()], reason: Reason) {
    let place = Reason::ALL.iter().position(|known| *known == reason);
    let place = place.expect("all reasons are among all");
    counts[place].fetch_add(1, Ordering::Relaxed);
}

impl Listed {
    fn facts(&self) -> LinkFacts {
        LinkFacts {
            age: Clock::monotonic().since(self.since),
            queue_bytes: self.queue_bytes.load(Ordering::Relaxed),
            ..self.facts.clone()
        }
    }
}

/// Why a link was not added to the table.
#[derive(Debug)]
pub(super) enum Refused {
    /// There are too many links.
    Full,
    /// Another node has the same id.
    Twin(Refusal),
}

/// A link's entry in the table, removed on drop.
#[derive(Debug)]
pub(super) struct Entry {
    register: Arc<Register>,
    listed: Arc<Listed>,
}

impl Entry {
    pub(super) fn facts(&self) -> LinkFacts {
        self.listed.facts()
    }

    pub(super) fn number(&self) -> u64 {
        self.listed.facts.number
    }

    /// Whether this link is direct although the peer is currently reached through a relay.
    pub(super) fn has_lost_its_way(&self) -> bool {
        let facts = &self.listed.facts;
        let node = Meant::Node {
            node: facts.hello.identity.node,
            incarnation: None,
        };
        facts.relay.is_none() && self.register.is_relayed(&node)
    }

    pub(super) fn queue_is(&self, bytes: usize) {
        self.listed.queue_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        let sent = &self.register.sent_bytes;
        sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn count_received(&self, bytes: usize) {
        let received = &self.register.received_bytes;
        received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn count_unreadable(&self) {
        self.register.unreadable.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.register.lock().up.remove(&self.number());
    }
}
