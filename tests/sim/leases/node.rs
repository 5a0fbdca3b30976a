//! One process: an engine, and a lease machine for each of its cores. It performs their effects as
//! the gateway does.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rollcall_core::cluster::peer_message::PeerMessage;
use rollcall_core::cluster::slots::SlotTable;
use rollcall_core::data::Data;
use rollcall_core::data::journal::Journal;
use rollcall_core::engine::{ClientEffect, Engine, EngineOptions, NoObserver};
use rollcall_core::gateway::Refusal;
use rollcall_core::gateway::homes::Homes;
use rollcall_core::gateway::leases::{
    LeaseClient, LeaseEffect, LeaseEvent, LeaseKey, LeaseMessage, LeaseReply, Leases, PublishError,
};
use rollcall_core::history::{BlockPool, Recorder};
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Machine, Now};
use rollcall_core::model::names::{
    ConnectId, CoreId, DEFAULT_ZONE, Incarnation, Name, NodeCore, NodeId,
};
use rollcall_core::model::version::DatumVersion;
use rollcall_core::session::request::{ClientRequest, RegistrationInfo};
use rollcall_core::session::response::{ClientResponse, ReplyTo};
use rollcall_core::session::{ClosedBy, Event, RefusalReason, Session, SessionIdentity};
use rollcall_core::support::budget::MemoryBudget;
use rollcall_core::support::tables::Seed;

/// The lease machines of a node. They share one engine.
pub(super) const CORES: u16 = 2;

pub(super) enum NodeInput {
    Lease(CoreId, LeaseEvent),
    Peer(NodeId, Box<PeerMessage>),
    Table(Arc<SlotTable>),
    Linked(NodeId),
}

pub(super) enum NodeOutput {
    Reply(u64, Result<LeaseReply, Refusal>),
    Lease(CoreId, NodeId, Box<LeaseMessage>),
    Peer(NodeId, Box<PeerMessage>),
}

pub(super) struct LeaseNode {
    pub(super) incarnation: Incarnation,
    pub(super) engine: Engine,
    pub(super) inbox: VecDeque<NodeInput>,
    pub(super) stalled_until: Option<Instant>,
    /// How far the wall clock is ahead.
    skew_ms: u64,
    machines: Vec<Leases>,
    pub(super) connections: BTreeMap<LeaseClient, ConnectId>,
    /// The core and number of each publish that awaits the session, by request id.
    publishes: BTreeMap<u32, (CoreId, u64)>,
    last_id: u32,
}

impl LeaseNode {
    pub(super) fn new(node: NodeId, incarnation: Incarnation, now: Now, skew_ms: u64) -> Self {
        let at = |core| NodeCore {
            node,
            core: CoreId(core),
        };
        let (me, seed) = (at(0), Seed(node.0));
        let session = Session::new(SessionIdentity::new(me, incarnation.0, 1), seed);
        let data = Data::new(seed, DatumVersion::UNKNOWN, Journal::off());
        let mut data = data.with_session_grace(limits::GRACE);
        let pool = BlockPool::new(&MemoryBudget::new(usize::MAX), 1);
        data.record_history(Recorder::new(pool));
        let options = EngineOptions { me, cores: 1, seed };
        let machine = |core| Leases::new(now, Homes::new(at(core), CORES, Vec::new()));
        Self {
            incarnation,
            engine: Engine::new(options, now, session, data, NoObserver),
            inbox: VecDeque::new(),
            stalled_until: None,
            skew_ms,
            machines: (0..CORES).map(machine).collect(),
            connections: BTreeMap::new(),
            publishes: BTreeMap::new(),
            last_id: 0,
        }
    }

    /// Runs one turn, unless the node is stalled.
    pub(super) fn turn(&mut self, mut now: Now) -> Vec<NodeOutput> {
        let mut out = Vec::new();
        if self
            .stalled_until
            .is_some_and(|until| now.monotonic < until)
        {
            return out;
        }
        now.wall_ms += self.skew_ms;
        self.engine.set_time(now);
        if self.stalled_until.take().is_some() {
            for core in (0..CORES).map(CoreId) {
                self.inbox
                    .push_front(NodeInput::Lease(core, LeaseEvent::Stalled));
            }
        }
        for input in std::mem::take(&mut self.inbox) {
            self.on_input(input, &mut out);
        }
        for core in (0..CORES).map(CoreId) {
            let (machine, mut effects) = (&mut self.machines[core.index()], Vec::new());
            if machine.next_timeout().is_some_and(|at| at <= now.monotonic) {
                machine.handle_timeout(now, &mut effects);
            }
            self.perform(core, effects, &mut out);
        }
        self.engine.route_data_effects();
        self.engine.settle();
        self.engine.handle_due();
        let output = std::mem::take(&mut self.engine.output);
        let peers = output.peers.into_iter();
        out.extend(peers.map(|(node, message)| NodeOutput::Peer(node, message)));
        output
            .clients
            .into_iter()
            .for_each(|it| self.on_response(it));
        out
    }

