//! Decides which subscriber of this core gets which push, and tracks what each has acknowledged.
//!
//! A *topic* is a projection of a datum that has subscribers here, with its latest body. A *group*
//! is the subscribers of one connection that receive the same bytes. It has at most one
//! unacknowledged change push.
//!
//! There is no queue of pushes. A group is due a push when its version is below that of its topic,
//! so a newer body replaces an older one that is still waiting, at no cost. The run queue picks the
//! next topic, and `delivery.rs` handles the outcome of a push.

mod agenda;
mod body;
mod census;
mod delivery;
mod firsts;
mod frame;
mod group;
mod retry;
mod seats;
mod subscriber;
mod topic;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::rc::Rc;

use bytes::Bytes;
use slab::Slab;

use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::{ConnectId, Name};
use crate::model::version::DatumVersion;
use crate::query::topic::Slice;
use crate::stats::Stats;
use crate::support::budget::Share;
use crate::support::tables::{Seed, Table};

pub use crate::query::topic::TopicKey;
pub use body::Body;
pub use frame::{BarePush, Written};
pub use subscriber::Subscriber;

use census::Census;
use firsts::Firsts;
pub(super) use group::Group;
use retry::Alarm;
pub(super) use seats::{Joined, Seat};
use topic::Topic;

use super::chain::Chain;
use super::connections::Connections;
use super::in_flight::{InFlights, Sending};
use super::index::{ConnectionIndex, GroupIndex, TableIndex, TopicIndex};
use super::pages::Pages;

/// Work that the push scheduler leaves to the router.
#[derive(Debug)]
pub(in crate::session) enum Need {
    /// Send this push on this connection.
    Push {
        connect_id: ConnectId,
        request_id: u32,
    },
    /// The topic has its first subscriber.
    Watch(TopicKey),
    /// The topic's last subscriber left.
    Unwatch(TopicKey),
    /// The topic's body was dropped and is needed again.
    Body(TopicKey),
}

/// The result of visiting a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Looked {
    /// The group got a push, or needs none at the moment.
    Done,
    /// A push is due, but the topic has no body.
    NoBody,
}

/// The subscribers of one core, and their pushes.
#[derive(Debug)]
pub(super) struct Pushes {
    topics: Slab<Topic>,
    by_key: Table<TopicKey, TopicIndex>,
    groups: Pages<Group>,
    /// The totals over all groups.
    census: Census,
    /// Their share of the node's memory budget.
    share: Share,
    /// The head of the list of groups for each connection and service.
    by_service: Firsts,
    in_flight: InFlights,
    /// The topics that have groups to visit.
    agenda: Chain<TopicIndex>,
    alarms: BinaryHeap<Reverse<(Instant, Alarm)>>,
    stopped: bool,
    highest: DatumVersion,
    /// The name of the local data center, as it appears in pushes.
    segment: Name,
}

