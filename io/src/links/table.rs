//! The table of all links of a node, across its executors, and their counters. Any thread may read
//! it. It changes when links go up or down.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_cluster::link::{DialTarget, Hello, LinkPurpose, LinkRefusal, LinkRefusalReason};
use rollcall_cluster::send_queue::Backlog;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use super::security::LinkSecurity;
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
pub struct LinkInfo {
    /// Numbers this node's links in the order in which they came up.
    pub number: u64,
    /// The peer's hello message.
    pub hello: Hello,
    /// Which side dialed.
    pub direction: Direction,
    /// What the link is used for.
    pub purpose: LinkPurpose,
    /// The negotiated protocol version.
    pub protocol: u8,
    /// The socket's remote address, which is the relay's if there is one.
    pub address: SocketAddr,
    /// The relaying node, if there is one.
    pub relay: Option<Box<str>>,
    pub security: LinkSecurity,
    /// How long it has been up.
    pub age: Duration,
    /// Bytes waiting to be sent, encoded or not.
    pub queue_bytes: usize,
    /// How long the oldest unsent peer message has waited.
    pub queue_age: Duration,
}

/// Link counters since the process started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkCounts {
    /// Links that were lost and dialed again.
    pub reconnects: u64,
    /// Bytes sent to other nodes, including over links that have ended.
    pub sent_bytes: u64,
    /// Messages that data cores have sent to other nodes, after merging.
    pub sent_messages: u64,
    /// Bytes received from other nodes.
    pub received_bytes: u64,
    /// Links closed because of an undecodable message.
    pub unreadable: u64,
    /// Links closed because their send queue exceeded a limit.
    pub overloads: u64,
    /// Connections that this node refused, by reason.
    pub refused: BTreeMap<&'static str, u64>,
    /// Connections that a peer refused, by reason.
    pub refused_by_peer: BTreeMap<&'static str, u64>,
}

/// The links of a node, and their counters.
#[derive(Debug, Default)]
pub struct LinkTable {
    links: Mutex<ActiveLinks>,
    reconnects: AtomicU64,
    unreadable: AtomicU64,
    overloads: AtomicU64,
    refused: [AtomicU64; LinkRefusalReason::ALL.len()],
    refused_by_peer: [AtomicU64; LinkRefusalReason::ALL.len()],
}

#[derive(Debug, Default)]
struct ActiveLinks {
    next: u64,
    up: BTreeMap<u64, Arc<LinkRecord>>,
    /// The traffic of the links that have ended.
    ended: LinkCounts,
}

#[derive(Debug)]
struct LinkRecord {
    info: LinkInfo,
    since: Instant,
    /// Each link counts its own traffic, so that cores share no counter.
    sent_bytes: AtomicU64,
    sent_messages: AtomicU64,
    received_bytes: AtomicU64,
    /// The encoded bytes that are not written yet.
    queue_bytes: AtomicUsize,
    /// The size of the peer messages that are not encoded yet.
    backlog_bytes: AtomicUsize,
    /// When the oldest unsent one was queued, as an [`Instant`]; the maximum if there is none.
    backlog_since: AtomicU64,
    /// When something was last received, as an [`Instant`].
    received_at: AtomicU64,
    /// Either side dialed it through a relay.
    is_relayed: AtomicBool,
    /// Its path is cut, and its executor is about to close it.
    is_cut: AtomicBool,
}

impl LinkTable {
    /// All links that are up.
    pub fn links(&self) -> Vec<LinkInfo> {
        let links = self.lock();
        links.up.values().map(|record| record.info()).collect()
    }

    /// The links that lead to their peer without a relay.
    pub(super) fn direct_links(&self) -> Vec<LinkInfo> {
        let links = self.lock();
        let direct = links.up.values().filter(|record| record.is_direct());
        direct.map(|record| record.info()).collect()
    }

    /// The oldest of the selected direct links to each node.
    pub(super) fn direct_link_per_node(
        &self,
        is_selected: impl Fn(&LinkInfo) -> bool,
    ) -> Vec<LinkInfo> {
        let (links, mut by_node) = (self.lock(), BTreeMap::new());
        for record in links.up.values().filter(|it| it.is_direct() && is_selected(&it.info)) {
            by_node.entry(record.info.hello.identity.node).or_insert_with(|| record.info());
        }
        by_node.into_values().collect()
    }

