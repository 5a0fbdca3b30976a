//! The run queue: topics with groups to visit take turns, each limited in groups and bytes.
//!
//! A topic is in the queue at most once. A service that changes constantly, or has many
//! subscribers, therefore waits behind all others for its next turn.

use crate::session::connection_side::index::{GroupIndex, TableIndex, TopicIndex};

use super::PushScheduler;

impl PushScheduler {
    /// Queues a group for its topic's next turn, unless the current fan-out will reach it.
    pub(super) fn enqueue(&mut self, group: GroupIndex) {
        let Some(it) = self.groups.get(group.position()) else {
            return;
        };
        let (topic, position) = (it.topic, it.position_in_topic as usize);
        if !self.topics[topic.position()].will_reach(position) {
            self.enqueue_first(group);
        }
    }

    /// Queues a group without waiting for the current fan-out to reach it.
    pub(super) fn enqueue_first(&mut self, group: GroupIndex) {
        let topic = self.groups[group.position()].topic;
        let ready = &mut self.topics[topic.position()].ready;
        ready.push(&mut self.groups, group);
        self.schedule(topic);
    }

    /// Puts a topic in the run queue if it has work that can proceed.
    pub(super) fn schedule(&mut self, topic: TopicIndex) {
        let it = &self.topics[topic.position()];
        if it.pending_visits() > 0 && !it.is_awaiting_body {
            self.run_queue.push(&mut self.topics, topic);
        }
    }

    /// The number of groups that are queued, or that a fan-out has yet to reach.
    pub(in crate::session) fn pending_visits(&self) -> usize {
        let next = |topic: &TopicIndex| self.topics[topic.position()].link.next();
        let topics = std::iter::successors(self.run_queue.first(), next);
        topics.map(|topic| self.topics[topic.position()].pending_visits()).sum()
    }
}
