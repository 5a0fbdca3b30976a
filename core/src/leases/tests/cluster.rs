//! Lease machines that are connected without delay, and a model of what they publish.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use rollcall_cluster::history::Cause;
use rollcall_cluster::link::ProtocolRange;
use rollcall_meta_core::auth::AccessKeys;
use rollcall_protocol::model::lifetime::Lifetime;
use rollcall_protocol::model::names::{CoreId, Incarnation, NodeCore};

use super::*;
use crate::leases::homes::HomeCandidate;

pub(super) const CORES: u16 = 2;
const CHECKED_PUBLISHES_MAX: usize = 100;

pub(super) struct TestCluster {
    pub(super) now: Now,
    pub(super) members: Vec<HomeCandidate>,
    pub(super) machines: BTreeMap<NodeCore, Leases>,
    /// The registrations, with the node that has each.
    pub(super) published: BTreeMap<(Arc<LeaseKey>, NodeId), Arc<str>>,
    /// What the lists answer about the leases that a node does not know.
    pub(super) listings: BTreeMap<LeaseKey, Listing>,
    /// That of the latest publish.
    pub(super) lifetime: Lifetime,
    /// For each removed registration, whether the client asked for that.
    pub(super) removals: Vec<Cause>,
    pub(super) connections: BTreeSet<(NodeCore, LeaseClient)>,
    pub(super) publishes: usize,
    /// Messages to these nodes are lost.
    pub(super) silent: Vec<NodeId>,
    /// Those messages, which a test can still deliver.
    pub(super) undelivered: Vec<(NodeCore, Box<LeaseMessage>)>,
    /// No link to these nodes is up.
    pub(super) unlinked: Vec<NodeId>,
    /// The results of the next publishes. Further ones succeed.
    pub(super) failures: VecDeque<PublishError>,
    /// While this is set, publishes get no result and are collected here.
    pub(super) unanswered: Option<Vec<(NodeCore, u64)>>,
    pub(super) reply: Option<Result<LeaseReply, Refusal>>,
    /// The protocol of all links.
    pub(super) protocol: u8,
    last_ticket: u64,
}

fn cores_of(node: NodeId) -> impl Iterator<Item = NodeCore> {
    (0..CORES).map(CoreId).map(move |core| NodeCore { node, core })
}

impl TestCluster {
    pub(super) fn new(nodes: u64) -> Self {
        let mut cluster = Self {
            now: Now { monotonic: Instant(1_000_000_000), wall_ms: 1_800_000_000_000 },
            members: Vec::new(),
            machines: BTreeMap::new(),
            published: BTreeMap::new(),
            listings: BTreeMap::new(),
            lifetime: Lifetime::Default,
            removals: Vec::new(),
            connections: BTreeSet::new(),
            publishes: 0,
            silent: Vec::new(),
            undelivered: Vec::new(),
            unlinked: Vec::new(),
            failures: VecDeque::new(),
            unanswered: None,
            reply: None,
            protocol: ProtocolRange::SUPPORTED.highest,
            last_ticket: 0,
        };
        (1..=nodes).for_each(|node| cluster.start(NodeId(node)));
        cluster
    }

    /// Starts a node without leases. A running one is replaced in a single change of the members.
    pub(super) fn start(&mut self, node: NodeId) {
        self.forget(node);
        self.last_ticket += 1;
        self.members.push(HomeCandidate {
            node,
            incarnation: Incarnation(self.last_ticket),
            ..HomeCandidate::default()
        });
        for me in cores_of(node) {
            let homes = Homes::new(me, CORES, Vec::new());
            self.machines.insert(me, Leases::new(self.now, homes));
        }
        self.announce_members();
    }

    pub(super) fn kill(&mut self, node: NodeId) {
        self.forget(node);
        self.announce_members();
    }

    fn forget(&mut self, node: NodeId) {
        self.members.retain(|it| it.node != node);
        self.machines.retain(|at, _| at.node != node);
        self.published.retain(|(_, at), _| *at != node);
        self.connections.retain(|(at, _)| at.node != node);
    }

    pub(super) fn announce_members(&mut self) {
        let members = self.members.clone();
        self.broadcast(|me| LeaseEvent::Homes(Homes::new(me, CORES, members.clone())));
    }

    pub(super) fn broadcast(&mut self, event: impl Fn(NodeCore) -> LeaseEvent) {
        for at in Vec::from_iter(self.machines.keys().copied()) {
            self.handle(at, event(at));
        }
    }

