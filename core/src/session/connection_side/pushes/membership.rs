//! Group membership. A registration is in one group of its connection and service, and moves when
//! it registers with another scope or zone.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, Name, RegisterId, Scope};

use super::group::SubscriberGroup;
use super::subscriber::SubscriberState;
use super::{PushAction, PushScheduler};
use crate::limits;
use crate::query::topic::{Projection, TopicKey};
use crate::session::connection_side::connections::ConnectionTable;
use crate::session::connection_side::index::{ConnectionIndex, GroupIndex, TableIndex, TopicIndex};
use crate::session::request::RegistrationInfo;

/// Identifies a subscriber group.
#[derive(Clone, Debug)]
pub(in crate::session) struct GroupKey {
    pub(in crate::session) connection: ConnectionIndex,
    pub(in crate::session) topic: TopicKey,
    pub(in crate::session) scope: Scope,
    pub(in crate::session) zone: Name,
}

impl GroupKey {
    pub(in crate::session) fn new(
        connection: ConnectionIndex,
        info: &RegistrationInfo,
        projection: Projection,
        scope: Scope,
    ) -> Self {
        Self {
            connection,
            topic: TopicKey { data_info_id: info.data_info_id.clone(), projection },
            scope,
            zone: Name::clone(&info.zone),
        }
    }
}

/// The result of joining a group.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::session) enum JoinOutcome {
    /// The subscriber is new.
    Added,
    /// The subscriber was already in this group or another, and is due another first push.
    Replaced,
    /// The connection has reached its limit of subscribers or groups for this service.
    Full,
    /// The node's memory budget is exhausted.
    NoMemory {
        /// The budget in bytes.
        limit: usize,
    },
}

impl PushScheduler {
    /// Whether this registration is in the group, or in one that joining would move it from.
    pub(in crate::session) fn contains(
        &self,
        group_key: &GroupKey,
        register_id: &RegisterId,
    ) -> bool {
        self.find(group_key, register_id).is_some()
    }

    /// Adds a subscriber, or moves it from its previous group. It is due a push regardless of what
    /// it received before.
    pub(in crate::session) fn join(
        &mut self,
        connections: &mut ConnectionTable,
        group_key: GroupKey,
        subscriber: SubscriberState,
        actions: &mut Vec<PushAction>,
    ) -> JoinOutcome {
        let previous = self.find(&group_key, &subscriber.register_id);
        if self.is_full(&group_key, previous.is_none()) {
            return JoinOutcome::Full;
        }
        let bytes = subscriber.memory_bytes(&group_key.zone);
        let freed = previous.map_or(0, |(group, position)| self.subscriber_bytes(group, position));
        // The empty topic is not charged, so that blocking a client cannot cost it its
        // subscription.
        let needed = if group_key.topic.projection == Projection::Empty
            || self.has_topic(&group_key.topic)
        {
            bytes
        } else {
            bytes + group_key.topic.memory_bytes()
        };
        // A new topic brings a list whose size is not known yet.
        let needs_list = needed > bytes && !group_key.topic.projection.is_local();
        let is_full = needs_list && previous.is_none() && !self.share.has_room_for_list();
        if is_full || needed > freed && !self.share.has_room(needed - freed) {
            let limit = self.share.limit();
            return JoinOutcome::NoMemory { limit };
        }
        let group = self.find_or_add_group(connections, &group_key, actions);
        let it = &mut self.groups[group.position()];
        // A new subscriber does not wait for the backoff of the others.
        it.retry_at = Instant::default();
        match previous {
            Some((other, position)) if other == group => {
                let replaced = std::mem::replace(&mut it.subscribers[position], subscriber);
                let replaced = replaced.memory_bytes(&group_key.zone);
                self.share.replace(replaced, bytes);
            }
            _ => {
                it.subscribers.push(subscriber);
                self.share.replace(0, bytes);
                let is_configurator = group_key.topic.projection == Projection::Config;
                self.totals.add(&group_key.topic.projection, 1);
                connections.get_mut(group_key.connection).configurators +=
                    usize::from(is_configurator);
            }
        }
        self.enqueue_first(group);
        match previous {
            None => JoinOutcome::Added,
            Some((other, position)) => {
                if other != group {
                    self.remove_subscriber(connections, other, position, actions);
                }
                JoinOutcome::Replaced
            }
        }
    }

