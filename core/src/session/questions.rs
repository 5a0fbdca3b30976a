//! What a session core tells about itself, in slices: registrations whose home it is, and the connections whose sockets it has.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::limits;
use crate::model::memory;
use crate::model::names::{ConnectId, CoreId, DataInfoId, Name, Scope};
use crate::protocol::bolt::Protocol;
use crate::query::{
    Answer, ConfiguratorRow, ConnectionRow, Counts, Cursor, DataInfoIdRow, Gathered, HeldPublisher,
    Introduction, Query, RegistrationRow, Selection, Slice, SubscribedRow, SubscriberRow, Weigh,
};

use super::Session;
use super::connections::Connection;
use super::lane;
use super::pushes::{Group, Subscriber, TopicKey};
use super::roster::merged;

/// What only the owner of the sockets knows of a connection.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Bytes received on it.
    pub received_bytes: u64,
    /// Bytes sent on it.
    pub sent_bytes: u64,
    /// When it was heard last, in milliseconds since 1970, where that is noted.
    pub heard_ms: Option<u64>,
    /// What the client told of itself when it connected.
    pub told: Introduction,
}

impl Session {
    /// The answer to a question about sessions; `None` if it is one for the data role.
    pub fn answer(&self, query: &Query, facts: impl Fn(ConnectId) -> Facts) -> Option<Answer> {
        Some(match query {
            Query::Counts => Answer::Counts(self.counts()),
            Query::Publishers { of, after } => Answer::Publishers(self.publishers(of, after)),
            Query::Subscribers { of, after } => {
                let row = |registration, scope| SubscriberRow {
                    registration,
                    scope,
                };
                Answer::Subscribers(self.subscriptions(of, after, false, row))
            }
            Query::Subscribed { after } => Answer::Subscribed(self.subscribed(after)),
            Query::Configurators { of, after } => {
                let row = |registration, _| ConfiguratorRow { registration };
                Answer::Configurators(self.subscriptions(of, after, true, row))
            }
            Query::DataInfoIds { after } => Answer::DataInfoIds(self.data_info_ids(after)),
            Query::Connections { address, after } => {
                Answer::Connections(self.connection_rows(*address, after, facts))
            }
            Query::Parts { of } => Answer::Parts(self.parts(of)),
            Query::SubscribedTo { parts } => {
                Answer::Subscribed(Slice::last(self.subscribed_to(parts)))
            }
            Query::Stats
            | Query::Busiest { .. }
            | Query::Datum { .. }
            | Query::Datums { .. }
            | Query::StoredPublishers { .. } => return None,
        })
    }

    /// The counters, with the gauges as they are.
    pub fn gauge(&mut self) -> &crate::stats::Stats {
        let counts = self.counts();
        self.stats.connections = counts.connections;
        self.stats.connections_nacos = self.connections.foreign() as u64;
        self.stats.connections_bolt = counts.connections - self.stats.connections_nacos;
        self.stats.publishers = counts.publishers;
        self.stats.subscribers = counts.subscribers;
        self.stats.configurators = counts.configurators;
        self.stats.pushes_in_flight = self.pushes.unacknowledged() as u64;
        self.stats.bodies_bytes = (self.interests.held_bytes() + self.centers.held_bytes()) as u64;
        self.stats.published_bytes = (self.registrations.bytes() + self.pushes.bytes()) as u64;
        if self.place.me.core == CoreId(0) {
            // The cores of a node have one bound.
            self.stats.published_bytes_max = self.rules.memory.limit() as u64;
        }
        self.stats.publishers_in_grace = self.registrations.in_grace() as u64;
        self.stats.queue_parked_requests =
            self.parked.iter().map(|parked| parked.len() as u64).sum();
        self.stats.queue_behind = self.pushes.behind() as u64;
        if let Some(cluster) = &self.cluster {
            self.stats.removals_forgotten_early =
                cluster.removed.forgotten_early() + cluster.departed.forgotten_early();
        }
        self.gauge_memory();
        &self.stats
    }

    /// Records of services that this node owns are shared with its shard, which counts them.
    fn gauge_memory(&mut self) {
        let of_others = self.place.part_of_others();
        let unshared = |bytes: usize| (bytes as f64 * of_others) as u64;
        let (watched, viewed) = self.interests.stock();
        let declared = self.registrations.count() * memory::DECLARED_BYTES;
        let topics = self.pushes.topic_count() * memory::TOPIC_BYTES;
        let stats = &mut self.stats;
        stats.memory_publishers = declared as u64 + unshared(self.registrations.bytes() - declared);
        let cluster = self.cluster.as_ref();
        stats.memory_removals =
            cluster.map_or(0, |it| it.removed.bytes() + it.departed.bytes()) as u64;
        stats.memory_subscribers =
            (stats.subscribers + stats.configurators) * memory::SUBSCRIBER_BYTES as u64;
        stats.memory_services = (topics + watched * memory::WATCHED_BYTES) as u64;
        stats.memory_lists =
            stats.bodies_bytes + viewed.listed_bytes() as u64 + unshared(viewed.record_bytes());
        stats.memory_connections = stats.connections * size_of::<Connection>() as u64;
    }