    fn on_input(&mut self, input: NodeInput, out: &mut Vec<NodeOutput>) {
        match input {
            NodeInput::Lease(core, event) => {
                let mut effects = Vec::new();
                self.machines[core.index()].handle(self.engine.now(), event, &mut effects);
                self.perform(core, effects, out);
            }
            NodeInput::Peer(node, message) => self.engine.on_peer_message(node, message),
            NodeInput::Table(table) => self.engine.install_table(self.incarnation, &table),
            NodeInput::Linked(node) => self.engine.on_linked(node),
        }
    }

    fn on_response(&mut self, effect: ClientEffect) {
        let ClientEffect::Response {
            reply_to, response, ..
        } = effect
        else {
            return;
        };
        let Some((core, number)) = self.publishes.remove(&reply_to.request_id) else {
            return;
        };
        let result = match response {
            ClientResponse::Refused(refused) => Err(match refused.refusal {
                reason @ RefusalReason::Unconfirmed => PublishError::Unconfirmed(reason.into()),
                reason @ RefusalReason::Superseded { .. } => {
                    PublishError::Superseded(reason.into())
                }
                reason => PublishError::Refused(reason.into()),
            }),
            _ => Ok(()),
        };
        let event = LeaseEvent::Published(number, result);
        self.inbox.push_back(NodeInput::Lease(core, event));
    }

    fn perform(&mut self, core: CoreId, effects: Vec<LeaseEffect>, out: &mut Vec<NodeOutput>) {
        for effect in effects {
            match effect {
                LeaseEffect::Reply(ticket, result) => out.push(NodeOutput::Reply(ticket, result)),
                LeaseEffect::ToCore(to, message) => {
                    let input = NodeInput::Lease(to, LeaseEvent::Message(message));
                    self.inbox.push_back(input);
                }
                LeaseEffect::ToNode(to, message) => out.push(NodeOutput::Lease(core, to, message)),
                LeaseEffect::Publish {
                    number, key, text, ..
                } => {
                    let boxes = Some([&*text].into_iter().collect());
                    let id = self.submit(&key, |info| ClientRequest::Publisher { info, boxes });
                    self.publishes.insert(id, (core, number));
                }
                LeaseEffect::Check { key, text, .. } => {
                    let boxes = [&*text].into_iter().collect();
                    self.submit(&key, |info| ClientRequest::CheckLease(info, boxes));
                }
                LeaseEffect::Remove { key, cause, .. } => {
                    assert!(self.connections.contains_key(key.client()));
                    self.submit(&key, |info| ClientRequest::Withdraw(info, cause));
                }
                LeaseEffect::Close(client) => {
                    let connect_id = self.connections.remove(&client).expect("it is open");
                    self.engine.enqueue(Event::Closed {
                        connect_id,
                        closed_by: ClosedBy::Client,
                    });
                }
            }
        }
    }

    /// Sends a request about a lease on its client's connection. Returns the request id.
    fn submit(
        &mut self,
        key: &LeaseKey,
        request: impl FnOnce(RegistrationInfo) -> ClientRequest,
    ) -> u32 {
        self.last_id += 1;
        let wall_ms = self.engine.now().wall_ms;
        let connection = self.connections.entry(key.client().clone());
        let connect_id = *connection.or_insert_with(|| {
            let connect_id = ConnectId {
                core: CoreId(0),
                slot: ConnectId::FIRST_GATEWAY_SLOT + self.last_id,
                generation: 1,
            };
            let address = ([10, 0, 0, 1], 5_000).into();
            self.engine.enqueue(Event::Opened {
                connect_id,
                stamp: (wall_ms << 16) + u64::from(self.last_id),
                peer: address,
                local: address,
            });
            connect_id
        });
        let request = request(RegistrationInfo {
            data_info_id: key.service().clone(),
            register_id: key.register_id(),
            version: 1,
            timestamp: wall_ms.cast_signed(),
            zone: Name::from(DEFAULT_ZONE),
            app: Name::from(""),
        });
        self.engine.enqueue(Event::Request {
            connect_id,
            reply_to: ReplyTo::from_id(self.last_id),
            request,
        });
        self.last_id
    }
}
