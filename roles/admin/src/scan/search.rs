//! Reads a table from all nodes at once, and notes those that do not respond.

use std::collections::VecDeque;

use rollcall_core::meta::cluster::NodeRecord;
use rollcall_core::model::names::Name;

use super::page::Page;
use super::rows::{self, ScanRow};
use crate::gather::{deadline, too_slow};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{RowFilter, ScanPosition, ScanRequest, ScanTable, Survey};
use crate::peers::{ask, peer_queries};

peer_queries! {
    NextPage(request: ScanRequest) -> json(Page<ScanRow>) = Console(Survey::Scan(request));
}

/// A listing in progress, which may read several tables.
pub(crate) struct NodeScan<'a> {
    node: &'a dyn AdminNode,
    filter: RowFilter,
    /// This node's name, which is empty on a standalone node.
    own_name: Name,
    /// The other nodes that have answered every request so far.
    peers: Vec<NodeRecord>,
    /// The nodes that have failed a request, because they are down or overloaded.
    silent: Vec<NodeRecord>,
}

impl<'a> NodeScan<'a> {
    pub(crate) fn new(node: &'a dyn AdminNode, filter: RowFilter) -> Self {
        let cluster = node.cluster();
        let own_name = cluster.as_ref().and_then(|it| it.name_of(it.node).cloned());
        let peers = cluster.map_or_else(Vec::new, |cluster| {
            let nodes = cluster.nodes.into_iter();
            nodes.filter(|it| it.id != cluster.node).collect()
        });
        Self {
            node,
            filter,
            own_name: own_name.unwrap_or_else(|| Name::from("")),
            peers,
            silent: Vec::new(),
        }
    }

    /// Passes each matching row to `each`, with the name of its node. Fails if `each` or this node
    /// does. A peer that fails is left out from then on.
    pub(crate) async fn read(
        &mut self,
        table: ScanTable,
        mut each: impl AsyncFnMut(Name, ScanRow) -> Result<(), QueryError>,
    ) -> Result<(), QueryError> {
        let until = deadline(self.node);
        let has_table = |it: &&NodeRecord| match table {
            ScanTable::Datums | ScanTable::Listed => it.roles.data,
            _ => it.roles.session,
        };
        // Each peer has one request in flight, so they all scan at the same time.
        let mut open = VecDeque::new();
        for peer in self.peers.iter().filter(has_table) {
            let request = self.request(table, ScanPosition::default());
            let first = ask(self.node, peer.id, NextPage(request));
            // Bounded by the peers.
            open.push_back((peer.clone(), first));
        }
        let mut from = Some(ScanPosition::default());
        while let Some(position) = from {
            let page = rows::read(self.node, &self.request(table, position)).await?;
            for row in page.rows {
                each(Name::clone(&self.own_name), row).await?;
            }
            from = page.next;
        }
        while let Some((peer, answer)) = open.pop_front() {
            let Ok(Page { rows, next, .. }) = answer.await else {
                self.peers.retain(|it| it.id != peer.id);
                self.silent.push(peer);
                continue;
            };
            if self.node.monotonic() >= until {
                return Err(too_slow());
            }
            let name = Name::clone(&peer.name);
            if let Some(next) = next {
                let answer = ask(self.node, peer.id, NextPage(self.request(table, next)));
                // Bounded by the peers: this replaces the entry that was taken.
                open.push_back((peer, answer));
            }
            for row in rows {
                each(Name::clone(&name), row).await?;
            }
        }
        Ok(())
    }

    /// The nodes whose rows are missing.
    pub(crate) fn into_silent(self) -> Vec<NodeRecord> {
        self.silent
    }

    fn request(&self, table: ScanTable, from: ScanPosition) -> ScanRequest {
        ScanRequest { table, filter: self.filter.clone(), from }
    }
}
