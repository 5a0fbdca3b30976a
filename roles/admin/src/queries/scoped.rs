//! The node as a key without an admin role sees it.
//!
//! The server gives it to the handlers in place of the node. It drops the rows of other services
//! as they leave a core, so every count, page and limit above it covers only the caller's own. It
//! refuses what has no such filter, and a new kind of query must therefore be added here.

use std::cell::Ref;
use std::future::ready;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_cluster::slots::{NodeState, Slot, SlotRow, SlotTable};
use rollcall_core::query::{AdminCommand, CoreCounts, Query, QueryResult};
use rollcall_core::worker::client_move::ClientMove;
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeId};
use rollcall_raft::raft::RecoveryPoint;

use crate::late_peers::LatePeers;
use crate::node::{
    AdminNode, ClusterFacts, LargeResponsePermit, NodeFacts, Pending, ProposalError,
    ProposalOutcome, QueryError,
};
use crate::peer_query::{
    AdminPeerQuery, CatalogPeerQuery, HistoryQuery, OverrideQuery, PeerError, ScopedQuery,
    ServiceScope, Survey,
};

const NEEDS_ROLE: Message = message!("needs_admin_role", "it needs an admin role");

/// A node that shows only the services in a scope. Config entries have their own rights.
pub struct ScopedNode {
    node: Rc<dyn AdminNode>,
    scope: Arc<ServiceScope>,
}

impl ScopedNode {
    pub fn wrap(node: Rc<dyn AdminNode>, scope: Arc<ServiceScope>) -> Rc<dyn AdminNode> {
        Rc::new(Self { node, scope })
    }

    /// The query as a peer gets it, or `None` if the caller may not ask it. A peer that does not know
    /// scopes is never asked for many services, and counts as silent.
    fn for_peer(&self, query: AdminPeerQuery) -> Option<AdminPeerQuery> {
        use AdminPeerQuery::{Catalog, Console, History, Overrides, Registrations, Scoped};
        let scoped = match query {
            History(HistoryQuery::Search(ref filter) | HistoryQuery::Subscribers(ref filter))
                if filter.exact_service().is_some_and(|it| self.scope.sees_addresses(&it)) =>
            {
                return Some(query);
            }
            Console(Survey::Scan(request)) => ScopedQuery::Scan(request),
            Catalog(CatalogPeerQuery::Page(request)) => ScopedQuery::Page(request),
            History(HistoryQuery::Search(filter)) => ScopedQuery::History(filter),
            History(HistoryQuery::Subscribers(filter)) => ScopedQuery::Subscribers(filter),
            Registrations(_, ref id)
            | Console(Survey::Service(ref id) | Survey::ServiceFrom(ref id, _))
            | Overrides(
                OverrideQuery::Publishers(ref id, _)
                | OverrideQuery::ReplicatedPublishers(ref id, _),
            ) => return self.scope.sees_addresses(id).then_some(query),
            Console(Survey::Listeners(_) | Survey::ListenersAfter(..)) => return Some(query),
            _ => return None,
        };
        Some(Scoped(Arc::clone(&self.scope), scoped))
    }
}

/// The part of a core's result that is in the scope, or `None` if the result is about no service.
fn visible(scope: &ServiceScope, mut result: QueryResult) -> Option<QueryResult> {
    match &mut result {
        QueryResult::Datum(datum) => {
            drop(datum.take_if(|it| !scope.sees_service(&it.data_info_id)))
        }
        QueryResult::Datums(page) => page.rows.retain(|it| scope.sees_service(&it.data_info_id)),
        QueryResult::Subscribed(page) => {
            page.rows.retain(|it| scope.sees_service(&it.data_info_id));
        }
        QueryResult::Publishers(page) => {
            page.rows.retain(|it| scope.sees_addresses(&it.data_info_id));
        }
        QueryResult::Subscribers(page) => {
            page.rows.retain(|it| scope.sees_addresses(&it.registration.data_info_id));
        }
        QueryResult::Configurators(page) => {
            page.rows.retain(|it| scope.sees_addresses(&it.registration.data_info_id));
        }
        // The query for a list names its service, and was checked.
        QueryResult::Listed(_) | QueryResult::Listeners(_) | QueryResult::LackingSlots(_) => {}
        _ => return None,
    }
    Some(result)
}

fn refusal() -> QueryError {
    QueryError { core: None, why: NEEDS_ROLE.to_owned() }
}

impl AdminNode for ScopedNode {
    fn scope(&self) -> Option<&Arc<ServiceScope>> {
        Some(&self.scope)
    }

    fn unscoped(&self) -> Option<&Rc<dyn AdminNode>> {
        Some(&self.node)
    }

    fn query_core(&self, core: CoreId, query: Query) -> Pending<Result<QueryResult, QueryError>> {
        if let Query::Listed { data_info_id, .. } = &query
            && !self.scope.sees_addresses(data_info_id)
        {
            return Box::pin(ready(Err(refusal())));
        }
        let (result, scope) = (self.node.query_core(core, query), Arc::clone(&self.scope));
        Box::pin(async move { visible(&scope, result.await?).ok_or_else(refusal) })
    }

    fn query_peer(
        &self,
        node: NodeId,
        query: AdminPeerQuery,
    ) -> Pending<Result<Vec<u8>, PeerError>> {
        match self.for_peer(query) {
            Some(query) => self.node.query_peer(node, query),
            None => Box::pin(ready(Err(PeerError::Declined))),
        }
    }

    fn counts_of(&self, _: NodeId) -> Pending<Option<CoreCounts>> {
        Box::pin(ready(None))
    }

    fn execute(&self, _: AdminCommand) -> Pending<Result<u64, QueryError>> {
        Box::pin(ready(Err(refusal())))
    }

    fn move_clients(&self, _: ClientMove) {}

    fn set_state(&self, _: NodeId, _: NodeState) -> Pending<Result<(), ProposalError>> {
        Box::pin(ready(Err(ProposalError::NoResponse(refusal()))))
    }

    fn change_meta(&self, _: NodeId, _: bool) -> Pending<Result<(), Message>> {
        Box::pin(ready(Err(refusal().to_message())))
    }

    fn recover(&self) -> Pending<Result<RecoveryPoint, Message>> {
        Box::pin(ready(Err(refusal().to_message())))
    }

    fn facts(&self) -> NodeFacts {
        self.node.facts()
    }

    fn interface_addresses(&self, ip: IpAddr) -> Vec<IpAddr> {
        self.node.interface_addresses(ip)
    }

    fn wall_ms(&self) -> u64 {
        self.node.wall_ms()
    }

    fn monotonic(&self) -> Instant {
        self.node.monotonic()
    }

    fn yield_now(&self) -> Pending<()> {
        self.node.yield_now()
    }

    fn large_response_permit(&self) -> Option<LargeResponsePermit> {
        self.node.large_response_permit()
    }

    fn meta(&self) -> Ref<'_, MetaState> {
        self.node.meta()
    }

    fn cluster(&self) -> Option<ClusterFacts> {
        self.node.cluster()
    }

    fn slot_of(&self, data_info_id: &DataInfoId) -> Option<(Slot, SlotRow)> {
        self.node.slot_of(data_info_id)
    }

    fn slot_table(&self) -> Option<SlotTable> {
        self.node.slot_table()
    }

    fn late_peers(&self) -> &LatePeers {
        self.node.late_peers()
    }

    fn on_setting_refused(&self) {
        self.node.on_setting_refused();
    }

    fn propose(&self, command: MetaCommand) -> Pending<Result<ProposalOutcome, ProposalError>> {
        self.node.propose(command)
    }
}