    fn counts(&self) -> Counts {
        let census = self.pushes.census();
        Counts {
            connections: self.connections.len() as u64,
            publishers: self.registrations.count() as u64,
            subscribers: census.subscribers as u64,
            configurators: census.configurators as u64,
            ..Counts::default()
        }
    }

    /// Subscribers and configurators as they are found in all groups, for tests of the numbers that are kept.
    #[cfg(test)]
    pub(super) fn recount(&self) -> [u64; 2] {
        let mut found = [0; 2];
        for (key, group) in self.pushes.places_from(0).filter_map(|(_, held)| held) {
            let kind = usize::from(key.slice == lane::Slice::Config);
            let is_counted = key.slice.center().is_none();
            found[kind] += if is_counted {
                group.subscribers.len() as u64
            } else {
                0
            };
        }
        found
    }

    fn publishers(&self, of: &Selection, after: &Cursor) -> Slice<HeldPublisher> {
        let (first, within) = service_of(after);
        let mut gathered = Gathered::default();
        if let Selection::DataInfoId(wanted) = of {
            let next = self.gather_publishers(of, wanted, within, &mut gathered);
            return gathered.until(next);
        }
        for id in self.registrations.services_from(first) {
            // Only the service at which the last slice ended is begun in the middle.
            let within = if first == Some(id) { within } else { 0 };
            if let Some(next) = self.gather_publishers(of, id, within, &mut gathered) {
                return gathered.until(Some(next));
            }
        }
        gathered.until(None)
    }

    /// Gathers the publishers of one service from this place on; says where the next slice goes on if this one is full.
    fn gather_publishers(
        &self,
        of: &Selection,
        id: &DataInfoId,
        within: u64,
        gathered: &mut Gathered<HeldPublisher>,
    ) -> Option<Cursor> {
        for (place, publisher) in self.registrations.of_service_from(id, within) {
            if gathered.is_full() {
                return Some(Cursor::Service {
                    data_info_id: id.clone(),
                    within: place,
                });
            }
            gathered.look();
            if let Some(publisher) = publisher.filter(|it| of.means_peer(it.address.into())) {
                gathered.add(HeldPublisher {
                    data_info_id: id.clone(),
                    publisher: Arc::clone(publisher),
                });
            }
        }
        None
    }

    fn data_info_ids(&self, after: &Cursor) -> Slice<DataInfoIdRow> {
        let (first, _) = service_of(after);
        let mut gathered = Gathered::default();
        let published = self.registrations.services_from(first);
        for id in merged(published, self.interests.services_from(first)) {
            if gathered.is_full() {
                return gathered.until(Some(Cursor::Service {
                    data_info_id: id.clone(),
                    within: 0,
                }));
            }
            gathered.look();
            gathered.add(DataInfoIdRow {
                data_info_id: id.clone(),
                publishers: self.registrations.count_of(id) as u64,
            });
        }
        gathered.until(None)
    }

    /// The subscribers, or the configurators.
    fn subscriptions<T: Weigh>(
        &self,
        of: &Selection,
        after: &Cursor,
        configurators: bool,
        row: impl Fn(RegistrationRow, Scope) -> T,
    ) -> Slice<T> {
        let (start, told) = after.place();
        let mut gathered = Gathered::default();
        for (place, held) in self.pushes.places_from(start) {
            if gathered.is_full() {
                return gathered.until(Some(Cursor::at(place)));
            }
            gathered.look();
            let meant = held.filter(|(key, _)| {
                let is_of_kind = (key.slice == lane::Slice::Config) == configurators;
                // Who sees other data centers sits for each.
                is_of_kind && key.slice.center().is_none() && means_service(of, key)
            });
            let Some((key, group)) = meant else {
                continue;
            };
            let peer = self.connections.peek(group.connection).peer;
            if !of.means_peer(peer) {
                continue;
            }
            let told = if place == start { told as usize } else { 0 };
            for (within, subscriber) in group.subscribers.iter().enumerate().skip(told) {
                if gathered.is_full() {
                    let within = within as u64;
                    return gathered.until(Some(Cursor::Place { place, within }));
                }
                gathered.look();
                gathered.add(row(
                    subscriber_row(key, group, subscriber, peer),
                    group.scope,
                ));
            }
        }
        gathered.until(None)
    }

