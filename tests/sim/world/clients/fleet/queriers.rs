//! Services without subscribers, so that nodes answer queries from their copies.
//!
//! Each round takes a new service. Its provider registers three revisions, and each response starts queries:
//!
//! | After | Queries at | They must show that revision because |
//! |---|---|---|
//! | Revision 2 | All nodes | A node's first query follows every confirmed change |
//! | Revision 3 | The provider's node | A client reads its own writes, also from a cached copy |
//! | `SETTLE_TIME` | All nodes | A cached copy follows its owner |

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::replication::{ReplicationEntry, ToReplica};
use rollcall_core::limits;
use rollcall_core::virtual_connections::CallResult;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{ConnectId, DataInfoId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::Instance;

use super::checks::SETTLE_TIME;
use super::frontend::{FrontendInput, Request, address_of};
use super::lists::InstanceList;
use super::{Reach, Target};
use crate::world::nodes::SimWorld;

pub(super) const FIRST_QUERIER_TICKET: u64 = 1 << 62;
/// The last byte of their address.
const APP: usize = 99;
const LAST_REVISION: u32 = 3;
/// Above the numbers of all other services.
const FIRST_SERVICE: usize = 1_000;

/// The current round.
#[derive(Default)]
pub(super) struct Queriers {
    rounds: usize,
    calls_made: u64,
    began_at: Instant,
    /// A connection to each node that answered. The first is the provider's.
    connections: Vec<(Target, ConnectId)>,
    confirmed: u32,
    /// The last revision waits for the response to a query. Otherwise it races with the queries.
    writes_after_query: bool,
    /// When the last queries are sent.
    rereads_at: Option<Instant>,
    calls: BTreeMap<u64, QuerierCall>,
}

#[derive(Clone, Copy, Debug)]
enum QuerierCall {
    Write,
    Query { node: usize, revision: u32, sent_at: Instant, is_reread: bool },
}

impl Queriers {
    fn service(&self) -> DataInfoId {
        super::service(FIRST_SERVICE + self.rounds).id()
    }
}

impl SimWorld {
    pub(super) fn run_queriers(&mut self) {
        let (now, queriers) = (self.now.monotonic, &mut self.fleet.queriers);
        if queriers.rereads_at.take_if(|at| *at <= now).is_some() {
            self.query_at(usize::MAX, true);
        } else if self.scenario.has_queriers && now.since(queriers.began_at) > SETTLE_TIME * 3 / 2 {
            self.begin_querier_round();
        }
    }

    /// Delays some changes of the round's service, so that queries meet replicas that lack a confirmed one.
    pub(in crate::world) fn lag_for_queriers(&mut self, message: &PeerMessage) -> Duration {
        let PeerPayload::ToReplica(ToReplica::Entries { entries, .. }) = &message.content else {
            return Duration::ZERO;
        };
        let queriers = &self.fleet.queriers;
        let is_queried = |it: &ReplicationEntry| it.data_info_id == queriers.service();
        let lags = queriers.confirmed == 1
            && entries.iter().any(is_queried)
            && self.fleet.random.chance(500);
        // A confirmation takes about as long as a check may.
        let check = limits::COPY_CHECK_TIMEOUT;
        if lags { check + self.fleet.delay(check.as_millis() as u64) } else { Duration::ZERO }
    }

    fn begin_querier_round(&mut self) {
        let previous = std::mem::take(&mut self.fleet.queriers);
        for (target, id) in previous.connections {
            self.send_to(target, FrontendInput::Close(id));
        }
        let (rounds, count) = (previous.rounds + 1, self.processes.len());
        let (mut connections, peer) = (Vec::new(), address_of(APP, 4_000));
        for node in (rounds..rounds + count).map(|it| it % count) {
            if let Some(at) =
                self.dial_node(node).ok().filter(|&it| self.reach(it) == Reach::Answers)
            {
                connections.push((at, self.frontend(node, at.core).table.open_grpc(peer, peer)));
            }
        }
        let (began_at, calls_made) = (self.now.monotonic, previous.calls_made);
        self.fleet.queriers =
            Queriers { rounds, calls_made, began_at, connections, ..Queriers::default() };
        self.register_next_revision();
    }

    fn register_next_revision(&mut self) {
        let queriers = &self.fleet.queriers;
        let text = format!("10.1.0.{APP}:80?weight={}", queriers.confirmed + 1);
        if let Some(&provider) = queriers.connections.first() {
            let request = Request::Register(Instance::parse(&text).expect("an address"));
            self.call_as_querier(provider, QuerierCall::Write, request);
        }
    }

    /// Queries on this many connections.
    fn query_at(&mut self, count: usize, is_reread: bool) {
        let (revision, sent_at) = (self.fleet.queriers.confirmed, self.now.monotonic);
        for connection in self.fleet.queriers.connections.clone().into_iter().take(count) {
            let call = QuerierCall::Query { node: connection.0.node, revision, sent_at, is_reread };
            self.call_as_querier(connection, call, Request::Query);
        }
    }

    fn call_as_querier(
        &mut self,
        (at, id): (Target, ConnectId),
        call: QuerierCall,
        request: Request,
    ) {
        let queriers = &mut self.fleet.queriers;
        queriers.calls_made += 1;
        let ticket = FIRST_QUERIER_TICKET + queriers.calls_made;
        queriers.calls.insert(ticket, call);
        let service = queriers.service();
        self.send_to(
            at,
            FrontendInput::Call { ticket, app: APP, connection: Some(id), service, request },
        );
    }

    pub(super) fn on_querier_response(&mut self, ticket: u64, result: &CallResult) {
        let (now, queriers) = (self.now.monotonic, &mut self.fleet.queriers);
        let Some(call) = queriers.calls.remove(&ticket).filter(|_| result.is_ok()) else {
            return;
        };
        if let Some(list) = InstanceList::of_response(result, DatumVersion::UNKNOWN) {
            if std::mem::take(&mut queriers.writes_after_query) {
                self.register_next_revision();
            }
            return self.check_queried(call, &list);
        }
        queriers.confirmed += 1;
        if queriers.confirmed == LAST_REVISION {
            queriers.rereads_at = Some(now + SETTLE_TIME);
            return self.query_at(1, false);
        }
        queriers.writes_after_query = queriers.confirmed == 2 && queriers.rounds % 3 > 0;
        if queriers.confirmed == 2 {
            self.query_at(usize::MAX, false);
        }
        if !self.fleet.queriers.writes_after_query {
            self.register_next_revision();
        }
    }

    /// Faults of links and disks are no excuse, unless they delay the owner or the pushes.
    fn check_queried(&mut self, call: QuerierCall, list: &InstanceList) {
        self.log(|| format!("a querier gets {list:?} for {call:?}"));
        let (queriers, checks) = (&self.fleet.queriers, &self.fleet.checks);
        let QuerierCall::Query { node, revision, sent_at, is_reread } = call else {
            return;
        };
        let (at, id) = queriers.connections[0];
        let is_alive = self.is_alive(at) && self.core(at.node, at.core).frontend.table.is_open(id);
        let fault_at = if is_reread { checks.disturbed_at } else { checks.unstable_at };
        let is_due = is_alive
            && queriers.began_at > fault_at + SETTLE_TIME
            && self.now.monotonic.since(sent_at) < limits::COPY_REQUEST_AFTER;
        if list.service != FIRST_SERVICE + queriers.rounds
            || is_due && list.healthy(APP) < Some(revision)
        {
            self.report(format!("a query at n{} misses revision {revision}: {list:?}", node + 1));
        }
    }
}
