//! Group membership. A registration is in one group of its connection and service, and moves when
//! it registers with another scope or zone.

use crate::limits;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, Name, RegisterId, Scope};
use crate::query::topic::{Slice, TopicKey};
use crate::session::connection_side::connections::Connections;
use crate::session::connection_side::index::{ConnectionIndex, GroupIndex, TableIndex, TopicIndex};
use crate::session::request::Declared;

use super::group::Group;
use super::subscriber::Subscriber;
use super::{Need, Pushes};

/// Identifies a subscriber group.
#[derive(Clone, Debug)]
pub(in crate::session) struct Seat {
    pub(in crate::session) connection: ConnectionIndex,
    pub(in crate::session) key: TopicKey,
    pub(in crate::session) scope: Scope,
    pub(in crate::session) zone: Name,
}

impl Seat {
    pub(in crate::session) fn new(
        connection: ConnectionIndex,
        declared: &Declared,
        slice: Slice,
        scope: Scope,
    ) -> Self {
        Self {
            connection,
            key: TopicKey {
                data_info_id: declared.data_info_id.clone(),
                slice,
            },
            scope,
            zone: Name::clone(&declared.zone),
        }
    }
}

/// The result of joining a group.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::session) enum Joined {
    /// The subscriber is new.
    First,
    /// The subscriber was already in this group or another, and is due another first push.
    Again,
    /// The connection has reached its limit of subscribers or groups for this service.
    Full,
    /// The node's memory budget is exhausted.
    NoMemory {
        /// The budget in bytes.
        limit: usize,
    },
}

impl Pushes {
    /// Whether this registration is in the group, or in one that joining would move it from.
    pub(in crate::session) fn has(&self, seat: &Seat, register_id: &RegisterId) -> bool {
        self.find(seat, register_id).is_some()
    }

    /// Adds a subscriber, or moves it from its previous group. It is due a push regardless of what
    /// it received before.
    pub(in crate::session) fn join(
        &mut self,
        connections: &mut Connections,
        seat: Seat,
        subscriber: Subscriber,
        needs: &mut Vec<Need>,
    ) -> Joined {
        let former = self.find(&seat, &subscriber.register_id);
        if self.is_full(&seat, former.is_none()) {
            return Joined::Full;
        }
        let weight = subscriber.weight(&seat.zone);
        let freed = former.map_or(0, |(group, place)| self.weight_at(group, place));
        // The empty topic is not charged, so that blocking a client cannot cost it its
        // subscription.
        let needed = if seat.key.slice == Slice::Nothing || self.has_topic(&seat.key) {
            weight
        } else {
            weight + seat.key.weight()
        };
        if needed > freed && !self.share.has_room(needed - freed) {
            let limit = self.share.limit();
            return Joined::NoMemory { limit };
        }
        let group = self.group_of(connections, &seat, needs);
        let it = &mut self.groups[group.position()];
        // A new subscriber does not wait for the backoff of the others.
        it.retry_at = Instant::default();
        match former {
            Some((other, place)) if other == group => {
                let was = std::mem::replace(&mut it.subscribers[place], subscriber);
                let was = was.weight(&seat.zone);
                self.share.replace(was, weight);
            }
            _ => {
                it.subscribers.push(subscriber);
                self.share.replace(0, weight);
                let is_configurator = seat.key.slice == Slice::Config;
                self.census.add(&seat.key.slice, 1);
                connections.at(seat.connection).configurators += usize::from(is_configurator);
            }
        }
        self.enqueue_first(group);
        match former {
            None => Joined::First,
            Some((other, place)) => {
                if other != group {
                    self.vacate(connections, other, place, needs);
                }
                Joined::Again
            }
        }
    }

    fn weight_at(&self, group: GroupIndex, place: usize) -> usize {
        let group = &self.groups[group.position()];
        group.subscribers[place].weight(&group.zone)
    }

    /// Removes a subscriber, whatever its scope and zone. Returns whether it existed.
    pub(in crate::session) fn leave(
        &mut self,
        connections: &mut Connections,
        seat: Seat,
        register_id: &RegisterId,
        needs: &mut Vec<Need>,
    ) -> bool {
        let found = self.find(&seat, register_id);
        if let Some((group, place)) = found {
            self.vacate(connections, group, place, needs);
        }
        found.is_some()
    }

    /// Removes a subscriber from a group, and the group with its last subscriber.
    fn vacate(
        &mut self,
        connections: &mut Connections,
        index: GroupIndex,
        place: usize,
        needs: &mut Vec<Need>,
    ) {
        self.share.replace(self.weight_at(index, place), 0);
        let group = &mut self.groups[index.position()];
        let (connection, topic) = (group.connection, group.topic);
        let at = connections.at(connection);
        let key = &self.topics[topic.position()].key;
        let was_configurator = key.slice == Slice::Config;
        self.census.take(&key.slice, 1);
        at.configurators -= usize::from(was_configurator);
        group.subscribers.remove(place);
        if !group.subscribers.is_empty() {
            return;
        }
        // Drop its pushes too: a late response must not count for a group that reuses the index.
        while let Some(request_id) = self.in_flight.first_of(&group.pushes) {
            let listed = &mut at.unacknowledged;
            self.in_flight.remove(request_id, listed, &mut group.pushes);
            self.topics[topic.position()].release_body();
        }
        let place = group.place_in_connection;
        at.groups.swap_remove(place as usize);
        if let Some(moved) = at.groups.get(place as usize) {
            self.groups[moved.position()].place_in_connection = place;
        }
        self.remove_group(index, needs);
    }

