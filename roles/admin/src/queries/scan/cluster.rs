//! Chooses the nodes of a scan, requests their pages, and handles those that fail.
//!
//! A scan runs in rounds. In a round, each chosen node has one request in flight, so they all work
//! at the same time. The next round asks other copies for the slots that a node has left unread.

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

use rollcall_cluster::slots::{Slot, SlotCount, SlotSet, SlotTable};
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::{DataInfoId, Name, NodeId};
use rollcall_protocol::refusal::Refusal;

use super::budget::unavailable;
use super::page::{Page, PagedQuery};
use crate::node::{AdminNode, ClusterFacts, QueryError};
use crate::peer_query::{PeerError, ScanPosition};
use crate::queries::copies::CopySources;
use crate::queries::gather::{deadline, too_slow};
use crate::queries::peers::{PeerResult, ask};

/// Which nodes a scan reads, and what it does if one fails.
#[derive(Clone, Copy)]
pub(super) enum Coverage {
    /// This node and the selected peers. A peer that fails is reported, and not asked again.
    Nodes(fn(&NodeRecord) -> bool),
    /// One whole copy of each slot. The scan fails if a slot has none.
    Slots {
        /// The slot to read instead of all.
        only: Option<Slot>,
        /// How long to wait for a slot that no node has wholly, as during a takeover.
        move_timeout: Duration,
    },
}

/// Why a scan has no result.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.to_message())]
pub(super) enum ScanError {
    Local(QueryError),
    NoDataNode,
    NoCopy,
}

impl ToMessage for ScanError {
    fn to_message(&self) -> Message {
        match self {
            Self::Local(cause) => cause.to_message(),
            Self::NoDataNode => message!("scan_no_data_node", "the cluster has no data node"),
            Self::NoCopy => {
                message!("scan_no_copy", "some services have no copy on a node that responds")
            }
        }
    }
}

impl From<ScanError> for Refusal {
    fn from(error: ScanError) -> Self {
        unavailable(error.to_string())
    }
}

impl From<ScanError> for QueryError {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Local(error) => error,
            other => Self { core: None, why: other.to_message() },
        }
    }
}

/// What a view has kept of one node's rows.
pub(super) struct Part<T> {
    pub(super) source: Source,
    pub(super) kept: T,
}

/// One node in one round.
#[derive(Default)]
pub(super) struct Source {
    /// The node's name, which is empty on a standalone node.
    pub(super) name: Name,
    /// `None` on a standalone node.
    id: Option<NodeId>,
    /// The slots that the node is asked for, and the number of all. `None` selects all its rows.
    assigned: Option<(SlotSet, SlotCount)>,
    /// The slots that it did not have all the while.
    lost: SlotSet,
    failure: Option<PeerError>,
}

impl Source {
    /// Whether the node's rows of a service are complete. If not, another part has that service.
    pub(super) fn is_whole(&self, id: &DataInfoId) -> bool {
        self.assigned
            .as_ref()
            .is_none_or(|(_, count)| !self.lost.contains(count.slot_of(id.ring_hash())))
    }
}

/// The outer error ends the scan. The inner one concerns only the node that was asked.
type PendingPage<'a, R> =
    Pin<Box<dyn Future<Output = Result<Result<Page<R>, PeerError>, QueryError>> + 'a>>;

/// The reads for one response. They share what they learn about failed nodes.
pub(crate) struct ClusterScan<'a> {
    node: &'a dyn AdminNode,
    cluster: Option<ClusterFacts>,
    copies: CopySources<'a>,
    silent: Vec<NodeRecord>,
}

impl<'a> ClusterScan<'a> {
    pub(crate) fn new(node: &'a dyn AdminNode) -> Self {
        Self { node, cluster: node.cluster(), copies: CopySources::new(node), silent: Vec::new() }
    }

    /// The nodes whose rows are missing, because they are down or overloaded.
    pub(crate) fn into_silent(self) -> Vec<NodeRecord> {
        self.silent
    }

    /// Passes the rows of each page to `on_page`, with the part of their node. Returns the parts,
    /// except those of nodes that failed or lost all their slots.
    pub(super) async fn read<Q: PagedQuery, T: Default, E: From<ScanError>>(
        &mut self,
        query: &Q,
        coverage: Coverage,
        mut on_page: impl AsyncFnMut(&mut Part<T>, Vec<Q::Row>) -> Result<(), E>,
    ) -> Result<Vec<Part<T>>, E> {
        let mut unread = match coverage {
            Coverage::Slots { only: Some(slot), .. } if self.cluster.is_some() => vec![slot].into(),
            Coverage::Slots { .. } if self.cluster.is_some() => {
                SlotSet::all(self.slot_table()?.count())
            }
            _ => SlotSet::default(),
        };
        let mut parts = Vec::new();
        let mut waiting_since = None;
        loop {
            let sources = match coverage {
                _ if self.cluster.is_none() => vec![Source::default()],
                Coverage::Nodes(is_selected) => self.choose_nodes(is_selected),
                Coverage::Slots { move_timeout, .. } => {
                    self.choose_copies(&unread, move_timeout, &mut waiting_since).await?
                }
            };
            unread = SlotSet::default();
            let finished = self.read_round(query, sources, &mut on_page).await?;
            for part in finished {
                if self.settle(&part.source, &mut unread)? {
                    parts.push(part);
                }
            }
            if unread.is_empty() {
                return Ok(parts);
            }
        }
    }

