//! The data cores of a cluster world: an engine, its disk, and the input that waits for its next
//! turn. A core without input sleeps until its engine's next timeout.

use std::sync::Arc;
use std::time::Duration;

use rollcall_core::cluster::link::PeerSilence;
use rollcall_core::cluster::load::LoadSigns;
use rollcall_core::cluster::peer_message::PeerMessage;
use rollcall_core::cluster::slots::SlotTable;
use rollcall_core::data;
use rollcall_core::engine::{ClientEffect, Engine};
use rollcall_core::machine::{Instant, Now};
use rollcall_core::meta::membership::Event;
use rollcall_core::model::names::{CoreId, Incarnation, NodeCore, NodeId};
use rollcall_core::session;

use super::fleet::{GatewayInput, SimGateway};
use super::journals::JournalDisk;
use super::nodes::ClusterWorld;
use super::omissions::{OmittedRule, OmittingObserver};
use super::slow_cores::SlowCore;
use super::{NEVER, TICK};

/// How long the acknowledgement of a push may take. A core that has other work gets it sooner.
const ACKNOWLEDGEMENT_DELAY_MAX: Duration = Duration::from_millis(60);

/// What a core gets from its sockets, its links, other cores and the control executor.
pub(super) enum CoreInput {
    Session(session::Event),
    Gateway(Box<GatewayInput>),
    FromNode(NodeId, Box<PeerMessage>),
    /// The core's link to this node is up.
    Linked(NodeId),
    /// The link from this core of another node is up.
    LinkedFrom(NodeCore),
    Table {
        table: Arc<SlotTable>,
        incarnation: Incarnation,
        grace: Duration,
    },
    SavedTable(Arc<SlotTable>),
    Unreachable(Vec<NodeId>),
    /// The signs of overload of all nodes.
    Load(LoadSigns),
    /// Close the client connections over this time.
    MoveClients(Duration),
}

/// One data core of a process.
pub(super) struct SimWorker {
    pub(super) engine: Engine<OmittingObserver>,
    pub(super) disk: JournalDisk,
    pub(super) gateway: Option<Box<SimGateway>>,
    /// `None` if its turns take no time.
    pub(super) slow: Option<Box<SlowCore>>,
    inbox: Vec<CoreInput>,
    /// When the engine has work, from the inbox or of its own.
    wakes_at: Instant,
    is_probed: bool,
    pub(super) stalled_since: Option<Instant>,
    /// How many connections the core has accepted.
    pub(super) connections: u32,
}

impl SimWorker {
    /// Runs the journal until the shard may serve, as the production worker does at startup.
    pub(super) fn start(
        engine: Engine<OmittingObserver>,
        disk: JournalDisk,
        gateway: Option<Box<SimGateway>>,
    ) -> Self {
        let mut worker = Self {
            engine,
            disk,
            gateway,
            slow: None,
            inbox: Vec::new(),
            wakes_at: Instant::default(),
            is_probed: false,
            stalled_since: None,
            connections: 0,
        };
        while !worker.engine.data().journal().is_ready() {
            worker.receive_from_disk();
            worker.engine.handle_timeouts();
            worker.submit_to_disk();
        }
        let now = worker.engine.now().monotonic;
        worker.engine.data_mut().serve(now);
        worker
    }

    /// Returns whether an operation has completed.
    fn receive_from_disk(&mut self) -> bool {
        let mut has_completed = false;
        while let Some(done) = self.disk.next_result(self.engine.now().monotonic) {
            self.engine.handle_data_event(done.into());
            has_completed = true;
        }
        self.engine.route_data_effects();
        has_completed
    }

    pub(super) fn submit_to_disk(&mut self) {
        let now = self.engine.now().monotonic;
        for (queue, operation) in self.engine.output.disk.drain(..) {
            self.disk.submit(now, queue, operation);
        }
    }

    /// Passes the state of the links on, and returns the signs of overload since the last probe.
    fn sample_load(&mut self, now: Now, links: &[PeerSilence], peers: usize) -> LoadSigns {
        let (mut signs, mut input_lag) = (LoadSigns::default(), Duration::ZERO);
        if let Some(slow) = &mut self.slow {
            (signs, input_lag) = (slow.on_probed(links, peers), slow.input_lag);
        }
        if let Some(gateway) = &mut self.gateway {
            signs.delays_heartbeats = gateway.on_probed(now, links, input_lag);
        }
        signs
    }