    /// The group and position of a registration, among the groups that exclude each other for its
    /// id.
    fn find(&self, seat: &Seat, register_id: &RegisterId) -> Option<(GroupIndex, usize)> {
        self.groups_of(seat.connection, &seat.key.data_info_id)
            .find_map(|index| {
                let group = &self.groups[index.position()];
                let slice = &self.topics[group.topic.position()].key.slice;
                let place = group.position(register_id)?;
                (!slice.is_apart_from(&seat.key.slice)).then_some((index, place))
            })
    }

    fn is_full(&self, seat: &Seat, is_new: bool) -> bool {
        let (mut groups, mut subscribers, mut is_there) = (0, 0, false);
        for group in self.groups_of(seat.connection, &seat.key.data_info_id) {
            let slice = &self.topics[self.groups[group.position()].topic.position()]
                .key
                .slice;
            if slice.is_apart_from(&seat.key.slice) {
                continue;
            }
            groups += 1;
            subscribers += self.groups[group.position()].subscribers.len();
            is_there |= self.is_at(group, seat);
        }
        is_new && subscribers >= limits::SUBSCRIBERS_PER_SERVICE_MAX
            || !is_there && groups >= limits::GROUPS_PER_SERVICE_MAX
    }

    fn is_at(&self, group: GroupIndex, seat: &Seat) -> bool {
        let group = &self.groups[group.position()];
        let slice = &self.topics[group.topic.position()].key.slice;
        *slice == seat.key.slice && group.scope == seat.scope && group.zone == seat.zone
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
    fn group_of(
        &mut self,
        connections: &mut Connections,
        seat: &Seat,
        needs: &mut Vec<Need>,
    ) -> GroupIndex {
        let mut groups = self.groups_of(seat.connection, &seat.key.data_info_id);
        let group = groups.find(|&group| self.is_at(group, seat));
        drop(groups);
        group.unwrap_or_else(|| {
            let topic = match self.by_key.get(&seat.key) {
                Some(&topic) => topic,
                None => self.add_topic(seat.key.clone(), needs),
            };
            self.add_group(connections, seat, topic)
        })
    }

    fn add_group(
        &mut self,
        connections: &mut Connections,
        seat: &Seat,
        topic: TopicIndex,
    ) -> GroupIndex {
        let index = GroupIndex::of(self.groups.insert(Group::new(seat, topic)));
        let data_info_id = &seat.key.data_info_id;
        let sibling = self.first_of(seat.connection, data_info_id);
        self.by_service
            .replace(seat.connection, data_info_id, sibling, Some(index));
        let listed = &mut connections.at(seat.connection).groups;
        let place = self.topics[topic.position()].add(index);
        let group = &mut self.groups[index.position()];
        group.place = narrow(place);
        group.place_in_connection = narrow(listed.len());
        group.sibling = sibling;
        listed.push(index);
        index
    }

    /// Removes an empty group, or one of a closed connection, from all tables except the
    /// connection's list.
    pub(super) fn remove_group(&mut self, index: GroupIndex, needs: &mut Vec<Need>) {
        let topic = self.groups[index.position()].topic;
        self.topics[topic.position()]
            .ready
            .remove(&mut self.groups, index);
        self.forget_sibling(index);
        let group = self.groups.remove(index.position());
        let key = &self.topics[topic.position()].key;
        self.census.take(&key.slice, group.subscribers.len());
        let gone = group.subscribers.iter();
        let weights = gone.map(|it| it.weight(&group.zone));
        self.share.replace(weights.sum(), 0);
        let it = &mut self.topics[topic.position()];
        if let Some(moved) = it.remove(group.place as usize) {
            self.groups[moved.position()].place = group.place;
            // The fan-out may already have passed the moved group's new position.
            if self.topics[topic.position()].is_fanning_out() {
                self.enqueue(moved);
            }
        } else if it.groups.is_empty() {
            self.agenda.remove(&mut self.topics, topic);
            let topic = self.topics.remove(topic.position());
            self.by_key.remove(&topic.key);
            self.share.replace(topic.key.weight(), 0);
            needs.push(Need::Unwatch(topic.key));
        }
    }

    /// Unlinks a group from the list of its connection and service.
    fn forget_sibling(&mut self, index: GroupIndex) {
        let group = &self.groups[index.position()];
        let (connection, next) = (group.connection, group.sibling);
        let data_info_id = &self.topics[group.topic.position()].key.data_info_id;
        let first = self.first_of(connection, data_info_id);
        let Some(mut before) = first.filter(|first| *first != index) else {
            return self
                .by_service
                .replace(connection, data_info_id, Some(index), next);
        };
        while let Some(sibling) = self.groups[before.position()].sibling
            && sibling != index
        {
            before = sibling;
        }
        self.groups[before.position()].sibling = next;
    }
}

fn narrow(place: usize) -> u32 {
    u32::try_from(place).expect("memory ends before this many entries")
}