    /// Makes a new subscriber due the renewal of its list.
    pub(in crate::session) fn await_renewal(
        &mut self,
        connections: &ConnectionTable,
        group_key: &GroupKey,
        register_id: &RegisterId,
    ) {
        if let Some((index, _)) = self.find(group_key, register_id) {
            let group = &mut self.groups[index.position()];
            // A virtual connection holds one list for a group. Its further subscribers are queries.
            let is_virtual = connections.get(group.connection).connect_id.is_virtual();
            group.awaits_renewal |= !is_virtual || group.subscribers.len() == 1;
        }
    }

    fn subscriber_bytes(&self, group: GroupIndex, position: usize) -> usize {
        let group = &self.groups[group.position()];
        group.subscribers[position].memory_bytes(&group.zone)
    }

    /// Removes a subscriber, whatever its scope and zone. Returns whether it existed.
    pub(in crate::session) fn leave(
        &mut self,
        connections: &mut ConnectionTable,
        group_key: GroupKey,
        register_id: &RegisterId,
        actions: &mut Vec<PushAction>,
    ) -> bool {
        let found = self.find(&group_key, register_id);
        if let Some((group, position)) = found {
            self.remove_subscriber(connections, group, position, actions);
        }
        found.is_some()
    }

    /// Removes a subscriber from a group, and the group with its last subscriber.
    fn remove_subscriber(
        &mut self,
        connections: &mut ConnectionTable,
        index: GroupIndex,
        position: usize,
        actions: &mut Vec<PushAction>,
    ) {
        self.share.replace(self.subscriber_bytes(index, position), 0);
        let group = &mut self.groups[index.position()];
        let (connection, topic) = (group.connection, group.topic);
        let state = connections.get_mut(connection);
        let key = &self.topics[topic.position()].key;
        let was_configurator = key.projection == Projection::Config;
        self.totals.subtract(&key.projection, 1);
        state.configurators -= usize::from(was_configurator);
        group.subscribers.remove(position);
        if !group.subscribers.is_empty() {
            return;
        }
        // Drop its pushes too: a late response must not count for a group that reuses the index.
        while let Some(request_id) = self.in_flight.first_of(&group.pushes) {
            let listed = &mut state.unacknowledged;
            self.in_flight.remove(request_id, listed, &mut group.pushes);
            self.topics[topic.position()].release_body();
        }
        let position = group.position_in_connection;
        state.groups.swap_remove(position as usize);
        if let Some(moved) = state.groups.get(position as usize) {
            self.groups[moved.position()].position_in_connection = position;
        }
        self.remove_group(index, actions);
    }

    /// The group and position of a registration, among the groups that exclude each other for its
    /// id.
    fn find(&self, group_key: &GroupKey, register_id: &RegisterId) -> Option<(GroupIndex, usize)> {
        self.groups_of(group_key.connection, &group_key.topic.data_info_id).find_map(|index| {
            let group = &self.groups[index.position()];
            let projection = &self.topics[group.topic.position()].key.projection;
            let position = group.position(register_id)?;
            (!projection.is_independent_of(&group_key.topic.projection))
                .then_some((index, position))
        })
    }

    fn is_full(&self, group_key: &GroupKey, is_new: bool) -> bool {
        let (mut groups, mut subscribers, mut exists) = (0, 0, false);
        for group in self.groups_of(group_key.connection, &group_key.topic.data_info_id) {
            let projection =
                &self.topics[self.groups[group.position()].topic.position()].key.projection;
            if projection.is_independent_of(&group_key.topic.projection) {
                continue;
            }
            groups += 1;
            subscribers += self.groups[group.position()].subscribers.len();
            exists |= self.has_key(group, group_key);
        }
        is_new && subscribers >= limits::SUBSCRIBERS_PER_SERVICE_MAX
            || !exists && groups >= limits::GROUPS_PER_SERVICE_MAX
    }

    fn has_key(&self, group: GroupIndex, group_key: &GroupKey) -> bool {
        let group = &self.groups[group.position()];
        let projection = &self.topics[group.topic.position()].key.projection;
        *projection == group_key.topic.projection
            && group.scope == group_key.scope
            && group.zone == group_key.zone
    }