    /// The relay through which this node has dialed `target`, if there is one.
    pub(super) fn relay_to(&self, target: &DialTarget) -> Option<Box<str>> {
        let links = self.lock();
        let info = links.up.values().map(|record| &record.info);
        info.filter(|info| target.matches(&info.hello.identity)).find_map(|info| info.relay.clone())
    }

    /// Whether any executor has a link to `node`.
    pub(super) fn has_link_to(&self, node: NodeId) -> bool {
        self.lock().to(node).next().is_some()
    }

    /// Whether there are direct links to `node`, and none has received anything after `since`.
    pub(super) fn is_silent(&self, node: NodeId, since: Instant) -> bool {
        let links = self.lock();
        let direct = links.to(node).filter(|record| record.is_direct());
        let received_at = direct.map(|record| record.received_at.load(Ordering::Relaxed));
        let last = received_at.max().map(Instant);
        last.is_some_and(|last| last <= since)
    }

    /// Marks the direct links to `node`, so that their executors close them.
    pub(super) fn mark_cut(&self, node: NodeId) {
        let links = self.lock();
        let direct = links.to(node).filter(|record| record.is_direct());
        direct.for_each(|record| record.is_cut.store(true, Ordering::Relaxed));
    }

    /// A snapshot of the counters.
    pub fn counts(&self) -> LinkCounts {
        let by_reason = |counts: &[AtomicU64; LinkRefusalReason::ALL.len()]| {
            let counts = counts.iter().map(|count| count.load(Ordering::Relaxed));
            LinkRefusalReason::ALL.iter().map(|reason| reason.as_str()).zip(counts).collect()
        };
        let links = self.lock();
        let mut traffic = links.ended.clone();
        for record in links.up.values() {
            record.add_traffic(&mut traffic);
        }
        LinkCounts {
            reconnects: self.reconnects.load(Ordering::Relaxed),
            unreadable: self.unreadable.load(Ordering::Relaxed),
            overloads: self.overloads.load(Ordering::Relaxed),
            refused: by_reason(&self.refused),
            refused_by_peer: by_reason(&self.refused_by_peer),
            ..traffic
        }
    }

    /// Lists a link until the returned entry is dropped. Refuses it if the table is full, or if
    /// another incarnation at another address has the same node id.
    pub(super) fn insert(self: &Arc<Self>, info: LinkInfo) -> Result<LinkTableEntry, LinkRejected> {
        let identity = &info.hello.identity;
        let mut links = self.lock();
        if links.up.len() >= limits::LINKS_MAX {
            return Err(LinkRejected::Full);
        }
        for record in links.up.values() {
            let other = &record.info.hello.identity;
            let is_other_process = other.incarnation != identity.incarnation
                && other.advertised.links != identity.advertised.links;
            if other.node == identity.node && is_other_process {
                return Err(LinkRejected::Twin(LinkRefusal::duplicate_node_id(other, identity)));
            }
        }
        let number = links.next;
        links.next += 1;
        let now = Clock::monotonic();
        let record = Arc::new(LinkRecord {
            is_relayed: AtomicBool::new(info.relay.is_some()),
            is_cut: AtomicBool::default(),
            info: LinkInfo { number, ..info },
            since: now,
            sent_bytes: AtomicU64::new(0),
            sent_messages: AtomicU64::new(0),
            received_bytes: AtomicU64::new(0),
            received_at: AtomicU64::new(now.0),
            queue_bytes: AtomicUsize::new(0),
            backlog_bytes: AtomicUsize::new(0),
            backlog_since: AtomicU64::new(u64::MAX),
        });
        links.up.insert(number, Arc::clone(&record));
        Ok(LinkTableEntry { table: Arc::clone(self), record })
    }

