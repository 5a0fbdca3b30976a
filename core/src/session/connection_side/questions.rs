//! Answers admin queries about the connections and subscribers of this core, one page at a time.

use std::net::SocketAddr;

use crate::model::names::{ConnectId, Name, Scope};
use crate::model::version::DatumVersion;
use crate::protocol::bolt::Protocol;
use crate::query::topic::{self, TopicKey};
use crate::query::{
    Answer, ConfiguratorRow, ConnectionRow, Counts, Cursor, Gathered, Introduction, Query,
    RegistrationRow, Selection, Slice, SubscribedRow, SubscriberRow, Weigh,
};

use super::connections::{Connection, Connections};
use super::pushes::{Group, Pushes, Subscriber};

/// What only the transport knows about a connection.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Bytes received.
    pub received_bytes: u64,
    /// Bytes sent.
    pub sent_bytes: u64,
    /// When data was last received, in Unix milliseconds, if the transport records that.
    pub heard_ms: Option<u64>,
    /// What the client reported about itself when it connected.
    pub told: Introduction,
}

/// A read-only view of the connection side.
pub(in crate::session) struct ConnectionQueries<'a> {
    pub(super) connections: &'a Connections,
    pub(super) pushes: &'a Pushes,
}

impl ConnectionQueries<'_> {
    /// Returns `None` if the query is not for this side.
    pub(in crate::session) fn answer(
        &self,
        query: &Query,
        facts: impl Fn(ConnectId) -> Facts,
    ) -> Option<Answer> {
        Some(match query {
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
            Query::Connections { address, after } => {
                Answer::Connections(self.connection_rows(*address, after, facts))
            }
            Query::SubscribedTo { parts } => {
                Answer::Subscribed(Slice::last(self.subscribed_to(parts)))
            }
            _ => return None,
        })
    }

    /// The latest version received for a topic.
    pub(in crate::session) fn version(&self, key: &TopicKey) -> Option<DatumVersion> {
        self.pushes.version(key)
    }

    /// The highest version received for any local service.
    pub(in crate::session) fn highest_version(&self) -> DatumVersion {
        self.pushes.highest()
    }

    /// The topics of blocked subscribers.
    pub(in crate::session) fn empty_topics(&self) -> Vec<TopicKey> {
        self.pushes.hidden_topics()
    }

    pub(in crate::session) fn counts(&self) -> Counts {
        let census = self.pushes.census();
        Counts {
            connections: self.connections.len() as u64,
            subscribers: census.subscribers as u64,
            configurators: census.configurators as u64,
            ..Counts::default()
        }
    }

    /// Counts subscribers and configurators by scanning all groups, so that tests can check the
    /// running totals.
    #[cfg(test)]
    pub(in crate::session) fn recount(&self) -> [u64; 2] {
        let mut found = [0; 2];
        for (key, group) in self.pushes.places_from(0).filter_map(|(_, held)| held) {
            let kind = usize::from(key.slice == topic::Slice::Config);
            let is_counted = key.slice.center().is_none();
            found[kind] += if is_counted {
                group.subscribers.len() as u64
            } else {
                0
            };
        }
        found
    }

    /// One page of subscribers, or of configurators.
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
                let is_of_kind = (key.slice == topic::Slice::Config) == configurators;
                // A global subscriber also has one subscription per other data center.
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
            if let Some((key, clients)) = topic.filter(|(key, _)| key.counts_subscribers()) {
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
