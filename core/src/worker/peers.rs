//! Routes what arrives from other nodes, and keeps a core's view of those nodes current.
//!
//! An incoming message arrives on one core and takes one hop to the core that has its slot. An
//! outgoing message uses the links of the sending core.

use std::sync::Arc;
use std::{array, vec};

use rollcall_cluster::arrival::PeerArrival;
use rollcall_cluster::exchange::{ToData, ToSession};
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{CoreId, Incarnation, NodeId};

use super::follower_batches::FollowerBatches;
use super::{ClusterTopology, SiblingMessage, WorkerEffect, WorkerHost, table, turn_time};
use crate::engine::{Engine, Observer};
use crate::limits;
use crate::virtual_connections::ClusterView;

const ARRIVALS_PER_CLOCK_READ: usize = 32;

/// The event loop's side of the links to other nodes.
pub(super) struct PeerDriver {
    cores: u16,
    /// The messages that an earlier turn had no time or no room for. No others are taken before them.
    unhandled: Option<vec::IntoIter<PeerArrival>>,
    sessions: Vec<NodeId>,
    /// The nodes that this node cannot reach while it is isolated.
    unreachable: Vec<NodeId>,
    batches: FollowerBatches,
    /// Messages that other cores have passed on, up to a batch. It is empty between reads of the channels.
    forwarded: Vec<(NodeId, Box<PeerMessage>)>,
}

impl PeerDriver {
    pub(super) fn new(cores: u16) -> Self {
        Self {
            cores,
            unhandled: None,
            forwarded: Vec::new(),
            sessions: Vec::new(),
            unreachable: Vec::new(),
            batches: FollowerBatches::default(),
        }
    }

    /// Passes the engine's messages to the links, except those that wait for a batch.
    pub(super) fn send(&mut self, host: &mut impl WorkerHost) {
        let now = turn_time(host);
        self.batches.exchange(now, &mut host.engine_mut().output.peers);
        self.fail_unlinked_checks(host);
        host.send_to_peers();
    }

    /// Fails at once the checks of copies that have no link, because a query waits for each.
    fn fail_unlinked_checks(&mut self, host: &impl WorkerHost) {
        let messages = host.engine().output.peers.iter();
        let responses =
            Vec::from_iter(messages.filter_map(|(node, message)| match message.content {
                PeerPayload::ToData(ToData::CheckCopy { token, .. }) if !host.is_linked(*node) => {
                    let content =
                        PeerPayload::ToSession(ToSession::CopyChecked { token, is_current: false });
                    Some(PeerArrival::Message(
                        *node,
                        Box::new(PeerMessage { content, ..**message }),
                    ))
                }
                _ => None,
            }));
        if !responses.is_empty() {
            let earlier = self.unhandled.take().into_iter().flatten();
            self.unhandled = Some(Vec::from_iter(earlier.chain(responses)).into_iter());
        }
    }

    /// Holds back no message any more, because the core is about to exit.
    pub(super) fn on_stop(&mut self, now: Instant) {
        self.batches.pause(now);
    }