    /// This node, and then the selected peers that have not failed.
    fn choose_nodes(&self, is_selected: fn(&NodeRecord) -> bool) -> Vec<Source> {
        let own = self.cluster.as_ref().map(|it| it.node);
        let peers = self
            .members()
            .filter(|it| Some(it.id) != own && is_selected(it))
            .map(|it| it.id)
            .filter(|&id| self.silent.iter().all(|it| it.id != id));
        own.into_iter().chain(peers).map(|id| self.source(id)).collect()
    }

    /// The best remaining copy of each slot. All rounds of a read share the timeout.
    async fn choose_copies(
        &mut self,
        slots: &SlotSet,
        move_timeout: Duration,
        waiting_since: &mut Option<Instant>,
    ) -> Result<Vec<Source>, ScanError> {
        loop {
            let table = self.slot_table()?;
            if let Some(assigned) = self.copies.assign(&table, slots) {
                let sources = assigned.into_iter().map(|(id, slots)| Source {
                    assigned: Some((slots, table.count())),
                    ..self.source(id)
                });
                return Ok(sources.collect());
            }
            let now = self.node.monotonic();
            if now.since(*waiting_since.get_or_insert(now)) >= move_timeout {
                return Err(ScanError::NoCopy);
            }
            rt::sleep(limits::TABLE_INTERVAL_MIN).await;
            self.copies.readmit_all();
        }
    }

    /// Reads each source until its last page or its first failure.
    async fn read_round<Q: PagedQuery, T: Default, E: From<ScanError>>(
        &self,
        query: &Q,
        sources: Vec<Source>,
        on_page: &mut impl AsyncFnMut(&mut Part<T>, Vec<Q::Row>) -> Result<(), E>,
    ) -> Result<Vec<Part<T>>, E> {
        let until = deadline(self.node);
        let mut open: VecDeque<_> = sources
            .into_iter()
            .map(|source| {
                let first = self.request(query, &source, ScanPosition::default());
                (Part { source, kept: T::default() }, first)
            })
            .collect();
        let mut finished = Vec::new();
        while let Some((mut part, response)) = open.pop_front() {
            let page = match response.await.map_err(ScanError::Local)? {
                Ok(page) => page,
                Err(failure) => {
                    part.source.failure = Some(failure);
                    finished.push(part);
                    continue;
                }
            };
            let is_local = self.peer(&part.source).is_none();
            if !is_local && self.node.monotonic() >= until {
                return Err(ScanError::Local(too_slow()).into());
            }
            part.source.lost.insert_all(&page.lost);
            let next = page.next.map(|from| self.request(query, &part.source, from));
            on_page(&mut part, page.rows).await?;
            // A listing of all nodes starts with all rows of this node.
            let stays_first = is_local && part.source.assigned.is_none();
            match next {
                // Bounded by the sources: this replaces the entry that was taken.
                Some(next) if stays_first => open.push_front((part, next)),
                Some(next) => open.push_back((part, next)),
                None => finished.push(part),
            }
        }
        Ok(finished)
    }

    /// A request to a peer is sent at once. This node reads its page when the result is awaited.
    fn request<Q: PagedQuery>(
        &self,
        query: &Q,
        source: &Source,
        from: ScanPosition,
    ) -> PendingPage<'_, Q::Row> {
        let node = self.node;
        let query = query.for_page(source.assigned.as_ref().map(|(slots, _)| slots.clone()), from);
        let response: Pin<Box<dyn Future<Output = PeerResult<Q>> + '_>> = match self.peer(source) {
            // Another copy can replace this peer, so it gets a shorter timeout.
            Some(peer) if source.assigned.is_some() => Box::pin(self.copies.ask(peer, query)),
            Some(peer) => ask(node, peer, query),
            None => {
                return Box::pin(async move {
                    let response = query.read_local(node).await;
                    response.map(|it| it.map(Q::into_page).ok_or(PeerError::Declined))
                });
            }
        };
        Box::pin(async move { Ok(response.await.map(Q::into_page)) })
    }

    /// Adds the slots that a source has not delivered to `unread`, or else reports it if it has
    /// failed. Returns whether its part belongs to the result.
    fn settle(&mut self, source: &Source, unread: &mut SlotSet) -> Result<bool, ScanError> {
        let (Some(id), Some((slots, _))) = (source.id, &source.assigned) else {
            if source.failure.is_some() {
                // A standalone node is not a member, and has the only copy.
                let member = self.members().find(|it| Some(it.id) == source.id).cloned();
                self.silent.push(member.ok_or(ScanError::NoCopy)?);
            }
            return Ok(source.failure.is_none());
        };
        let missing = match source.failure {
            Some(_) => slots.clone(),
            None => slots.intersection(&source.lost),
        };
        let has_whole_slot = missing != *slots;
        unread.insert_all(&missing);
        // A late node may only be slow. It gets more time if no other copy is better.
        if source.failure != Some(PeerError::TimedOut) {
            self.copies.exclude(id, missing.to_vec());
        }
        Ok(has_whole_slot)
    }

    fn source(&self, id: NodeId) -> Source {
        let name = self.cluster.as_ref().and_then(|it| it.name_of(id).cloned());
        Source { name: name.unwrap_or_default(), id: Some(id), ..Source::default() }
    }

    /// The id of a source, unless it is this node.
    fn peer(&self, source: &Source) -> Option<NodeId> {
        source.id.filter(|&id| !self.copies.is_local(id))
    }

    fn members(&self) -> impl Iterator<Item = &NodeRecord> {
        self.cluster.iter().flat_map(|it| &it.nodes)
    }

    fn slot_table(&self) -> Result<SlotTable, ScanError> {
        self.node.slot_table().ok_or(ScanError::NoDataNode)
    }
}