    /// Handles what is due. A disk operation completes in the next turn, unless that is so much
    /// later that the disk would seem slow.
    fn run_engine(&mut self, step: Duration) {
        self.engine.route_data_effects();
        loop {
            self.engine.settle();
            self.engine.handle_due();
            self.submit_to_disk();
            if step <= TICK || !self.receive_from_disk() {
                break;
            }
        }
        let timeouts = [self.engine.next_timeout(), self.disk.completes_at()];
        self.wakes_at = timeouts.into_iter().flatten().min().unwrap_or(NEVER);
    }
}

impl ClusterWorld {
    /// Queues input for a core, unless the node is down.
    pub(super) fn post(&mut self, node: usize, core: CoreId, input: CoreInput) {
        if let Some(process) = &mut self.processes[node] {
            let worker = process.worker(core);
            worker.inbox.push(input);
            worker.wakes_at = Instant::default();
        }
    }

    /// Asks a core for the state of its links, behind its other input.
    pub(super) fn probe_core(&mut self, node: usize, core: CoreId) {
        self.process_mut(node).worker(core).is_probed = true;
    }

    pub(super) fn enqueue(&mut self, node: usize, core: CoreId, event: session::Event) {
        self.post(node, core, CoreInput::Session(event));
    }

    /// Passes a peer's message to the core of its slot.
    pub(super) fn on_peer_message(
        &mut self,
        node: usize,
        from: NodeId,
        mut message: Box<PeerMessage>,
    ) {
        if self.omitted.is_some() {
            self.relabel_incarnation(node, from, &mut message);
            if self.is_answered_by_former(node, from, &message)
                || self.is_fenced_by_epoch(node, &message)
            {
                return;
            }
        }
        // A process has no data links before its first slot table.
        if let Some(process) = self.processes[node].as_ref().filter(|it| it.installed.is_some()) {
            let core = message.slot.core(process.me().weight);
            self.post(node, core, CoreInput::FromNode(from, message));
        }
    }

    /// Gives the shard of a core an event that only an omitted rule produces.
    pub(super) fn inject(&mut self, node: usize, core: CoreId, event: data::Event) {
        let worker = self.process_mut(node).worker(core);
        worker.engine.handle_data_event(event);
        worker.wakes_at = Instant::default();
    }

    /// Runs a core if it has work, and is neither stalled nor in the middle of a turn.
    pub(super) fn run_core(&mut self, node: usize, core: CoreId) {
        if !self.try_end_turn(node, core) {
            return;
        }
        let now = self.now.monotonic;
        let worker = self.process_mut(node).worker(core);
        if worker.stalled_since.is_some() {
            return;
        }
        let is_probed = std::mem::take(&mut worker.is_probed);
        if worker.wakes_at <= now
            || worker.slow.as_ref().is_some_and(|it| it.is_due(now))
            || worker.gateway.as_ref().is_some_and(|it| it.wakes_at() <= now)
        {
            self.turn(node, core);
        }
        if is_probed {
            self.answer_probe(node, core);
        }
    }

    /// One turn of a core, in the order of the production worker: disk, input, what is due, then the
    /// output.
    fn turn(&mut self, node: usize, core: CoreId) {
        let (now, step) = (self.now_at(node), self.step);
        let worker = self.process_mut(node).worker(core);
        worker.engine.set_time(now);
        worker.gateway.iter_mut().for_each(|it| it.set_time(now));
        worker.receive_from_disk();
        let mut inbox = std::mem::take(&mut worker.inbox);
        self.admit_input(node, core, &mut inbox);
        for input in inbox.drain(..) {
            self.show_to_gateway(node, core, &input);
            self.on_core_input(node, core, input);
        }
        let worker = self.process_mut(node).worker(core);
        assert!(worker.inbox.is_empty(), "input causes no input");
        worker.inbox = inbox;
        if self.scenario.has_fleet {
            self.feed_from_gateway(node, core);
        }
        let worker = self.process_mut(node).worker(core);
        worker.run_engine(step);
        if worker.slow.is_some() {
            self.try_end_turn(node, core);
        } else {
            self.end_turn(node, core);
        }
    }

    /// Sends what a turn has produced.
    pub(super) fn end_turn(&mut self, node: usize, core: CoreId) {
        if self.scenario.has_fleet {
            self.return_to_gateway(node, core);
        }
        self.perform(node, core);
    }

