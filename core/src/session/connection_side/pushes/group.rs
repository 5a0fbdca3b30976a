//! A subscriber group: the subscribers of one connection that receive the same bytes.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{Name, RegisterId, Scope};
use smallvec::SmallVec;

use super::membership::GroupKey;
use super::subscriber::SubscriberState;
use super::topic::PushTopic;
use crate::query::Acknowledgement;
use crate::session::connection_side::index::{ConnectionIndex, GroupIndex, PushIndex, TopicIndex};
use crate::session::connection_side::intrusive_list::{IntrusiveList, ListEntry, ListLinks};

/// The subscribers of one connection that one push can serve: same service, scope and zone.
#[derive(Debug)]
pub(in crate::session) struct SubscriberGroup {
    pub(in crate::session) connection: ConnectionIndex,
    pub(super) topic: TopicIndex,
    /// Its position in the topic's list.
    pub(super) position_in_topic: u32,
    /// Its position in the connection's list.
    pub(super) position_in_connection: u32,
    pub(in crate::session) scope: Scope,
    pub(in crate::session) zone: Name,
    /// Usually one.
    pub(in crate::session) subscribers: SmallVec<SubscriberState, 1>,
    pub(super) change_in_flight: bool,
    /// The client may hold a higher version from an isolated node, and ignore its first list.
    pub(super) awaits_renewal: bool,
    /// Its unacknowledged pushes.
    pub(super) pushes: IntrusiveList<PushIndex>,
    pub(super) failures: u8,
    /// No push is sent before this time.
    pub(super) retry_at: Instant,
    /// Its links in the topic's `ready` list.
    pub(super) link: ListLinks<GroupIndex>,
    /// The next group of the same connection and service.
    pub(super) sibling: Option<GroupIndex>,
}

impl ListEntry<GroupIndex> for SubscriberGroup {
    fn link(&mut self) -> &mut ListLinks<GroupIndex> {
        &mut self.link
    }
}

impl SubscriberGroup {
    pub(super) fn new(key: &GroupKey, topic: TopicIndex) -> Self {
        Self {
            connection: key.connection,
            topic,
            position_in_topic: 0,
            position_in_connection: 0,
            scope: key.scope,
            zone: Name::clone(&key.zone),
            subscribers: SmallVec::new(),
            change_in_flight: false,
            awaits_renewal: false,
            pushes: IntrusiveList::default(),
            failures: 0,
            retry_at: Instant::default(),
            link: ListLinks::default(),
            sibling: None,
        }
    }

    /// The position of a registration among the subscribers.
    pub(super) fn position(&self, register_id: &RegisterId) -> Option<usize> {
        let mut subscribers = self.subscribers.iter();
        subscribers.position(|subscriber| subscriber.register_id == *register_id)
    }

    /// Whether the latest version of the topic is the renewal that the group awaits.
    pub(super) fn is_renewed_by(&self, topic: &PushTopic) -> bool {
        self.awaits_renewal
            && self.subscribers.iter().all(|it| it.registered_ms <= topic.renews_until_ms)
    }

    /// Whether a push of the topic is due: `Some(true)` for a change push to all
    /// subscribers, `Some(false)` for the first push to a new one.
    pub(super) fn due_push(&self, topic: &PushTopic) -> Option<bool> {
        let newest = topic.version.filter(|_| self.is_renewed_by(topic)).unwrap_or(topic.released);
        let is_behind = |subscriber: &SubscriberState| {
            subscriber.delivered().is_some_and(|version| version < newest)
        };
        if !self.change_in_flight && self.subscribers.iter().any(is_behind) {
            return Some(true);
        }
        self.has_new_subscriber().then_some(false)
    }

    /// Whether a subscriber needs its first push.
    pub(super) fn has_new_subscriber(&self) -> bool {
        self.subscribers.iter().any(SubscriberState::needs_first_push)
    }

    /// Assigns a push to all subscribers that need their first one.
    pub(super) fn add_new_subscribers_to(&mut self, request_id: u32) {
        for subscriber in self.subscribers.iter_mut().filter(|it| it.needs_first_push()) {
            subscriber.push_in_flight = Some(request_id);
        }
    }

    /// Assigns a push to all subscribers if it is a change push, or else to one new subscriber.
    pub(super) fn begin_push(&mut self, request_id: u32, is_change: bool) {
        self.change_in_flight |= is_change;
        if is_change {
            for subscriber in &mut self.subscribers {
                subscriber.push_in_flight = Some(request_id);
            }
        } else if let Some(fresh) =
            self.subscribers.iter_mut().find(|subscriber| subscriber.needs_first_push())
        {
            // Each new subscriber gets its own first push, as in SOFARegistry.
            fresh.push_in_flight = Some(request_id);
        }
    }

    /// Ends a push. If it was delivered, its subscribers have that version.
    pub(super) fn end_push(
        &mut self,
        request_id: u32,
        is_change: bool,
        delivered: Option<Acknowledgement>,
    ) {
        if is_change {
            self.change_in_flight = false;
        }
        for subscriber in &mut self.subscribers {
            if subscriber.push_in_flight == Some(request_id) {
                subscriber.push_in_flight = None;
                delivered.into_iter().for_each(|it| subscriber.record_delivered(it));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscribers_and_groups_stay_small() {
        assert_eq!(size_of::<SubscriberState>(), 80);
        assert_eq!(size_of::<SubscriberGroup>(), 152);
    }
}
