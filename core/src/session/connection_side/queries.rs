//! Answers admin queries about the connections and subscribers of this core, one page at a time.

use std::net::SocketAddr;

use rollcall_protocol::bolt::Protocol;
use rollcall_protocol::model::names::{ConnectId, Name, Scope};
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::model::version::DatumVersion;

use super::connections::{ClientConnection, ConnectionTable};
use super::pushes::{PushScheduler, SubscriberGroup, SubscriberState};
use crate::access;
use crate::query::topic::{self, TopicKey};
use crate::query::{
    Acknowledgement, ClientInfo, ConfiguratorRow, ConnectionRow, CoreCounts, PageBuilder,
    PageCursor, Query, QueryResult, RegistrationRow, ResultPage, RowSize, Selection, SubscribedRow,
    SubscriberRow,
};

/// What only the transport knows about a connection.
#[derive(Clone, Debug, Default)]
pub struct TransportInfo {
    /// The protocol of a virtual connection.
    pub protocol: Option<access::Protocol>,
    /// The bytes in both directions.
    pub traffic: ClientTraffic,
    /// When data was last received, in Unix milliseconds, if the transport records that.
    pub last_received_ms: Option<u64>,
    /// What the client reported about itself when it connected.
    pub client_info: ClientInfo,
}

/// A read-only view of the connection side.
pub(in crate::session) struct ConnectionQueries<'a> {
    pub(super) connections: &'a ConnectionTable,
    pub(super) pushes: &'a PushScheduler,
}