    fn on_core_input(&mut self, node: usize, core: CoreId, input: CoreInput) {
        let omitted = self.omitted;
        let engine = &mut self.process_mut(node).worker(core).engine;
        match input {
            CoreInput::Session(event) => engine.enqueue(event),
            CoreInput::Gateway(input) => self.on_gateway_input(node, core, *input),
            CoreInput::FromNode(from, message) => engine.on_peer_message(from, message),
            CoreInput::Linked(other) if omitted == Some(OmittedRule::ResentAfterLink) => {
                engine.handle_data_event(data::Event::Linked(other));
            }
            CoreInput::LinkedFrom(other) if omitted == Some(OmittedRule::ResentAfterLink) => {
                engine.handle_data_event(data::Event::LinkedFrom(other));
            }
            CoreInput::Linked(other) => engine.on_linked(other),
            CoreInput::LinkedFrom(other) => engine.on_linked_from(other),
            CoreInput::Table { table, incarnation, grace } => {
                engine.data_mut().set_session_grace(grace);
                self.install_on_core(node, core, &table, incarnation);
            }
            CoreInput::SavedTable(table) => engine.install_saved_table(&table),
            CoreInput::Unreachable(nodes) => engine.set_unreachable(&nodes),
            CoreInput::Load(signs) => {
                engine.set_cluster_load(signs);
                if let Some(slow) = &mut self.process_mut(node).worker(core).slow {
                    slow.has_slow_node = signs.is_slow;
                }
            }
            CoreInput::MoveClients(window) => self.move_clients(node, core, window),
        }
    }

    pub(super) fn answer_probe(&mut self, node: usize, core: CoreId) {
        let links = self.silences(node, core);
        let now = self.now_at(node);
        let peers = self.links.peer_count(node, core);
        let signs = self.process_mut(node).worker(core).sample_load(now, &links, peers);
        if signs.is_any() {
            self.notify(node, now.monotonic, Event::CoreLoad(signs));
        }
        let stored = self.process(node).workers[core.index()].engine.data().stored_amount();
        self.notify(node, self.now.monotonic, Event::CoreStores(core, stored));
        self.notify(node, self.now.monotonic, Event::CoreProbed { core, links });
    }

    fn install_on_core(
        &mut self,
        node: usize,
        core: CoreId,
        table: &Arc<SlotTable>,
        incarnation: Incarnation,
    ) {
        self.update_links(node, core, table);
        let installed = self.table_for_engines(table);
        let engine = &mut self.process_mut(node).worker(core).engine;
        let is_first = engine.observer.first_incarnation.is_none();
        engine.observer.first_incarnation.get_or_insert(incarnation);
        engine.install_table(incarnation, &installed);
        if !is_first {
            self.forge_resyncs(node, core, table);
            self.end_graces(node, core);
        }
    }

    /// Carries out the output of a core's engine. The queues keep their capacity.
    fn perform(&mut self, node: usize, core: CoreId) {
        let mut output = std::mem::take(&mut self.process_mut(node).worker(core).engine.output);
        let has_admin_effects = !output.federation.is_empty() || !output.taken_offline.is_empty();
        assert!(!has_admin_effects, "no operator acts on clients");
        output.reports.clear();
        for effect in output.clients.drain(..) {
            match effect {
                ClientEffect::Response { connect_id, reply_to, response } => {
                    self.on_answer(node, connect_id, reply_to, &response)
                }
                ClientEffect::Push { connect_id, request_id } => {
                    let events = self.push(node, connect_id, request_id).into_iter().flatten();
                    let arrives_at = self.now.monotonic + ACKNOWLEDGEMENT_DELAY_MAX;
                    let worker = self.process_mut(node).worker(core);
                    worker.inbox.extend(events.map(CoreInput::Session));
                    worker.wakes_at = worker.wakes_at.min(arrives_at);
                }
                ClientEffect::Resume(_) | ClientEffect::Close(_) => {
                    panic!("no connection is parked or closed here: {effect:?}")
                }
            }
        }
        for (to, message) in output.cores.drain(..) {
            self.enqueue(node, to, session::Event::FromCore { core, message });
        }
        for report in output.owner_reports.drain(..) {
            if !self.is_lost_in_storm() {
                self.notify(node, self.now.monotonic, Event::Owner(report));
            }
        }
        for (to, message) in output.peers.drain(..) {
            if let Some(forged) = self.forged(to, &message) {
                self.inject(node, core, forged);
            }
            self.send(node, core, to, &message);
        }
        self.process_mut(node).worker(core).engine.output = output;
    }
}
