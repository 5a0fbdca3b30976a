//! Decides which subscriber of this core gets which push, and tracks what each has acknowledged.
//!
//! A *topic* is a projection of a datum that has subscribers here, with its latest body. A *group*
//! is the subscribers of one connection that receive the same bytes. It has at most one
//! unacknowledged change push.
//!
//! There is no queue of pushes. A group is due a push when its version is below that of its topic,
//! so a newer body replaces an older one that is still waiting, at no cost. The run queue picks the
//! next topic, and `delivery.rs` handles the outcome of a push.

mod delivery;
mod frame;
mod group;
mod group_heads;
mod membership;
mod retry;
mod run_queue;
mod subscriber;
mod topic;
mod totals;

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::net::IpAddr;
use std::rc::Rc;

use bytes::Bytes;
use rollcall_cluster::stats::Stats;
use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::model::names::{ConnectId, Name};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::ConsumerShare;
use rollcall_protocol::support::shared_body::SharedBody;
use rollcall_protocol::support::tables::{Seed, SeededMap};
use slab::Slab;

use crate::limits;
use crate::query::topic::Projection;
use crate::session::core_message::BodyVersions;

pub use crate::query::topic::TopicKey;
pub use frame::{PushContent, PushSuffix};
pub use subscriber::SubscriberState;

pub(super) use group::SubscriberGroup;
use group_heads::GroupHeads;
pub(super) use membership::{GroupKey, JoinOutcome};
use retry::PushTimer;
use topic::PushTopic;
use totals::SubscriberTotals;

use super::connections::ConnectionTable;
use super::in_flight::{InFlightPushes, PushTarget};
use super::index::{ConnectionIndex, GroupIndex, TableIndex, TopicIndex};
use super::intrusive_list::IntrusiveList;
use super::paged_slab::PagedSlab;

/// Work that the push scheduler leaves to the router.
#[derive(Debug)]
pub(in crate::session) enum PushAction {
    /// Send this push on this connection.
    Push { connect_id: ConnectId, request_id: u32 },
    /// The topic has its first subscriber.
    Watch(TopicKey),
    /// The topic's last subscriber left.
    Unwatch(TopicKey),
    /// The topic's body was dropped and is needed again.
    RequestBody(TopicKey),
}

/// The result of visiting a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VisitOutcome {
    /// The group got a push, or needs none at the moment.
    Done,
    /// A push is due, but the topic has no body.
    NoBody,
}

/// The subscribers of one core, and their pushes.
#[derive(Debug)]
pub(super) struct PushScheduler {
    topics: Slab<PushTopic>,
    by_key: SeededMap<TopicKey, TopicIndex>,
    groups: PagedSlab<SubscriberGroup>,
    /// The totals over all groups.
    totals: SubscriberTotals,
    /// Their share of the node's memory budget.
    share: ConsumerShare,
    /// The head of the list of groups for each connection and service.
    by_service: GroupHeads,
    in_flight: InFlightPushes,
    /// The topics that have groups to visit.
    run_queue: IntrusiveList<TopicIndex>,
    timers: BinaryHeap<Reverse<(Instant, PushTimer)>>,
    /// When to look for the overdue pushes of a connection. An acknowledgement leaves its entry here.
    ack_checks: BinaryHeap<Reverse<(Instant, ConnectId)>>,
    /// A time at which no push was unacknowledged. No check can find one within a timeout of it.
    all_acknowledged_at: Instant,
    is_stopped: bool,
    /// The clients that receive pushes while pushes are stopped.
    exempt: BTreeSet<IpAddr>,
    highest_version: DatumVersion,
    /// The name of the local data center, as it appears in pushes.
    data_center: Name,
}

impl PushScheduler {
    pub(super) fn new(seed: Seed, data_center: Name, share: ConsumerShare) -> Self {
        Self {
            topics: Slab::new(),
            by_key: seed.map(),
            groups: PagedSlab::default(),
            totals: SubscriberTotals::default(),
            share,
            by_service: GroupHeads::new(seed),
            in_flight: InFlightPushes::default(),
            run_queue: IntrusiveList::default(),
            timers: BinaryHeap::new(),
            ack_checks: BinaryHeap::new(),
            all_acknowledged_at: Instant::default(),
            is_stopped: false,
            exempt: BTreeSet::new(),
            highest_version: DatumVersion::UNKNOWN,
            data_center,
        }
    }

    pub(super) fn topic_count(&self) -> usize {
        self.topics.len()
    }

    pub(super) fn unacknowledged(&self) -> usize {
        self.in_flight.len()
    }