impl ConnectionQueries<'_> {
    /// Returns `None` if the query is not for this side.
    pub(in crate::session) fn answer(
        &self,
        query: &Query,
        transport_info: impl Fn(ConnectId) -> TransportInfo,
    ) -> Option<QueryResult> {
        Some(match query {
            Query::Subscribers { selection, after } => {
                let row = |registration, scope, acknowledged| SubscriberRow {
                    registration,
                    scope,
                    acknowledged,
                };
                QueryResult::Subscribers(self.subscriptions(selection, after, false, row))
            }
            Query::Subscribed { after } => {
                QueryResult::Subscribed(self.subscribed(after, transport_info))
            }
            Query::Configurators { selection, after } => {
                let row = |registration, _, _| ConfiguratorRow { registration };
                QueryResult::Configurators(self.subscriptions(selection, after, true, row))
            }
            Query::Connections { address, after } => {
                QueryResult::Connections(self.connection_rows(*address, after, transport_info))
            }
            Query::SubscribedTo { topics } => {
                QueryResult::Subscribed(ResultPage::last(self.subscribed_to(topics)))
            }
            _ => return None,
        })
    }

    /// The highest version received for any local service.
    pub(in crate::session) fn highest_version(&self) -> DatumVersion {
        self.pushes.highest_version()
    }

    /// The topics of blocked subscribers.
    pub(in crate::session) fn empty_topics(&self) -> Vec<TopicKey> {
        self.pushes.empty_topics()
    }

    pub(in crate::session) fn counts(&self) -> CoreCounts {
        let census = self.pushes.totals();
        CoreCounts {
            connections: self.connections.len() as u64,
            subscribers: census.subscribers as u64,
            configurators: census.configurators as u64,
            ..CoreCounts::default()
        }
    }

    /// Counts subscribers and configurators by scanning all groups, so that tests can check the
    /// running totals.
    #[cfg(test)]
    pub(in crate::session) fn recount(&self) -> [u64; 2] {
        let mut found = [0; 2];
        for (key, group) in self.pushes.groups_from(0).filter_map(|(_, entry)| entry) {
            let kind = usize::from(key.projection == topic::Projection::Config);
            let is_counted = key.projection.center().is_none();
            found[kind] += if is_counted { group.subscribers.len() as u64 } else { 0 };
        }
        found
    }

    /// One page of subscribers, or of configurators.
    fn subscriptions<T: RowSize>(
        &self,
        selection: &Selection,
        after: &PageCursor,
        configurators: bool,
        row: impl Fn(RegistrationRow, Scope, Option<Acknowledgement>) -> T,
    ) -> ResultPage<T> {
        let (start, skipped) = after.position();
        let mut page = PageBuilder::default();
        for (position, entry) in self.pushes.groups_from(start) {
            if page.is_full() {
                return page.finish(Some(PageCursor::at(position)));
            }
            page.count_scanned();
            let selected = entry.filter(|(key, _)| {
                let is_of_kind = (key.projection == topic::Projection::Config) == configurators;
                // A global subscriber also has one subscription per other data center.
                is_of_kind && key.projection.center().is_none() && includes_service(selection, key)
            });
            let Some((key, group)) = selected else {
                continue;
            };
            let peer = self.connections.get(group.connection).peer;
            if !selection.includes_peer(peer) {
                continue;
            }
            let skipped = if position == start { skipped as usize } else { 0 };
            for (offset, subscriber) in group.subscribers.iter().enumerate().skip(skipped) {
                if page.is_full() {
                    let offset = offset as u64;
                    return page.finish(Some(PageCursor::Position { position, offset }));
                }
                page.count_scanned();
                page.add(row(
                    subscriber_row(key, group, subscriber, peer),
                    group.scope,
                    self.pushes.acknowledgement(group, subscriber),
                ));
            }
        }
        page.finish(None)
    }

    fn subscribed_to(&self, topics: &[TopicKey]) -> Vec<SubscribedRow> {
        let rows = topics.iter().map(|key| SubscribedRow {
            data_info_id: key.data_info_id.clone(),
            clients: self.pushes.clients_of(key) as u64,
            is_lookup: false,
        });
        rows.filter(|row| row.clients > 0).collect()
    }

    fn subscribed(
        &self,
        after: &PageCursor,
        transport_info: impl Fn(ConnectId) -> TransportInfo,
    ) -> ResultPage<SubscribedRow> {
        let is_dns = |connection| {
            let id = self.connections.get(connection).connect_id;
            transport_info(id).protocol == Some(access::Protocol::Dns)
        };
        let (start, _) = after.position();
        let mut page = PageBuilder::default();
        for (position, topic) in self.pushes.topics_from(start) {
            if page.is_full() {
                return page.finish(Some(PageCursor::at(position)));
            }
            page.count_scanned();
            if let Some((key, clients)) = topic.filter(|(key, _)| key.counts_subscribers()) {
                page.add(SubscribedRow {
                    data_info_id: key.data_info_id.clone(),
                    clients: clients as u64,
                    is_lookup: key.projection == topic::Projection::Json
                        && self.pushes.only_client_of(key).is_some_and(is_dns),
                });
            }
        }
        page.finish(None)
    }

    fn connection_rows(
        &self,
        address: Option<SocketAddr>,
        after: &PageCursor,
        transport_info: impl Fn(ConnectId) -> TransportInfo,
    ) -> ResultPage<ConnectionRow> {
        let (start, _) = after.position();
        let mut page = PageBuilder::default();
        for (position, connection) in self.connections.scan_from(start) {
            if page.is_full() {
                return page.finish(Some(PageCursor::at(position)));
            }
            page.count_scanned();
            let is_selected =
                |it: &&ClientConnection| address.is_none_or(|address| it.peer == address);
            if let Some(connection) = connection.filter(is_selected) {
                page.add(self.connection_row(connection, &transport_info));
            }
        }
        page.finish(None)
    }

    fn connection_row(
        &self,
        connection: &ClientConnection,
        transport_info: &impl Fn(ConnectId) -> TransportInfo,
    ) -> ConnectionRow {
        let TransportInfo { protocol, traffic, last_received_ms, client_info } =
            transport_info(connection.connect_id);
        let protocol = match (protocol, connection.framing.map(|it| it.protocol)) {
            (Some(it @ (access::Protocol::V1 | access::Protocol::Dns)), _) => it.as_str(),
            _ if connection.connect_id.is_virtual() => "nacos",
            (_, None) => "unknown",
            (_, Some(Protocol::V1)) => "bolt1",
            (_, Some(Protocol::V2Plain | Protocol::V2 { .. })) => "bolt2",
        };
        ConnectionRow {
            id: Some(connection.connect_id),
            // Only the front ends know them.
            keys: Vec::new(),
            address: connection.peer,
            protocol: Name::from(protocol),
            client_info,
            app: connection.app().cloned().filter(|app| !app.is_empty()),
            zone: connection.zone.clone(),
            core: connection.connect_id.core,
            received_bytes: traffic.received_bytes,
            sent_bytes: traffic.sent_bytes,
            opened_ms: connection.opened_ms,
            last_received_ms,
            publishers: connection.publishers as u64,
            subscribers: (connection.subscriptions - connection.configurators) as u64,
            configurators: connection.configurators as u64,
        }
    }
}

fn includes_service(selection: &Selection, key: &TopicKey) -> bool {
    match selection {
        Selection::DataInfoId(wanted) => key.data_info_id == *wanted,
        Selection::All | Selection::Connections(_) | Selection::Address(_) => true,
    }
}

fn subscriber_row(
    key: &TopicKey,
    group: &SubscriberGroup,
    subscriber: &SubscriberState,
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
