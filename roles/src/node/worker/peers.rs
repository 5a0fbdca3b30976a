//! Exchanges slot messages between a data core and the cores of other nodes.
//!
//! An incoming message arrives on one core and takes one hop to the core that has its slot. An
//! outgoing message uses the links of the sending core.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::vec;

use rollcall_base::messages::{ClusterTopology, MeshMessage, ToControl};
use rollcall_core::admission::WorkClass;
use rollcall_core::cluster::link::PeerSilence;
use rollcall_core::cluster::load::LoadSigns;
use rollcall_core::cluster::slots::Slot;
use rollcall_core::gateway::homes::HomeCandidate;
use rollcall_core::gateway::leases::LeaseEvent;
use rollcall_core::limits;
use rollcall_core::model::names::{CoreId, Incarnation, NodeId};
use rollcall_core::support::budget::MemoryCharge;
use rollcall_io::clock::{Clock, CoreClock};
use rollcall_io::executor::{WakeHandle, Wakeup};
use rollcall_io::links::{LinkEndpoint, PeerArrival, PeerMessenger};
use rollcall_io::mesh::MeshAddress;

use super::{Worker, core_address};

const ARRIVALS_PER_CLOCK_READ: usize = 32;

/// A core's links to other nodes.
pub(crate) struct CoreLinks {
    local: Arc<LinkEndpoint>,
    wake_handle: WakeHandle,
    /// The memory of the send queues.
    charge: MemoryCharge,
    /// Started with the first slot table, because earlier messages could not be handled.
    pub(super) channels: Option<PeerMessenger>,
    /// The messages that an earlier turn had no time for. No others are taken before them.
    unhandled: Option<vec::IntoIter<PeerArrival>>,
    /// The session nodes, which can be the homes of leases.
    pub(super) sessions: Vec<HomeCandidate>,
    /// The nodes that this node cannot reach while it is isolated.
    pub(super) unreachable: Vec<NodeId>,
}