    fn parts(&self, of: &[DataInfoId]) -> Vec<TopicKey> {
        let parts = of.iter().flat_map(|id| {
            let slices = self.interests.parts_of(id);
            slices.map(|slice| TopicKey {
                data_info_id: id.clone(),
                slice: slice.clone(),
            })
        });
        let parts = parts.filter(is_of_subscribers);
        parts.take(limits::QUERY_LOOKS_MAX).collect()
    }

    fn subscribed_to(&self, parts: &[TopicKey]) -> Vec<SubscribedRow> {
        let rows = parts.iter().map(|key| SubscribedRow {
            data_info_id: key.data_info_id.clone(),
            clients: self.pushes.clients_of(key) as u64,
        });
        rows.filter(|row| row.clients > 0).collect()
    }

    fn subscribed(&self, after: &Cursor) -> Slice<SubscribedRow> {
        let (start, _) = after.place();
        let mut gathered = Gathered::default();
        for (place, topic) in self.pushes.topics_from(start) {
            if gathered.is_full() {
                return gathered.until(Some(Cursor::at(place)));
            }
            gathered.look();
            if let Some((key, clients)) = topic.filter(|(key, _)| is_of_subscribers(key)) {
                gathered.add(SubscribedRow {
                    data_info_id: key.data_info_id.clone(),
                    clients: clients as u64,
                });
            }
        }
        gathered.until(None)
    }

    fn connection_rows(
        &self,
        address: Option<SocketAddr>,
        after: &Cursor,
        facts: impl Fn(ConnectId) -> Facts,
    ) -> Slice<ConnectionRow> {
        let (start, _) = after.place();
        let mut gathered = Gathered::default();
        for (place, connection) in self.connections.places_from(start) {
            if gathered.is_full() {
                return gathered.until(Some(Cursor::at(place)));
            }
            gathered.look();
            let is_meant = |it: &&Connection| address.is_none_or(|address| it.peer == address);
            if let Some(connection) = connection.filter(is_meant) {
                gathered.add(self.connection_row(connection, &facts));
            }
        }
        gathered.until(None)
    }

    fn connection_row(
        &self,
        connection: &Connection,
        facts: &impl Fn(ConnectId) -> Facts,
    ) -> ConnectionRow {
        let protocol = match connection.speaks.map(|speaks| speaks.protocol) {
            None => "unknown",
            Some(_) if connection.connect_id.is_foreign() => "nacos",
            Some(Protocol::V1) => "bolt1",
            Some(Protocol::V2Plain | Protocol::V2 { .. }) => "bolt2",
        };
        let Facts {
            received_bytes,
            sent_bytes,
            heard_ms,
            told,
        } = facts(connection.connect_id);
        ConnectionRow {
            address: connection.peer,
            protocol: Name::from(protocol),
            told,
            app: connection.app().cloned().filter(|app| !app.is_empty()),
            zone: connection.zone.clone(),
            core: connection.connect_id.core,
            received_bytes,
            sent_bytes,
            opened_ms: connection.opened_ms,
            heard_ms,
            publishers: connection.publishers as u64,
            subscribers: (connection.subscriptions - connection.configurators) as u64,
            configurators: connection.configurators as u64,
        }
    }
}

/// Where a walk over services goes on: from which, and from which place within it.
fn service_of(after: &Cursor) -> (Option<&DataInfoId>, u64) {
    match after {
        Cursor::Service {
            data_info_id,
            within,
        } => (Some(data_info_id), *within),
        _ => (None, 0),
    }
}

/// Whether each subscriber sits in one such part: who sees other data centers sits for each of them, too.
fn is_of_subscribers(key: &TopicKey) -> bool {
    key.slice != lane::Slice::Config && key.slice.center().is_none()
}

fn means_service(of: &Selection, key: &TopicKey) -> bool {
    match of {
        Selection::DataInfoId(wanted) => key.data_info_id == *wanted,
        Selection::All | Selection::Connections(_) => true,
    }
}

fn subscriber_row(
    key: &TopicKey,
    group: &Group,
    subscriber: &Subscriber,
    peer: SocketAddr,
) -> RegistrationRow {
    RegistrationRow {
        data_info_id: key.data_info_id.clone(),
        regist_id: subscriber.register_id.clone(),
        zone: Some(Name::clone(&group.zone)),
        app: Some(Name::clone(&subscriber.app)).filter(|app| !app.is_empty()),
        process_id: None,
        address: peer,
        version: subscriber.version,
        client_ms: subscriber.timestamp,
        registered_ms: i64::try_from(subscriber.registered_ms).unwrap_or(i64::MAX),
    }
}