    /// Scans the groups from position `start`, including vacant positions. Yields each group with
    /// its topic.
    pub(super) fn groups_from(
        &self,
        start: u64,
    ) -> impl Iterator<Item = (u64, Option<(&TopicKey, &SubscriberGroup)>)> {
        self.groups.scan_from(start).map(|(position, group)| {
            let group = group.map(|group| (&self.topics[group.topic.position()].key, group));
            (position, group)
        })
    }

    /// Scans the topics from position `start`, including vacant positions. Yields each topic with
    /// its number of groups.
    pub(super) fn topics_from(
        &self,
        start: u64,
    ) -> impl Iterator<Item = (u64, Option<(&TopicKey, usize)>)> {
        let start = usize::try_from(start).unwrap_or(usize::MAX);
        (start..self.topics.capacity()).map(|position| {
            let topic = self.topics.get(position);
            let topic = topic.map(|topic| (&topic.key, topic.groups.len()));
            (position as u64, topic)
        })
    }

    /// The number of clients that subscribe to a topic.
    pub(super) fn clients_of(&self, key: &TopicKey) -> usize {
        let topic = self.by_key.get(key);
        topic.map_or(0, |topic| self.topics[topic.position()].groups.len())
    }

    /// The connection that subscribes to a topic, if there is exactly one.
    pub(super) fn only_client_of(&self, key: &TopicKey) -> Option<ConnectionIndex> {
        match self.topics[self.by_key.get(key)?.position()].groups[..] {
            [group] => Some(self.groups[group.position()].connection),
            _ => None,
        }
    }

    /// The numbers of subscribers and configurators.
    pub(super) fn totals(&self) -> SubscriberTotals {
        self.totals
    }

    /// The memory used by all topics and subscribers.
    pub(super) fn bytes(&self) -> usize {
        self.share.used()
    }

    /// The key and the subscribers of each of these groups.
    pub(super) fn contents(&self, groups: &[GroupIndex]) -> Vec<(GroupKey, Vec<SubscriberState>)> {
        let content = |index: &GroupIndex| {
            let group = &self.groups[index.position()];
            let key = GroupKey {
                connection: group.connection,
                topic: self.topics[group.topic.position()].key.clone(),
                scope: group.scope,
                zone: Name::clone(&group.zone),
            };
            (key, group.subscribers.to_vec())
        };
        groups.iter().map(content).collect()
    }

    pub(super) fn has_topic(&self, key: &TopicKey) -> bool {
        self.by_key.contains_key(key)
    }

    /// The highest version received for any local service.
    pub(super) fn highest_version(&self) -> DatumVersion {
        self.highest_version
    }

    /// The topics of blocked subscribers.
    pub(super) fn empty_topics(&self) -> Vec<TopicKey> {
        let topics = self.topics.iter().map(|(_, topic)| &topic.key);
        topics.filter(|key| key.projection == Projection::Empty).cloned().collect()
    }

    /// Removes the groups and unacknowledged pushes of a closed connection.
    pub(super) fn remove_connection(
        &mut self,
        connection: ConnectionIndex,
        groups: &[GroupIndex],
        unacknowledged: &[u32],
        stats: &mut Stats,
        actions: &mut Vec<PushAction>,
    ) {
        for &request_id in unacknowledged {
            if let Some(push) = self.in_flight.take(connection, request_id) {
                stats.pushes_lost += 1;
                self.release_body(push.target.group);
            }
        }
        // Newest first, which is also the order of the groups of a service.
        for &group in groups.iter().rev() {
            self.remove_group(group, actions);
        }
    }

    /// Stores a body and starts its fan-out. Ignores an outdated body, and one whose topic is gone.
    pub(super) fn on_body(
        &mut self,
        now: Instant,
        key: &TopicKey,
        version: DatumVersion,
        body: Bytes,
    ) {
        self.on_paced_body(now, key, BodyVersions::for_all(version), body);
    }

    /// Like [`Self::on_body`], but for a body that not all subscribers may need.
    pub(super) fn on_paced_body(
        &mut self,
        now: Instant,
        key: &TopicKey,
        versions: BodyVersions,
        body: Bytes,
    ) {
        let BodyVersions { version, changed, released, renews_until_ms, outdated_until } = versions;
        let Some(&index) = self.by_key.get(key) else {
            return;
        };
        let topic = &mut self.topics[index.position()];
        if topic.version.is_some_and(|current| current > version) {
            return;
        }
        if !matches!(key.projection, Projection::Config | Projection::Center(_)) {
            self.highest_version = self.highest_version.max(version);
        }
        let is_newer = topic.version != Some(version);
        // A requested body counts from its first use, so that a slow core makes progress.
        (topic.is_paced, topic.current_at) =
            (released.is_some(), (!topic.is_awaiting_body).then_some(now));
        let released = released.unwrap_or(version).min(changed);
        let is_released = topic.version.is_none() || topic.released < released;
        if is_newer || topic.body.is_none() {
            topic.body = Some(Rc::new(SharedBody::new(body)));
            topic.crc = None;
        }
        topic.is_awaiting_body = false;
        topic.outdated_until = outdated_until;
        (topic.version, topic.changed) = (Some(version), changed);
        if renews_until_ms != 0 && renews_until_ms != topic.renews_until_ms {
            (topic.renews_until_ms, topic.changed_at) = (renews_until_ms, now);
            topic.begin_fanout();
        }
        if is_released {
            topic.replaced = std::mem::replace(&mut topic.released, released);
            topic.changed_at = now;
            topic.begin_fanout();
        }
        topic.drop_idle_body();
        self.schedule(index);
    }

