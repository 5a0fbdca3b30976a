//! Whose turn it is: every topic with groups to look at has one turn after the other, of a bounded number of groups and bytes.
//!
//! A service that changes all the time, or has many subscribers, waits for its next turn behind all others, and is never on the agenda twice.

use crate::session::connection_side::index::{GroupIndex, TableIndex, TopicIndex};

use super::Pushes;

impl Pushes {
    /// Has a group looked at when its topic has its turn, unless the fan-out in progress will meet it.
    pub(super) fn enqueue(&mut self, group: GroupIndex) {
        let Some(it) = self.groups.get(group.position()) else {
            return;
        };
        let (topic, place) = (it.topic, it.place as usize);
        if !self.topics[topic.position()].will_meet(place) {
            self.enqueue_first(group);
        }
    }

    /// Has a group looked at ahead of the fan-out in progress.
    pub(super) fn enqueue_first(&mut self, group: GroupIndex) {
        let topic = self.groups[group.position()].topic;
        let ready = &mut self.topics[topic.position()].ready;
        ready.push(&mut self.groups, group);
        self.call(topic);
    }

    /// Puts a topic on the agenda if there is anything to do for it.
    pub(super) fn call(&mut self, topic: TopicIndex) {
        let it = &self.topics[topic.position()];
        if it.looks() > 0 && !it.wants_body {
            self.agenda.push(&mut self.topics, topic);
        }
    }

    /// Groups that wait to be looked at, or for the fan-out that has begun to reach them.
    pub(in crate::session) fn behind(&self) -> usize {
        let next = |topic: &TopicIndex| self.topics[topic.position()].link.behind();
        let topics = std::iter::successors(self.agenda.first(), next);
        topics
            .map(|topic| self.topics[topic.position()].looks())
            .sum()
    }
}