impl CoreLinks {
    /// `wake_handle` wakes the core when a message arrives.
    pub(crate) fn new(
        local: Arc<LinkEndpoint>,
        wake_handle: WakeHandle,
        charge: MemoryCharge,
    ) -> Self {
        Self {
            local,
            wake_handle,
            charge,
            channels: None,
            unhandled: None,
            sessions: Vec::new(),
            unreachable: Vec::new(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.unhandled.is_none() && self.channels.as_ref().is_none_or(PeerMessenger::is_quiet)
    }

    fn take_arrivals(&mut self) -> vec::IntoIter<PeerArrival> {
        self.unhandled.take().unwrap_or_else(|| {
            let arrivals = self.channels.as_mut().map(PeerMessenger::take);
            arrivals.unwrap_or_default().into_iter()
        })
    }
}

impl Worker {
    /// Installs a slot table and keeps links to the listed peers.
    pub(super) fn on_topology(&mut self, topology: &ClusterTopology) {
        let incarnation = Incarnation(topology.incarnation);
        let labels = &mut self.handler.engine.observer.labels;
        if let Some(history) =
            self.history.as_ref().filter(|_| self.core.0 == 0 && *labels != topology.labels)
        {
            history.set_labels(Arc::clone(&topology.labels));
        }
        *labels = Arc::clone(&topology.labels);
        let engine = &mut self.handler.engine;
        engine.data_mut().set_session_grace(topology.grace);
        if topology.is_saved {
            return engine.install_saved_table(&topology.table);
        }
        engine.install_table(incarnation, &topology.table);
        let Some(links) = &mut self.transport.links else {
            return;
        };
        let cores = u16::try_from(self.transport.mesh.cores()).expect("core numbers fit in u16");
        if links.channels.is_none() {
            match PeerMessenger::start(&links.local, self.core, cores, links.wake_handle.clone()) {
                Ok(channels) => links.channels = Some(channels),
                Err(error) => {
                    let core = self.core.0;
                    tracing::error!(target: "rollcall::driver::neighbours", core, %error, "cannot start peer links; retrying with the next slot table");
                    return;
                }
            }
        }
        if let Some(channels) = &mut links.channels {
            channels.set_peers(topology.peers.iter().cloned());
        }
    }

    /// Answers the control executor's probe.
    pub(super) fn on_probe(&mut self) {
        let mut silences = Vec::new();
        if let Some(links) = &mut self.transport.links
            && let Some(channels) = &links.channels
        {
            silences = channels.silences();
            links.charge.set(channels.memory_bytes());
            // The heartbeats of a busy peer are late, but its messages keep arriving on its own link.
            let is_active = |link: &&PeerSilence| link.silent_for <= limits::ADMISSION_PEER_SILENCE;
            let active: BTreeSet<_> = silences.iter().filter(is_active).map(|it| it.node).collect();
            self.admission.has_silent_peer = channels.peer_ids().any(|it| !active.contains(&it));
        }
        let apis = &self.frontends.apis;
        apis.gateway.on_lease_event(LeaseEvent::Probed {
            links: silences.clone(),
            http_lag: apis.http_lag(),
        });
        let load = self.sample_load();
        if load.is_any() {
            self.send_to_control(ToControl::Load(load));
        }
        let stored = self.handler.engine.data().stored_amount();
        self.send_to_control(ToControl::Probed(self.core, silences, stored));
    }

    /// This core's signs of overload since the last probe.
    fn sample_load(&mut self) -> LoadSigns {
        let apis = &self.frontends.apis;
        let (bolt, grpc) = (self.frontends.bolt.backlog(), apis.nacos.backlog());
        let mut counts = apis.gateway.requests.borrow().counts();
        // Each port queues its own TLS handshakes.
        let class = WorkClass::Handshake.index();
        for port in [self.frontends.bolt.handshakes().counts(), apis.nacos.handshake_counts()] {
            counts.refused[class] += port.refused[class];
        }
        let mut load =
            self.load_meter.sample(counts, bolt.input_lag.max(grpc.input_lag).max(apis.http_lag()));
        load.delays_heartbeats = apis.gateway.delays_renewals();
        // Without the kernel's statistics, any overload may be a lack of CPU.
        load.is_slow = self.cpu_wait.was_starved().unwrap_or(load.is_any());
        load
    }

    /// Takes the signs of overload of all nodes.
    pub(super) fn on_cluster_load(&mut self, load: LoadSigns) {
        self.admission.has_slow_node = load.is_slow;
        self.handler.engine.set_cluster_load(load);
        let gateway = &self.frontends.apis.gateway;
        gateway.on_lease_event(LeaseEvent::ClusterLoad(load));
    }

    /// Follows a long turn with turns that read no client. Links are written only between turns, so the
    /// replies to peers would otherwise wait for the new work of the next turn, at each hop of a registration.
    /// A takeover advances by one slice in each turn, so these turns get as much time as the long one took.
    pub(super) async fn serve_peers_after_long_turn(&mut self, wakeup: &mut Wakeup) {
        let now = CoreClock::monotonic();
        let length = now.since(self.now().monotonic);
        if length < limits::PEER_TURN_AFTER {
            return;
        }
        // The readers that the runtime woke during the last yield are queued behind this task.
        wakeup.yield_turn(now).await;
        loop {
            let has_backlog = self.peer_turn();
            wakeup.yield_turn(self.now().monotonic).await;
            if !has_backlog || CoreClock::monotonic().since(now) >= length {
                return;
            }
        }
    }

    /// Returns whether work is left for another turn.
    fn peer_turn(&mut self) -> bool {
        self.tick();
        self.poll_disk();
        self.poll_peers();
        // With several cores, even this core's own share of the messages takes a channel.
        self.transport.mesh.flush();
        self.poll_cores();
        self.poll_gateway();
        self.run_engine();
        self.dispatch_output();
        self.flush(false);
        let has_messages = self.transport.links.as_ref().is_some_and(|it| it.unhandled.is_some());
        has_messages
            || self.handler.engine.next_timeout().is_some_and(|at| at <= self.now().monotonic)
    }

    /// Handles the messages of other nodes, unless the channels to other cores are full.
    pub(super) fn poll_peers(&mut self) -> bool {
        let links = self.transport.links.as_mut();
        let Some(links) = links.filter(|it| !it.is_idle()) else {
            return false;
        };
        if !self.transport.mesh.has_room() {
            return false;
        }
        let mut arrivals = links.take_arrivals();
        // A slow node can get seconds of work from fast peers at once, and must not fall silent over it.
        let ends_at = (arrivals.len() > ARRIVALS_PER_CLOCK_READ)
            .then(|| Clock::monotonic() + limits::ADMISSION_TURN);
        loop {
            self.handle_arrivals(arrivals.by_ref().take(ARRIVALS_PER_CLOCK_READ));
            if arrivals.as_slice().is_empty() {
                return true;
            }
            if let Some(links) = &mut self.transport.links
                && ends_at.is_some_and(|at| at <= Clock::monotonic())
            {
                links.unhandled = Some(arrivals);
                return true;
            }
        }
    }

    fn handle_arrivals(&mut self, arrivals: impl Iterator<Item = PeerArrival>) {
        for arrival in arrivals {
            match arrival {
                // An outgoing link carries only this core's messages.
                PeerArrival::Linked(node, protocol) => {
                    self.handler.engine.set_peer_protocol(node, protocol);
                    self.handler.engine.on_linked(node);
                    let gateway = &self.frontends.apis.gateway;
                    gateway.on_lease_event(LeaseEvent::Linked(node));
                }
                PeerArrival::Lease(message) => {
                    let gateway = &self.frontends.apis.gateway;
                    gateway.on_lease_event(LeaseEvent::Message(message));
                }
                PeerArrival::LinkedFrom(sender) => {
                    for index in 0..self.transport.mesh.cores() {
                        self.transport
                            .mesh
                            .send(core_address(index), MeshMessage::LinkedFrom(sender));
                    }
                }
                PeerArrival::Message(node, peer_message) => {
                    let core = self.core_of(peer_message.slot);
                    if core == self.core && self.transport.mesh.cores() == 1 {
                        self.handler.engine.on_peer_message(node, peer_message);
                    } else {
                        // Messages for this core take the channel too, to stay behind a pending
                        // `LinkedFrom` notice.
                        let message = MeshMessage::FromNode(node, peer_message);
                        self.transport.mesh.send(MeshAddress::Core(core), message);
                    }
                }
            }
        }
    }

    /// Sends the owners' reports to the control executor, and the peer messages over the links.
    pub(super) fn send_to_peers(&mut self) {
        let output = &mut self.handler.engine.output;
        if !output.owner_reports.is_empty() {
            for report in output.owner_reports.drain(..) {
                let report = MeshMessage::ToControl(ToControl::Owner(report));
                self.transport.mesh.send(MeshAddress::Control, report);
            }
        }
        if output.peers.is_empty() {
            return;
        }
        let links = self.transport.links.as_mut().and_then(|links| links.channels.as_mut());
        match links {
            Some(links) => links.send(output.peers.drain(..)),
            // A new link triggers a resync, which covers these messages.
            None => output.peers.clear(),
        }
    }

    fn core_of(&self, slot: Slot) -> CoreId {
        let cores = u16::try_from(self.transport.mesh.cores()).expect("core numbers fit in u16");
        slot.core(cores)
    }
}