    pub(super) fn count_reconnect(&self) {
        self.reconnects.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_refused(&self, reason: LinkRefusalReason) {
        count(&self.refused, reason);
    }

    pub(super) fn count_refused_by_peer(&self, reason: LinkRefusalReason) {
        count(&self.refused_by_peer, reason);
    }

    fn lock(&self) -> MutexGuard<'_, ActiveLinks> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn count(counts: &[AtomicU64; LinkRefusalReason::ALL.len()], reason: LinkRefusalReason) {
    let index = LinkRefusalReason::ALL.iter().position(|candidate| *candidate == reason);
    let index = index.expect("the list contains every reason");
    counts[index].fetch_add(1, Ordering::Relaxed);
}

impl ActiveLinks {
    /// The links to `node`. A connection that it opened to a relay or as a probe is not one.
    fn to(&self, node: NodeId) -> impl Iterator<Item = &Arc<LinkRecord>> {
        self.up.values().filter(move |record| {
            record.info.hello.identity.node == node && record.info.purpose != LinkPurpose::RELAY
        })
    }
}

impl LinkRecord {
    fn add_traffic(&self, counts: &mut LinkCounts) {
        counts.sent_bytes += self.sent_bytes.load(Ordering::Relaxed);
        counts.sent_messages += self.sent_messages.load(Ordering::Relaxed);
        counts.received_bytes += self.received_bytes.load(Ordering::Relaxed);
    }

    fn is_direct(&self) -> bool {
        self.info.purpose != LinkPurpose::RELAY
            && !self.is_relayed.load(Ordering::Relaxed)
            && !self.is_cut.load(Ordering::Relaxed)
    }

    fn info(&self) -> LinkInfo {
        let now = Clock::monotonic();
        let backlog_bytes = self.backlog_bytes.load(Ordering::Relaxed);
        LinkInfo {
            age: now.since(self.since),
            queue_bytes: self.queue_bytes.load(Ordering::Relaxed) + backlog_bytes,
            queue_age: now.since(Instant(self.backlog_since.load(Ordering::Relaxed))),
            ..self.info.clone()
        }
    }
}

/// Why a link was not added to the table.
#[derive(Debug)]
pub(super) enum LinkRejected {
    /// There are too many links.
    Full,
    /// Another node has the same id.
    Twin(LinkRefusal),
}

/// A link's entry in the table, removed on drop.
#[derive(Debug)]
pub(super) struct LinkTableEntry {
    table: Arc<LinkTable>,
    record: Arc<LinkRecord>,
}

impl LinkTableEntry {
    pub(super) fn info(&self) -> LinkInfo {
        self.record.info()
    }

    pub(super) fn number(&self) -> u64 {
        self.record.info.number
    }

    /// Whether this link is direct although the peer is currently reached through a relay.
    pub(super) fn is_bypassed(&self) -> bool {
        let info = &self.record.info;
        let node = DialTarget::Node { node: info.hello.identity.node, incarnation: None };
        self.is_direct() && self.table.relay_to(&node).is_some()
    }

    pub(super) fn is_direct(&self) -> bool {
        self.record.is_direct()
    }

    pub(super) fn is_cut(&self) -> bool {
        self.record.is_cut.load(Ordering::Relaxed)
    }

    pub(super) fn mark_relayed(&self) {
        self.record.is_relayed.store(true, Ordering::Relaxed);
    }

    pub(super) fn set_queue_bytes(&self, bytes: usize) {
        self.record.queue_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn set_backlog(&self, backlog: Backlog) {
        let (record, since) = (&self.record, backlog.since.map_or(u64::MAX, |it| it.0));
        record.backlog_bytes.store(backlog.bytes, Ordering::Relaxed);
        record.backlog_since.store(since, Ordering::Relaxed);
    }

    pub(super) fn count_overload(&self) {
        self.table.overloads.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        let sent = &self.record.sent_bytes;
        sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn count_sent_messages(&self, messages: u64) {
        self.record.sent_messages.fetch_add(messages, Ordering::Relaxed);
    }

    pub(super) fn count_received(&self, bytes: usize, now: Instant) {
        self.record.received_at.store(now.0, Ordering::Relaxed);
        let received = &self.record.received_bytes;
        received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn count_unreadable(&self) {
        self.table.unreadable.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for LinkTableEntry {
    fn drop(&mut self) {
        let mut links = self.table.lock();
        links.up.remove(&self.number());
        self.record.add_traffic(&mut links.ended);
    }
}