impl Pushes {
    pub(super) fn new(seed: Seed, segment: Name, share: Share) -> Self {
        Self {
            topics: Slab::new(),
            by_key: seed.table(),
            groups: Pages::default(),
            census: Census::default(),
            share,
            by_service: Firsts::new(seed),
            in_flight: InFlights::default(),
            agenda: Chain::default(),
            alarms: BinaryHeap::new(),
            stopped: false,
            highest: DatumVersion::NOTHING_KNOWN,
            segment,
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
    pub(super) fn places_from(
        &self,
        start: u64,
    ) -> impl Iterator<Item = (u64, Option<(&TopicKey, &Group)>)> {
        self.groups.places_from(start).map(|(place, group)| {
            let group = group.map(|group| (&self.topics[group.topic.position()].key, group));
            (place, group)
        })
    }

    /// Scans the topics from position `start`, including vacant positions. Yields each topic with
    /// its number of groups.
    pub(super) fn topics_from(
        &self,
        start: u64,
    ) -> impl Iterator<Item = (u64, Option<(&TopicKey, usize)>)> {
        let start = usize::try_from(start).unwrap_or(usize::MAX);
        (start..self.topics.capacity()).map(|place| {
            let topic = self.topics.get(place);
            let topic = topic.map(|topic| (&topic.key, topic.groups.len()));
            (place as u64, topic)
        })
    }

    /// The number of clients that subscribe to a topic.
    pub(super) fn clients_of(&self, key: &TopicKey) -> usize {
        let topic = self.by_key.get(key);
        topic.map_or(0, |topic| self.topics[topic.position()].groups.len())
    }

    /// The numbers of subscribers and configurators.
    pub(super) fn census(&self) -> Census {
        self.census
    }

    /// The memory used by all topics and subscribers.
    pub(super) fn bytes(&self) -> usize {
        self.share.used()
    }

    /// The key and the subscribers of each of these groups.
    pub(super) fn contents(&self, groups: &[GroupIndex]) -> Vec<(Seat, Vec<Subscriber>)> {
        let content = |index: &GroupIndex| {
            let group = &self.groups[index.position()];
            let key = Seat {
                connection: group.connection,
                key: self.topics[group.topic.position()].key.clone(),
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

    /// The latest version received for a topic.
    pub(super) fn version(&self, key: &TopicKey) -> Option<DatumVersion> {
        self.topics[self.by_key.get(key)?.position()].version
    }

    /// The highest version received for any local service.
    pub(super) fn highest(&self) -> DatumVersion {
        self.highest
    }

    /// The topics of blocked subscribers.
    pub(super) fn hidden_topics(&self) -> Vec<TopicKey> {
        let topics = self.topics.iter().map(|(_, topic)| &topic.key);
        topics
            .filter(|key| key.slice == Slice::Nothing)
            .cloned()
            .collect()
    }

    /// Removes the groups and unacknowledged pushes of a closed connection.
    pub(super) fn forget(
        &mut self,
        connection: ConnectionIndex,
        groups: &[GroupIndex],
        unacknowledged: &[u32],
        stats: &mut Stats,
        needs: &mut Vec<Need>,
    ) {
        for &request_id in unacknowledged {
            if let Some(push) = self.in_flight.take(connection, request_id) {
                stats.pushes_lost += 1;
                self.release_body(push.sending.group);
            }
        }
        // Newest first, which is also the order of the groups of a service.
        for &group in groups.iter().rev() {
            self.remove_group(group, needs);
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
        let Some(&index) = self.by_key.get(key) else {
            return;
        };
        let topic = &mut self.topics[index.position()];
        if topic.version.is_some_and(|held| held > version) {
            return;
        }
        if !matches!(key.slice, Slice::Config | Slice::Center(_)) {
            self.highest = self.highest.max(version);
        }
        let is_newer = topic.version != Some(version);
        if is_newer || topic.wants_body {
            topic.body = Some(Rc::new(Body::new(body)));
            topic.crc = None;
            topic.wants_body = false;
        }
        topic.version = Some(version);
        if is_newer {
            topic.changed_at = now;
            topic.begin_fanout();
        }
        topic.drop_idle_body();
        self.call(index);
    }

    /// Resumes pushes to a connection whose send buffer has drained.
    pub(super) fn on_writable(
        &mut self,
        connections: &mut Connections,
        connection: ConnectionIndex,
    ) {
        let at = connections.at(connection);
        at.blocked = false;
        at.groups.iter().for_each(|&group| self.enqueue(group));
    }

    /// Sets the stop-push switch. Nothing is pushed while it is on. Afterwards, subscribers get the
    /// latest version.
    pub(super) fn set_stopped(&mut self, stopped: bool) {
        let resumes = self.stopped && !stopped;
        self.stopped = stopped;
        if !resumes {
            return;
        }
        for place in 0..self.topics.capacity() {
            if let Some(topic) = self.topics.get_mut(place)
                && std::mem::take(&mut topic.has_withheld)
            {
                topic.begin_fanout();
                self.call(TopicIndex::of(place));
            }
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if !self.agenda.is_empty() {
            return Some(Instant::default());
        }
        self.alarms.peek().map(|Reverse((at, _))| *at)
    }

    /// Fires the due timers, then sends one batch of pushes.
    pub(super) fn handle_timeout(
        &mut self,
        now: Now,
        connections: &mut Connections,
        stats: &mut Stats,
        needs: &mut Vec<Need>,
    ) {
        self.ring_alarms(now.monotonic, connections, stats);
        self.work_off(now.monotonic, connections, stats, needs);
    }

    /// Sends one batch of pushes. The rest follows in later turns, after other work.
    fn work_off(
        &mut self,
        now: Instant,
        connections: &mut Connections,
        stats: &mut Stats,
        needs: &mut Vec<Need>,
    ) {
        let mut left = limits::FANOUT_SLICE;
        while left > 0
            && let Some(topic) = self.agenda.pop(&mut self.topics)
        {
            let most = left.min(limits::TOPIC_TURN);
            let looks = self.take_turn(now, connections, topic, most, stats, needs);
            left = left.saturating_sub(looks);
            let it = &mut self.topics[topic.position()];
            it.drop_idle_body();
            self.call(topic);
        }
    }

    /// Visits at most `visits_max` groups of a topic, and returns the number of visits. A push of a
    /// long list counts as several.
    fn take_turn(
        &mut self,
        now: Instant,
        connections: &mut Connections,
        topic: TopicIndex,
        most: usize,
        stats: &mut Stats,
        needs: &mut Vec<Need>,
    ) -> usize {
        let mut looks = 0;
        while looks < most {
            let Some(group) = self.next_group(topic) else {
                return looks.max(1);
            };
            let pushes = needs.len();
            looks += 1;
            let looked = self.push_if_due(now, connections, group, stats, needs);
            if looked == Looked::NoBody {
                let it = &mut self.topics[topic.position()];
                it.ready.push(&mut self.groups, group);
                it.wants_body = true;
                needs.push(Need::Body(it.key.clone()));
                return looks;
            }
            if needs.len() > pushes {
                looks += self.topics[topic.position()].body_len() / limits::PUSH_LOOK_BYTES;
            }
        }
        looks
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
        it.ready
            .pop(&mut self.groups)
            .or_else(|| it.next_of_fanout())
    }

    /// Sends the push that a group is due, unless something holds it back.
    fn push_if_due(
        &mut self,
        now: Instant,
        connections: &mut Connections,
        index: GroupIndex,
        stats: &mut Stats,
        needs: &mut Vec<Need>,
    ) -> Looked {
        let group = &mut self.groups[index.position()];
        let connection = connections.at(group.connection);
        let topic = &mut self.topics[group.topic.position()];
        let Some(version) = topic.version else {
            return Looked::Done;
        };
        if connection.blocked || group.retry_at > now {
            return Looked::Done;
        }
        let Some(is_change) = group.due(version) else {
            return Looked::Done;
        };
        if self.stopped {
            stats.pushes_withheld += 1;
            topic.has_withheld = true;
            return Looked::Done;
        }
        if topic.body.is_none() {
            return Looked::NoBody;
        }
        if self.in_flight.is_full() {
            group.retry_at = now + limits::PUSH_RETRY_MIN;
            self.alarms
                .push(Reverse((now + limits::PUSH_RETRY_MIN, Alarm::Retry(index))));
            return Looked::Done;
        }
        let sending = Sending {
            connection: group.connection,
            group: index,
            version,
            is_change,
            due_since: if is_change { topic.changed_at } else { now },
        };
        self.send(connections, sending, stats, needs);
        Looked::Done
    }

    /// Records a push as in flight, and queues it for the connection.
    fn send(
        &mut self,
        connections: &mut Connections,
        sending: Sending,
        stats: &mut Stats,
        needs: &mut Vec<Need>,
    ) {
        let Sending {
            group: index,
            version,
            is_change,
            ..
        } = sending;
        let group = &mut self.groups[index.position()];
        let connection = connections.at(group.connection);
        let listed = &mut connection.unacknowledged;
        let request_id = self.in_flight.insert(sending, listed, &mut group.pushes);
        group.carry(request_id, is_change);
        self.topics[group.topic.position()].in_flight += 1;
        stats.pushes_retried += u64::from(group.failures > 0);
        stats.pushes_sent += 1;
        needs.push(Need::Push {
            connect_id: connection.connect_id,
            request_id,
        });
        if !is_change && group.due(version).is_some() {
            self.enqueue(index);
        }
    }

    fn add_topic(&mut self, key: TopicKey, needs: &mut Vec<Need>) -> TopicIndex {
        let index = TopicIndex::of(self.topics.insert(Topic::new(key.clone())));
        self.by_key.insert(key.clone(), index);
        self.share.replace(0, key.weight());
        needs.push(Need::Watch(key));
        index
    }
}