    /// Sends a request to a node, on its cores in turn. Returns the reply if it comes at once.
    pub(super) fn request(
        &mut self,
        node: u64,
        caller: &Caller,
        request: LeaseRequest,
    ) -> Option<Result<LeaseReply, Refusal>> {
        self.last_ticket += 1;
        let (ticket, caller) = (self.last_ticket, caller.clone());
        let (node, core) = (NodeId(node), CoreId(ticket as u16 % CORES));
        self.reply = None;
        let event = LeaseEvent::Request { ticket, caller, request };
        self.handle(NodeCore { node, core }, event);
        self.reply.take()
    }

    pub(super) fn handle(&mut self, at: NodeCore, event: LeaseEvent) {
        let mut out = Vec::new();
        if let Some(machine) = self.machines.get_mut(&at) {
            machine.handle(self.now, event, &mut out);
        }
        self.perform(at, out);
    }

    pub(super) fn perform(&mut self, at: NodeCore, effects: Vec<LeaseEffect>) {
        // The check visits every lease and saved state, which would take minutes in the tests of limits.
        if let Some(machine) = self.machines.get(&at)
            && self.publishes < CHECKED_PUBLISHES_MAX
        {
            assert_eq!(machine.check_invariants(), Ok(()));
        }
        for effect in effects {
            match effect {
                LeaseEffect::Reply(_, reply) => self.reply = Some(reply),
                LeaseEffect::ToCore(core, message) => {
                    self.handle(NodeCore { core, ..at }, LeaseEvent::Message(message));
                }
                LeaseEffect::ToNode(node, message) if self.silent.contains(&node) => {
                    self.undelivered.push((NodeCore { node, ..at }, message));
                }
                LeaseEffect::ToNode(node, message) if self.unlinked.contains(&node) => {
                    self.handle(at, LeaseEvent::Unsent(message));
                }
                LeaseEffect::ToNode(node, message) => {
                    let bytes = message.encode(self.protocol);
                    let message =
                        LeaseMessage::decode(&bytes, self.protocol, &AccessKeys::default())
                            .expect("it decodes");
                    self.handle(NodeCore { node, ..at }, LeaseEvent::Message(Box::new(message)));
                }
                LeaseEffect::FindListed { number, key, .. } => {
                    let listing = self.listings.get(&*key).cloned().unwrap_or(Listing::Absent);
                    self.handle(at, LeaseEvent::Listed(number, listing));
                }
                LeaseEffect::Publish { number, key, text, lifetime, .. } => {
                    self.lifetime = lifetime;
                    self.publishes += 1;
                    self.connections.insert((at, key.client.clone()));
                    let is_refused =
                        matches!(self.failures.front(), Some(PublishError::Refused(_)));
                    // The session keeps the previous text if it refuses a change.
                    if !is_refused || !self.published.contains_key(&(Arc::clone(&key), at.node)) {
                        self.published.insert((key, at.node), text);
                    }
                    if let Some(unanswered) = &mut self.unanswered {
                        unanswered.push((at, number));
                    } else {
                        let result = self.failures.pop_front().map_or(Ok(()), Err);
                        self.handle(at, LeaseEvent::Published(number, result));
                    }
                }
                LeaseEffect::Check { key, text, .. } => {
                    self.published.entry((key, at.node)).or_insert(text);
                }
                LeaseEffect::Remove { key, cause, .. } => {
                    assert!(self.published.remove(&(key, at.node)).is_some());
                    self.removals.push(cause);
                }
                LeaseEffect::EndAtOwner(_) => {}
                LeaseEffect::Close(client) => assert!(self.connections.remove(&(at, client))),
            }
        }
    }

    /// Lets time pass without running any timer.
    pub(super) fn skip(&mut self, milliseconds: u64) {
        self.now.monotonic = self.now.monotonic + Duration::from_millis(milliseconds);
        self.now.wall_ms += milliseconds;
    }

    /// Runs the timers for this long, in steps of 100 ms.
    pub(super) fn wait(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds / 100 {
            self.skip(100);
            for at in Vec::from_iter(self.machines.keys().copied()) {
                let machine = self.machines.get_mut(&at).expect("it runs");
                let mut out = Vec::new();
                if machine.next_timeout().is_some_and(|it| it <= self.now.monotonic) {
                    machine.handle_timeout(self.now, &mut out);
                }
                self.perform(at, out);
            }
        }
    }

    /// The texts of all registrations, sorted. A lease that two nodes publish appears twice.
    pub(super) fn texts(&self) -> Vec<&str> {
        let mut texts = Vec::from_iter(self.published.values().map(|it| &**it));
        texts.sort_unstable();
        texts
    }

    /// The node that has the only registration.
    pub(super) fn holder(&self) -> NodeId {
        assert_eq!(self.published.len(), 1, "{:?}", self.published);
        self.published.keys().next().expect("one").1
    }

    /// Whether no machine has a lease or an open request.
    pub(super) fn is_empty(&self) -> bool {
        self.connections.is_empty() && self.machines.values().all(|it| it.next_timeout().is_none())
    }
}
