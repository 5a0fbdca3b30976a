//! The services, registrations and connections of this node that match an operator's search.

use std::sync::Arc;

use rollcall_base::admin_api::services::{Registration, RegistrationKind};
use rollcall_cluster::slots::SlotTable;
use rollcall_core::limits;
use rollcall_core::query::address::AddressSearch;
use rollcall_core::query::{
    ConnectionRow, DatumRow, PageCursor, Query, QueryResult, RegistrationRow, ResultPage,
    Selection, SharedPublisher, SubscribedRow, contains_ignoring_case,
};
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::publisher::Holder;
use serde::{Deserialize, Serialize};

use super::page::{self, Page, Table, convert};
use super::registration::{from_publisher, from_row, owner_name, text_bytes};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{ScanRequest, ScanTable};

/// A row of any table.
#[derive(Serialize, Deserialize)]
pub enum ScanRow {
    Datum(DatumRow),
    Subscribed(SubscribedRow),
    /// A registration, with an alias of its id.
    Registration(String, Box<Registration>),
    Connection(Box<ConnectionRow>),
}

impl ScanRow {
    /// About the size of its texts.
    fn bytes(&self) -> usize {
        match self {
            Self::Datum(DatumRow { data_info_id, .. })
            | Self::Subscribed(SubscribedRow { data_info_id, .. }) => id_bytes(data_info_id),
            Self::Registration(_, registration) => text_bytes(registration),
            Self::Connection(row) => {
                let labels =
                    row.client_info.labels.iter().map(|(name, value)| name.len() + value.len());
                labels.sum::<usize>() + row.app.as_deref().map_or(0, str::len)
            }
        }
    }
}

fn id_bytes(id: &DataInfoId) -> usize {
    id.data_id().len() + id.instance_id().len() + id.group().len()
}

/// Reads one page, for this node or for another.
pub async fn read(
    node: &dyn AdminNode,
    request: &ScanRequest,
) -> Result<Page<ScanRow>, QueryError> {
    page::fill(node, RowSelector::new(node, request), request.from.clone()).await
}

struct RowSelector<'a> {
    node: &'a dyn AdminNode,
    table: ScanTable,
    named: &'a str,
    address: Option<Arc<AddressSearch>>,
    /// This node's id and its slot table, if the rows are stored data. A node may still have old
    /// data of a slot that it no longer holds.
    holder: Option<(NodeId, SlotTable)>,
}

impl<'a> RowSelector<'a> {
    fn new(node: &'a dyn AdminNode, request: &'a ScanRequest) -> Self {
        let address = Some(&*request.filter.address).filter(|it| !it.is_empty());
        let is_stored = matches!(request.table, ScanTable::Datums | ScanTable::Listed);
        let table = node.slot_table().filter(|_| is_stored);
        Self {
            node,
            table: request.table,
            named: &request.filter.named,
            address: address.map(|it| Arc::new(AddressSearch::new(it))),
            holder: table.and_then(|table| Some((node.cluster()?.node, table))),
        }
    }

    fn has_service(&self, id: &DataInfoId) -> bool {
        contains_ignoring_case(id.data_id(), self.named)
            && self.holder.as_ref().is_none_or(|(me, table)| {
                let mut holders = table.row(table.slot_of(id)).holders();
                holders.any(|holder| holder == *me)
            })
    }

    fn publisher(&self, row: SharedPublisher) -> Option<ScanRow> {
        if !self.has_service(&row.data_info_id) {
            return None;
        }
        let alias = row.publisher.register_id.alias().to_string();
        let is_lease = row.publisher.holder == Holder::LEASE;
        let node = is_lease.then(|| owner_name(self.node, &row.data_info_id)).flatten();
        let registration = Registration { node, ..from_publisher(&self.node.meta(), row) };
        Some(ScanRow::Registration(alias, Box::new(registration)))
    }

    fn consumer(
        &self,
        kind: RegistrationKind,
        row: &RegistrationRow,
        scope: Option<&str>,
    ) -> Option<ScanRow> {
        if !self.has_service(&row.data_info_id) {
            return None;
        }
        let registration = Registration { scope: scope.map(str::to_owned), ..from_row(kind, row) };
        let alias = row.regist_id.alias().to_string();
        Some(ScanRow::Registration(alias, Box::new(registration)))
    }
}

impl Table for RowSelector<'_> {
    type Row = ScanRow;

    fn query(&self, after: PageCursor) -> Query {
        let selection = self.address.clone().map_or(Selection::All, Selection::Address);
        match self.table {
            ScanTable::Datums => Query::Datums { after },
            ScanTable::Subscribed => Query::Subscribed { after },
            ScanTable::Listed => Query::StoredPublishers { selection, after },
            ScanTable::Publishers => Query::Publishers { selection, after },
            ScanTable::Subscribers => Query::Subscribers { selection, after },
            ScanTable::Watchers => Query::Configurators { selection, after },
            ScanTable::Connections => Query::Connections { address: None, after },
        }
    }

    fn select(&self, answer: QueryResult) -> Result<ResultPage<ScanRow>, Box<QueryResult>> {
        Ok(match answer {
            QueryResult::Datums(slice) => convert(slice, |row| {
                let is_match = self.has_service(&row.data_info_id);
                is_match.then_some(ScanRow::Datum(row))
            }),
            QueryResult::Subscribed(slice) => convert(slice, |row| {
                let is_match = self.has_service(&row.data_info_id);
                is_match.then_some(ScanRow::Subscribed(row))
            }),
            QueryResult::Publishers(slice) => convert(slice, |row| self.publisher(row)),
            QueryResult::Subscribers(slice) => convert(slice, |row| {
                let scope = Some(row.scope.as_str());
                self.consumer(RegistrationKind::Subscriber, &row.registration, scope)
            }),
            QueryResult::Configurators(slice) => convert(slice, |row| {
                self.consumer(RegistrationKind::Watcher, &row.registration, None)
            }),
            QueryResult::Connections(slice) => convert(slice, |row| {
                let mut search = self.address.iter();
                let is_match = search.all(|it| it.matches_client(row.address));
                is_match.then(|| ScanRow::Connection(Box::new(row)))
            }),
            other => return Err(Box::new(other)),
        })
    }

    fn bytes(row: &ScanRow) -> usize {
        row.bytes() + limits::LISTING_ROW_BYTES
    }
}