    /// Resumes pushes to a connection whose send buffer has drained.
    pub(super) fn on_writable(
        &mut self,
        connections: &mut ConnectionTable,
        connection: ConnectionIndex,
    ) {
        let state = connections.get_mut(connection);
        state.is_blocked = false;
        state.groups.iter().for_each(|&group| self.enqueue(group));
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Whether the stop-push switch applies to the clients at an address.
    pub(super) fn is_stopped_for(&self, ip: IpAddr) -> bool {
        self.is_stopped && !is_exempt(&self.exempt, ip)
    }

    /// Sets the stop-push switch. While it is on, only the empty lists of blocked clients are pushed.
    /// Afterwards, subscribers get the latest version.
    pub(super) fn set_stopped(&mut self, is_stopped: bool) {
        let resumes = self.is_stopped && !is_stopped;
        self.is_stopped = is_stopped;
        if resumes {
            self.revisit_withheld();
        }
    }

    /// Sets the clients that the stop-push switch does not apply to.
    pub(super) fn set_exempt(&mut self, ips: BTreeSet<IpAddr>) {
        self.exempt = ips;
        if !self.exempt.is_empty() {
            self.revisit_withheld();
        }
    }

    fn revisit_withheld(&mut self) {
        for position in 0..self.topics.capacity() {
            if let Some(topic) = self.topics.get_mut(position)
                && std::mem::take(&mut topic.has_withheld)
            {
                topic.begin_fanout();
                self.schedule(TopicIndex::of(position));
            }
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if !self.run_queue.is_empty() {
            return Some(Instant::default());
        }
        earliest([self.timers.peek().map(|Reverse((at, _))| *at), self.next_ack_check()])
    }

    /// Fires the due timers, then sends one batch of pushes.
    pub(super) fn handle_timeout(
        &mut self,
        now: Now,
        connections: &mut ConnectionTable,
        stats: &mut Stats,
        actions: &mut Vec<PushAction>,
    ) {
        self.fire_timers(now.monotonic, connections, stats);
        self.send_batch(now.monotonic, connections, stats, actions);
    }

    /// Sends one batch of pushes. The rest follows in later turns, after other work.
    fn send_batch(
        &mut self,
        now: Instant,
        connections: &mut ConnectionTable,
        stats: &mut Stats,
        actions: &mut Vec<PushAction>,
    ) {
        let mut left = limits::FANOUT_SLICE;
        while left > 0
            && let Some(topic) = self.run_queue.pop(&mut self.topics)
        {
            let visits_max = left.min(limits::FANOUT_GROUPS_PER_SERVICE);
            let visits = self.visit_topic(now, connections, topic, visits_max, stats, actions);
            left = left.saturating_sub(visits);
            let it = &mut self.topics[topic.position()];
            it.drop_idle_body();
            self.schedule(topic);
        }
    }

    /// Visits at most `visits_max` groups of a topic, and returns the number of visits. A push of a
    /// long list counts as several.
    fn visit_topic(
        &mut self,
        now: Instant,
        connections: &mut ConnectionTable,
        topic: TopicIndex,
        visits_max: usize,
        stats: &mut Stats,
        actions: &mut Vec<PushAction>,
    ) -> usize {
        let mut visits = 0;
        while visits < visits_max {
            let Some(group) = self.next_group(topic) else {
                return visits.max(1);
            };
            let pushes = actions.len();
            visits += 1;
            let outcome = self.push_if_due(now, connections, group, stats, actions);
            if outcome == VisitOutcome::NoBody {
                let it = &mut self.topics[topic.position()];
                it.ready.push(&mut self.groups, group);
                it.is_awaiting_body = true;
                actions.push(PushAction::RequestBody(it.key.clone()));
                return visits;
            }
            if actions.len() > pushes {
                visits += self.topics[topic.position()].body_len() / limits::FANOUT_BYTES_PER_GROUP;
            }
        }
        visits
    }

    /// Alternates between individually queued groups and the fan-out, so that neither starves the
    /// other.
    fn next_group(&mut self, topic: TopicIndex) -> Option<GroupIndex> {
        let it = &mut self.topics[topic.position()];
        it.fanout_is_next = !it.fanout_is_next;
        if !it.fanout_is_next
            && let Some(group) = it.next_of_fanout()
        {
            return Some(group);
        }
        it.ready.pop(&mut self.groups).or_else(|| it.next_of_fanout())
    }

    /// Sends the push that a group is due, unless something holds it back.
    fn push_if_due(
        &mut self,
        now: Instant,
        connections: &mut ConnectionTable,
        index: GroupIndex,
        stats: &mut Stats,
        actions: &mut Vec<PushAction>,
    ) -> VisitOutcome {
        let group = &mut self.groups[index.position()];
        let connection = connections.get_mut(group.connection);
        let topic = &mut self.topics[group.topic.position()];
        let Some(version) = topic.version else {
            return VisitOutcome::Done;
        };
        let due = if connection.is_blocked {
            // A virtual connection answers a call with the first list, which must not wait for unread pushes.
            (connection.connect_id.is_virtual() && group.has_new_subscriber()).then_some(false)
        } else {
            group.due_push(topic)
        };
        let Some(is_change) = due.filter(|_| group.retry_at <= now) else {
            stats.pushes_replaced += u64::from(self.has_missed_version(index));
            if connection.connect_id.is_grpc() {
                self.shorten_wait(now, index);
            }
            return VisitOutcome::Done;
        };
        if self.is_stopped
            && topic.key.projection != Projection::Empty
            && !is_exempt(&self.exempt, connection.peer.ip())
        {
            stats.pushes_withheld += 1;
            topic.has_withheld = true;
            return VisitOutcome::Done;
        }
        // A Bolt client has no barrier that would bring its first list up to date.
        let is_lookup = !is_change && !connection.connect_id.is_virtual();
        // It waits only once: every list after that is newer than its subscription.
        if is_lookup && now < topic.outdated_until && group.retry_at == Instant::default() {
            group.retry_at = topic.outdated_until;
            self.timers.push(Reverse((group.retry_at, PushTimer::Retry(index))));
            return VisitOutcome::Done;
        }
        let needs_latest = topic.may_be_outdated(now) && is_lookup;
        if topic.body.is_none() || needs_latest {
            return VisitOutcome::NoBody;
        }
        if self.in_flight.is_full() {
            group.retry_at = now + limits::PUSH_RETRY_MIN;
            self.timers.push(Reverse((now + limits::PUSH_RETRY_MIN, PushTimer::Retry(index))));
            return VisitOutcome::Done;
        }
        let target = PushTarget {
            connection: group.connection,
            group: index,
            version,
            is_change,
            due_since: if is_change { topic.changed_at } else { now },
        };
        self.send(connections, target, stats, actions);
        VisitOutcome::Done
    }

    /// Records a push as in flight, and queues it for the connection.
    fn send(
        &mut self,
        connections: &mut ConnectionTable,
        target: PushTarget,
        stats: &mut Stats,
        actions: &mut Vec<PushAction>,
    ) {
        let PushTarget { group: index, is_change, .. } = target;
        let group = &mut self.groups[index.position()];
        let connection = connections.get_mut(group.connection);
        let unacknowledged = &mut connection.unacknowledged;
        let request_id = self.in_flight.insert(target, unacknowledged, &mut group.pushes);
        group.begin_push(request_id, is_change);
        if connection.is_blocked {
            // This push will probably be cancelled, so the others would never get their turn.
            group.add_new_subscribers_to(request_id);
        }
        let topic = &mut self.topics[group.topic.position()];
        topic.in_flight += 1;
        stats.pushes_retried += u64::from(group.failures > 0);
        stats.pushes_sent += 1;
        actions.push(PushAction::Push { connect_id: connection.connect_id, request_id });
        if !is_change && !connection.is_blocked && group.due_push(topic).is_some() {
            self.enqueue(index);
        }
    }

    fn add_topic(&mut self, key: TopicKey, actions: &mut Vec<PushAction>) -> TopicIndex {
        let index = TopicIndex::of(self.topics.insert(PushTopic::new(key.clone())));
        self.by_key.insert(key.clone(), index);
        self.share.replace(0, key.memory_bytes());
        actions.push(PushAction::Watch(key));
        index
    }
}

#[cold]
fn is_exempt(exempt: &BTreeSet<IpAddr>, ip: IpAddr) -> bool {
    exempt.contains(&ip.to_canonical())
}