    /// The groups of a connection for a service, newest first. There are few: one per scope and
    /// zone.
    fn groups_of(
        &self,
        connection: ConnectionIndex,
        data_info_id: &DataInfoId,
    ) -> impl Iterator<Item = GroupIndex> {
        let first = self.first_of(connection, data_info_id);
        let sibling = |group: &GroupIndex| self.groups[group.position()].sibling;
        std::iter::successors(first, sibling)
    }

    fn first_of(
        &self,
        connection: ConnectionIndex,
        data_info_id: &DataInfoId,
    ) -> Option<GroupIndex> {
        self.by_service.find(connection, data_info_id, |group| {
            let group = &self.groups[group.position()];
            let key = &self.topics[group.topic.position()].key;
            group.connection == connection && key.data_info_id == *data_info_id
        })
    }

    /// Finds or creates the group with this key.
    fn find_or_add_group(
        &mut self,
        connections: &mut ConnectionTable,
        group_key: &GroupKey,
        actions: &mut Vec<PushAction>,
    ) -> GroupIndex {
        let mut groups = self.groups_of(group_key.connection, &group_key.topic.data_info_id);
        let group = groups.find(|&group| self.has_key(group, group_key));
        drop(groups);
        group.unwrap_or_else(|| {
            let topic = match self.by_key.get(&group_key.topic) {
                Some(&topic) => topic,
                None => self.add_topic(group_key.topic.clone(), actions),
            };
            self.add_group(connections, group_key, topic)
        })
    }

    fn add_group(
        &mut self,
        connections: &mut ConnectionTable,
        group_key: &GroupKey,
        topic: TopicIndex,
    ) -> GroupIndex {
        let index = GroupIndex::of(self.groups.insert(SubscriberGroup::new(group_key, topic)));
        let data_info_id = &group_key.topic.data_info_id;
        let sibling = self.first_of(group_key.connection, data_info_id);
        self.by_service.replace(group_key.connection, data_info_id, sibling, Some(index));
        let listed = &mut connections.get_mut(group_key.connection).groups;
        let position = self.topics[topic.position()].add(index);
        let group = &mut self.groups[index.position()];
        group.position_in_topic = narrow(position);
        group.position_in_connection = narrow(listed.len());
        group.sibling = sibling;
        listed.push(index);
        index
    }

    /// Removes an empty group, or one of a closed connection, from all tables except the
    /// connection's list.
    pub(super) fn remove_group(&mut self, index: GroupIndex, actions: &mut Vec<PushAction>) {
        let topic = self.groups[index.position()].topic;
        self.topics[topic.position()].ready.remove(&mut self.groups, index);
        self.unlink_sibling(index);
        let group = self.groups.remove(index.position());
        let key = &self.topics[topic.position()].key;
        self.totals.subtract(&key.projection, group.subscribers.len());
        let removed = group.subscribers.iter();
        let sizes = removed.map(|it| it.memory_bytes(&group.zone));
        self.share.replace(sizes.sum(), 0);
        let it = &mut self.topics[topic.position()];
        if let Some(moved) = it.remove(group.position_in_topic as usize) {
            self.groups[moved.position()].position_in_topic = group.position_in_topic;
            // The fan-out may already have passed the moved group's new position.
            if self.topics[topic.position()].is_fanning_out() {
                self.enqueue(moved);
            }
        } else if it.groups.is_empty() {
            self.run_queue.remove(&mut self.topics, topic);
            let topic = self.topics.remove(topic.position());
            self.by_key.remove(&topic.key);
            self.share.replace(topic.key.memory_bytes(), 0);
            actions.push(PushAction::Unwatch(topic.key));
        }
    }

    /// Unlinks a group from the list of its connection and service.
    fn unlink_sibling(&mut self, index: GroupIndex) {
        let group = &self.groups[index.position()];
        let (connection, next) = (group.connection, group.sibling);
        let data_info_id = &self.topics[group.topic.position()].key.data_info_id;
        let first = self.first_of(connection, data_info_id);
        let Some(mut before) = first.filter(|first| *first != index) else {
            return self.by_service.replace(connection, data_info_id, Some(index), next);
        };
        while let Some(sibling) = self.groups[before.position()].sibling
            && sibling != index
        {
            before = sibling;
        }
        self.groups[before.position()].sibling = next;
    }
}

fn narrow(position: usize) -> u32 {
    u32::try_from(position).expect("the entry count fits in u32")
}