    /// When the messages that wait for a batch must be sent.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.batches.next_timeout()
    }

    /// Whether messages of an earlier turn are left, and can be handled.
    #[inline]
    pub(super) fn has_unhandled(&self, host: &impl WorkerHost) -> bool {
        let next = self.unhandled.as_ref().and_then(|it| it.as_slice().first());
        next.is_some_and(|arrival| !self.must_wait(host, arrival))
    }

    #[inline]
    pub(super) fn has_input(&self, host: &impl WorkerHost) -> bool {
        match self.unhandled {
            Some(_) => self.has_unhandled(host),
            None => host.has_arrivals(),
        }
    }

    /// Whether a message is for a core whose outbox is full.
    #[inline]
    fn must_wait(&self, host: &impl WorkerHost, arrival: &PeerArrival) -> bool {
        self.cores > 1
            && matches!(arrival, PeerArrival::Message(_, it) if host.is_outbox_full(it.slot.core(self.cores)))
    }

    /// Installs a slot table and its list of nodes.
    pub(super) fn on_topology(
        &mut self,
        host: &mut impl WorkerHost,
        topology: &Arc<ClusterTopology>,
    ) {
        host.perform(WorkerEffect::Labels(topology));
        self.batches.set_table(turn_time(host), &topology.table);
        let engine = host.engine_mut();
        engine.data_mut().set_session_grace(topology.grace);
        if let Some(history) = engine.data_mut().history() {
            history.set_owners(Arc::clone(&topology.table) as _);
        }
        if topology.is_saved {
            engine.install_saved_table(&topology.table);
        } else {
            engine.install_table(Incarnation(topology.incarnation), &topology.table);
        }
        host.perform(WorkerEffect::Topology(topology));
        self.sessions = topology.table.sessions().iter().map(|session| session.node).collect();
        self.update_view(host);
    }

    pub(super) fn set_unreachable(&mut self, host: &mut impl WorkerHost, nodes: Vec<NodeId>) {
        host.engine_mut().set_unreachable(&nodes);
        self.unreachable = nodes;
        self.update_view(host);
    }

    /// Gives the front ends their view of the session nodes.
    pub(super) fn update_view(&self, host: &mut impl WorkerHost) {
        let (me, mut sessions) = (host.engine().me().node, self.sessions.iter());
        let view = ClusterView {
            cores: self.cores,
            is_cluster: !self.sessions.is_empty(),
            has_peers: sessions.clone().any(|node| *node != me && !self.unreachable.contains(node)),
            is_isolated: sessions.any(|node| self.unreachable.contains(node)),
            is_removed: !self.sessions.is_empty()
                && !self.sessions.contains(&me)
                && self.unreachable.is_empty(),
        };
        table::update(host, |table| table.set_cluster(view));
    }

    /// Handles the messages of other nodes, up to the first that needs a full outbox.
    pub(super) fn poll(&mut self, host: &mut impl WorkerHost) -> bool {
        if !self.has_input(host) || !host.has_room() {
            return false;
        }
        let mut arrivals =
            self.unhandled.take().unwrap_or_else(|| host.take_arrivals().into_iter());
        // A slow node can get seconds of work from fast peers at once. It spreads that over several
        // turns, so that its heartbeats continue.
        let ends_at = (arrivals.len() > ARRIVALS_PER_CLOCK_READ)
            .then(|| host.uptime() + limits::ADMISSION_TURN);
        let mut handled = 0;
        while let Some(next) = arrivals.as_slice().first() {
            let reads_clock = handled > 0 && handled % ARRIVALS_PER_CLOCK_READ == 0;
            if self.must_wait(host, next)
                || reads_clock && ends_at.is_some_and(|at| at <= host.uptime())
            {
                self.unhandled = Some(arrivals);
                break;
            }
            if self.cores == 1 && handled % limits::PREFETCH_BATCH == 0 && arrivals.len() > 1 {
                host.engine().data().prefetch(array::from_fn(|it| {
                    match arrivals.as_slice().get(it)? {
                        PeerArrival::Message(_, message) => Some(&**message),
                        _ => None,
                    }
                }));
            }
            arrivals.next().into_iter().for_each(|arrival| self.on_arrival(host, arrival));
            handled += 1;
        }
        true
    }

    /// Takes a message that another core has passed on. [`Self::handle_forwarded`] must precede any other input.
    pub(super) fn on_forwarded(
        &mut self,
        engine: &mut Engine<impl Observer>,
        node: NodeId,
        message: Box<PeerMessage>,
    ) {
        self.forwarded.push((node, message));
        if self.forwarded.len() == limits::PREFETCH_BATCH {
            self.handle_forwarded(engine);
        }
    }

    pub(super) fn handle_forwarded(&mut self, engine: &mut Engine<impl Observer>) {
        if self.forwarded.len() > 1 {
            engine.data().prefetch(array::from_fn(|it| Some(&*self.forwarded.get(it)?.1)));
        }
        for (node, message) in self.forwarded.drain(..) {
            engine.on_peer_message(node, message);
        }
    }

    fn on_arrival(&self, host: &mut impl WorkerHost, arrival: PeerArrival) {
        match arrival {
            // An outgoing link carries only this core's messages, so the other cores need no
            // notice.
            PeerArrival::Linked(node) => {
                host.engine_mut().persistent().on_cluster_changed();
                host.engine_mut().on_linked(node);
            }
            PeerArrival::LinkedFrom(sender) => {
                for core in (0..self.cores).map(CoreId) {
                    host.send_to_core(core, SiblingMessage::LinkedFrom(sender));
                }
            }
            PeerArrival::Message(node, message) if self.cores == 1 => {
                host.engine_mut().on_peer_message(node, message);
            }
            // Messages for this core take the channel too, to stay behind a pending `LinkedFrom`
            // notice.
            PeerArrival::Message(node, message) => {
                let core = message.slot.core(self.cores);
                host.send_to_core(core, SiblingMessage::FromNode(node, message));
            }
        }
    }
}
