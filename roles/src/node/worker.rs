//! The event loop of a data core: reads input, runs the engine, writes its output, and sleeps when
//! there is no work.
//!
//! `Worker::turn` lists the steps of one iteration. The submodules hold the work that a Bolt
//! request on a standalone node does not need.

mod commands;
mod drain;
mod gateway;
mod history;
mod leases;
mod peers;
mod queries;
pub(crate) mod query_queue;
mod reports;
pub(crate) mod setup;

use std::rc::Rc;

use rollcall_base::data::history::HistoryStore;
use rollcall_base::messages::{MeshMessage, ToControl};
use rollcall_core::cluster::load::CoreLoadMeter;
use rollcall_core::data::{self, journal::DiskFailure};
use rollcall_core::engine::{ClientEffect, FederationEffect};
use rollcall_core::gateway::leases::LeaseEvent;
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::CoreId;
use rollcall_core::session;
use rollcall_core::session::core_message::CoreMessage;
use rollcall_core::session::response::ClientResponse;
use rollcall_io::clock::{Clock, CoreClock, Tick};
use rollcall_io::cpu_wait::CpuWaitMeter;
use rollcall_io::executor::Wakeup;
use rollcall_io::file::{AsyncDirectory, DiskErrorKind};
use rollcall_io::mesh::{Mesh, MeshAddress};
use rollcall_io::net::Net;
use rollcall_session::admission::AdmissionDriver;
use rollcall_session::apis::ClientApis;
use rollcall_session::bolt::cancel::CancelPolicy;
use rollcall_session::bolt::{Bolt, ClientHandler};
use rollcall_session::dns::Dns;
use rollcall_session::federation::Federation;

use drain::ClientHandover;
pub(crate) use peers::CoreLinks;
use query_queue::QueryQueue;

const NEVER: Instant = Instant(u64::MAX);
const LATE_TURN_NANOS: u64 = limits::LATE_TURN_THRESHOLD.as_nanos() as u64;

/// A data core: its engine and all I/O around it.
pub(crate) struct Worker {
    core: CoreId,
    clock: CoreClock,
    /// Owns the engine and translates the events of client connections for it.
    handler: ClientHandler,
    frontends: Frontends,
    admission: AdmissionDriver,
    load_meter: CoreLoadMeter,
    cpu_wait: CpuWaitMeter,
    transport: CoreTransport,
    /// The journal's directory, unless the journal is off.
    journal_files: Option<AsyncDirectory>,
    /// `None` if the history is off.
    history: Option<HistoryStore>,
    queries: QueryQueue,
    /// The client connections that are being moved to other nodes.
    handover: Option<ClientHandover>,
    shutdown: ShutdownState,
    /// Output to clients waits for the next turn; see [`Self::flush`].
    is_deferring_flush: bool,
}

/// The connections to clients and to other data centers.
pub(crate) struct Frontends {
    pub(crate) bolt: Net<Bolt>,
    /// The Nacos and `/v1` APIs, and the gateway that they share with DNS.
    pub(crate) apis: Rc<ClientApis>,
    /// `None` while DNS is not served.
    pub(crate) dns: Option<Rc<Dns>>,
    pub(crate) federation: Federation,
}

/// The channels to the other cores of this node and to other nodes.
pub(crate) struct CoreTransport {
    mesh: Mesh<MeshMessage>,
    /// `None` on a standalone node.
    links: Option<CoreLinks>,
    /// For each core, whether the session knows that the channel to it is full.
    congested: Vec<bool>,
    /// A request went to another core in this turn.
    has_forwarded_request: bool,
}

/// How far the core is in stopping.
#[derive(Default)]
struct ShutdownState {
    /// The core accepts no connections and moves all its clients away.
    is_draining: bool,
    /// Set by the stop command: when the loop ends even if the journal is not sealed.
    deadline: Option<Instant>,
}

impl CoreTransport {
    pub(crate) fn new(mesh: Mesh<MeshMessage>, links: Option<CoreLinks>) -> Self {
        Self { congested: vec![false; mesh.cores()], mesh, links, has_forwarded_request: false }
    }
}

impl Worker {
    pub(crate) fn new(
        core: CoreId,
        handler: ClientHandler,
        frontends: Frontends,
        transport: CoreTransport,
        journal_files: Option<AsyncDirectory>,
    ) -> Self {
        Self {
            core,
            clock: CoreClock::default(),
            handler,
            frontends,
            admission: AdmissionDriver::default(),
            load_meter: CoreLoadMeter::default(),
            cpu_wait: CpuWaitMeter::of_this_thread(),
            transport,
            journal_files,
            history: None,
            queries: QueryQueue::default(),
            handover: None,
            shutdown: ShutdownState::default(),
            is_deferring_flush: false,
        }
    }

    /// Adds the DNS front end, which starts after the journal is ready.
    pub(crate) fn with_dns(mut self, dns: Option<Rc<Dns>>) -> Self {
        self.frontends.dns = dns;
        self
    }

    /// Runs the journal until the shard may issue versions. Returns the reason if the disk fails.
    pub(crate) async fn prepare_journal(&mut self, wakeup: &mut Wakeup) -> Option<String> {
        while !self.handler.engine.data().journal().is_ready() {
            self.handler.engine.set_time(Clock::now());
            self.poll_disk();
            self.handler.engine.handle_timeouts();
            self.submit_disk_operations();
            let files = &mut self.journal_files;
            wakeup.wait(|| files.as_mut().is_none_or(AsyncDirectory::prepare_sleep)).await;
        }
        let journal = self.handler.engine.data().journal();
        journal.failure().map(str::to_owned)
    }

    /// Whether the shard starts with the lists of its previous incarnation.
    pub(crate) fn has_previous_data(&self) -> bool {
        self.handler.engine.data().journal().restores_lists()
    }

    /// The number of publishers that the shard restored from its journal.
    pub(crate) fn restored_publishers(&self) -> u64 {
        self.handler.engine.data().awaited_count() as u64
    }

    /// Runs the event loop until the control executor stops it.
    pub(crate) async fn run(mut self, mut wakeup: Wakeup) {
        self.handler.engine.data_mut().serve(Clock::monotonic());
        self.update_homes();
        self.reload_centers();
        self.load_keys();
        self.load_nacos_settings();
        if self.transport.links.is_none() {
            self.handler.engine.set_time(Clock::now());
            self.handler.engine.stored().serve_standalone();
        }
        let mut due_at = NEVER;
        while !self.is_stopped() {
            let has_worked = self.turn(wakeup.shares_cpu());
            let now = self.now().monotonic;
            if now.0.saturating_sub(due_at.0) > LATE_TURN_NANOS {
                self.handler.stats.turns_late += 1;
            }
            self.admission.has_slept |= !has_worked;
            if has_worked {
                due_at = now;
                wakeup.yield_turn(now).await;
                if self.transport.links.is_some() {
                    self.serve_peers_after_long_turn(&mut wakeup).await;
                }
            } else {
                let deadline = self.next_timeout();
                due_at = deadline.unwrap_or(NEVER).max(now);
                let takes_input = self.transport.mesh.has_room();
                wakeup.wait(|| self.prepare_sleep(takes_input, deadline)).await;
            }
        }
        self.flush_history();
    }

    /// Runs one iteration of the event loop. Returns whether there was work.
    fn turn(&mut self, shares_cpu: bool) -> bool {
        let mut worked = self.begin_turn(shares_cpu);
        worked |= self.read_clients();
        worked |= self.read_peers_and_cores();
        worked |= self.run_engine();
        self.dispatch_output();
        worked | self.flush(shares_cpu)
    }

    /// Step 1: reads the clock, then the input whose memory is still in the cache.
    fn begin_turn(&mut self, shares_cpu: bool) -> bool {
        self.tick();
        self.admission.begin_turn(&self.handler, &self.frontends.bolt, &self.frontends.apis);
        // The previous turn's write has completed, and its buffer takes this turn's records.
        let mut worked = self.poll_disk() || self.is_deferring_flush;
        if shares_cpu {
            // Reading the sockets would evict what the other core has just sent.
            worked |= self.poll_cores();
        }
        worked
    }

    /// Step 2: passes the input of clients and other data centers to the session.
    fn read_clients(&mut self) -> bool {
        let mut worked = false;
        // Disconnects and some requests cause messages to other cores that no credit bounds and
        // that must not be dropped.
        if self.transport.mesh.has_room() && !self.is_deferring_flush {
            worked |= self.handler.poll(self.now(), &mut self.frontends.bolt);
            worked |= self.frontends.apis.nacos.poll_grpc(self.now());
            worked |= self.admission.release(
                &mut self.handler,
                &mut self.frontends.bolt,
                &self.frontends.apis,
            );
        }
        worked |= self.poll_dns();
        worked |= self.poll_stored();
        worked |= self.poll_gateway();
        worked |= self.poll_federation();
        self.handler.engine.handle_queued();
        worked
    }

    /// Step 3: handles the messages of other nodes, other cores and the control executor.
    fn read_peers_and_cores(&mut self) -> bool {
        let worked = self.poll_peers();
        worked | self.poll_cores()
    }

    /// Step 4: runs the session and the shard on this turn's input, then on what is due.
    fn run_engine(&mut self) -> bool {
        let worked = self.advance_handover();
        self.handler.engine.settle();
        worked | self.handler.engine.handle_due()
    }

    /// Step 5: hands each queue of the engine's output to its consumer.
    fn dispatch_output(&mut self) {
        self.submit_disk_operations();
        self.send_to_cores();
        self.send_to_clients();
        self.update_federation();
        let taken_offline = &mut self.handler.engine.output.taken_offline;
        if !taken_offline.is_empty() {
            for clients in taken_offline.drain(..) {
                CancelPolicy::log_taken_offline(&clients);
            }
        }
        while let Some(ending) = self.handler.engine.output.ended_overrides.pop() {
            self.send_to_control(ToControl::EndOverride(Box::new(ending)));
        }
        self.send_to_peers();
        self.report_health();
    }

    /// Step 6: flushes sockets and channels, and only then answers an admin query.
    ///
    /// If cores share a CPU, a core that forwarded a request lets the other core run and flushes
    /// in its own next turn, in which it reads no client. The client then gets the output of both
    /// cores in one write.
    fn flush(&mut self, shares_cpu: bool) -> bool {
        let has_forwarded = std::mem::take(&mut self.transport.has_forwarded_request);
        let is_stopping = self.shutdown.deadline.is_some();
        self.is_deferring_flush =
            shares_cpu && has_forwarded && !self.is_deferring_flush && !is_stopping;
        if !self.is_deferring_flush {
            ClientHandler::flush(&mut self.frontends.bolt);
            self.frontends.apis.nacos.flush();
        }
        let mut worked = self.transport.mesh.flush() || self.is_deferring_flush;
        if self.history_due_at().is_some_and(|at| at <= self.now().monotonic) {
            self.flush_history();
        }
        worked |= self.answer_next_query();
        // A message that is still unsent after the flush has found its channel full.
        self.update_congestion();
        worked
    }

    /// Sets the time of this turn. A stall of the core does not count against its clients' timers.
    fn tick(&mut self) {
        let Tick { now, stall } = self.clock.tick();
        self.handler.engine.set_time(now);
        self.handler.stats.turns += 1;
        if let Some(pause) = stall {
            let pause_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
            tracing::warn!(
                target: "rollcall::driver",
                core = self.core.0,
                pause_ms,
                "event loop stalled; draining pending input and resetting idle timers"
            );
            // The core's clock does not show this delay.
            self.handler.stats.turns_late += 1;
            self.handler.stats.standstills += 1;
            self.handler.stats.standstill_ms += pause_ms;
            self.frontends.bolt.on_stall(now);
            self.frontends.apis.on_stall(now);
        }
    }

    /// Passes the results of completed disk operations to the journal.
    fn poll_disk(&mut self) -> bool {
        let mut worked = false;
        for finished in self.journal_files.iter_mut().flat_map(AsyncDirectory::finished) {
            worked = true;
            self.handler.engine.handle_data_event(data::Event::Disk {
                queue: finished.queue,
                result: finished.result.map_err(|error| DiskFailure {
                    is_full: error.kind == DiskErrorKind::Full,
                    message: error.to_string(),
                }),
                buffer: finished.buffer,
            });
        }
        self.handler.engine.route_data_effects();
        worked
    }

    /// Handles the messages of other cores, then the commands of the control executor.
    fn poll_cores(&mut self) -> bool {
        let mut commands = Vec::new();
        let (mesh, engine) = (&mut self.transport.mesh, &mut self.handler.engine);
        let apis = &self.frontends.apis;
        let received = mesh.receive(|from, message| match (from, message) {
            (MeshAddress::Core(core), MeshMessage::Session(message)) => {
                engine.enqueue(session::Event::FromCore { core, message })
            }
            (_, MeshMessage::FromNode(node, message)) => engine.on_peer_message(node, message),
            (_, MeshMessage::LinkedFrom(sender)) => {
                apis.gateway.on_lease_event(LeaseEvent::Linked(sender.node));
                engine.on_linked_from(sender)
            }
            (_, MeshMessage::Lease(message)) => {
                apis.gateway.on_lease_event(LeaseEvent::Message(message))
            }
            (_, MeshMessage::Poll(message)) => apis.nacos.on_poll_message(*message),
            (_, MeshMessage::ToCore(command)) => commands.push(command),
            (from, message) => unreachable!("unexpected {message:?} from {from:?} to a data core"),
        });
        engine.handle_queued();
        for command in commands {
            self.on_command(command);
        }
        received
    }

    fn submit_disk_operations(&mut self) {
        if self.handler.engine.output.disk.is_empty() {
            return;
        }
        for (queue, operation) in self.handler.engine.output.disk.drain(..) {
            let files = self.journal_files.as_mut();
            let files = files.expect("a core that issues disk operations has journal files");
            files.begin(queue, operation);
        }
    }

    fn send_to_cores(&mut self) {
        let (transport, messages) = (&mut self.transport, &mut self.handler.engine.output.cores);
        if messages.is_empty() {
            return;
        }
        for (core, message) in messages.drain(..) {
            transport.has_forwarded_request |= matches!(message, CoreMessage::ToHome(_));
            transport.mesh.send(MeshAddress::Core(core), MeshMessage::Session(message));
        }
    }

    /// Writes responses and pushes to the send buffers of their connections.
    fn send_to_clients(&mut self) {
        if !self.handler.engine.output.barriers.is_empty() {
            self.frontends.apis.gateway.take_barriers(&mut self.handler.engine);
        }
        if self.handler.engine.output.clients.is_empty() {
            return;
        }
        // Taken out because writing a push needs the session, which the engine also owns.
        let mut effects = std::mem::take(&mut self.handler.engine.output.clients);
        self.handler.tracer.on_effects(&effects);
        for effect in effects.drain(..) {
            if let ClientEffect::Response {
                connect_id,
                response: ClientResponse::Refused(refused),
                ..
            } = &effect
            {
                self.handler.log_refusal(*connect_id, refused);
            }
            if effect.connect_id().is_gateway() {
                self.frontends.apis.gateway.apply_effect(effect, &mut self.handler.engine);
            } else {
                self.handler.perform(effect, &mut self.frontends.bolt);
            }
        }
        self.handler.engine.output.clients = effects;
    }

    fn update_federation(&mut self) {
        let effects = &mut self.handler.engine.output.federation;
        if effects.is_empty() {
            return;
        }
        for effect in effects.drain(..) {
            match effect {
                FederationEffect::Follow { center, data_info_id } => {
                    self.frontends.federation.subscribe(&center, data_info_id)
                }
                FederationEffect::Unfollow { center, data_info_id } => {
                    self.frontends.federation.unsubscribe(&center, &data_info_id)
                }
            }
        }
    }

    fn send_to_control(&mut self, message: ToControl) {
        let message = MeshMessage::ToControl(message);
        self.transport.mesh.send(MeshAddress::Control, message);
    }

    /// Notifies the session when the channel to a core fills up or has room again. In between,
    /// the session holds back push bodies for that core and keeps only the newest.
    fn update_congestion(&mut self) {
        for (index, congested) in self.transport.congested.iter_mut().enumerate() {
            let is_full = self.transport.mesh.queued(core_address(index)) > 0;
            if is_full != std::mem::replace(congested, is_full) {
                let core = core_at(index);
                let event = session::Event::Congested { core, is_full };
                self.handler.engine.enqueue(event);
            }
        }
    }

    /// Arms every source of input to wake the core. Returns `false` if one has work already.
    ///
    /// Without `takes_input`, the sources that wait for room in the channels to other cores are
    /// left out.
    fn prepare_sleep(&mut self, takes_input: bool, deadline: Option<Instant>) -> bool {
        let now = self.now();
        let CoreTransport { mesh, links, .. } = &self.transport;
        let (frontends, files) = (&mut self.frontends, self.journal_files.as_mut());
        mesh.is_quiet()
            && (!takes_input || links.as_ref().is_none_or(CoreLinks::is_idle))
            && files.is_none_or(AsyncDirectory::prepare_sleep)
            && frontends.dns.as_ref().is_none_or(|dns| dns.prepare_sleep())
            && (!takes_input || frontends.federation.is_idle())
            && (!takes_input || frontends.apis.prepare_sleep(now, deadline))
            && (!takes_input || frontends.bolt.prepare_sleep(now, deadline))
    }

    fn next_timeout(&self) -> Option<Instant> {
        let handover = self.handover.as_ref().and_then(ClientHandover::next_due_at);
        let gateway = self.frontends.apis.next_timeout();
        let dns = self.frontends.dns.as_ref().and_then(|dns| dns.next_timeout());
        let engine = self.handler.engine.next_timeout();
        let history = self.history_due_at();
        let admission = self.frontends.apis.gateway.requests.borrow().next_timeout();
        [admission, engine, handover, gateway, dns, history, self.shutdown.deadline]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether the core was told to stop, and the journal is sealed or the deadline has passed.
    fn is_stopped(&self) -> bool {
        let is_sealed = self.handler.engine.data().journal().is_sealed();
        let deadline = self.shutdown.deadline;
        deadline.is_some_and(|at| is_sealed || at <= self.now().monotonic)
    }

    /// The time of the current turn.
    fn now(&self) -> Now {
        self.handler.engine.now()
    }
}

fn core_at(index: usize) -> CoreId {
    CoreId(u16::try_from(index).expect("core numbers fit in u16"))
}

fn core_address(index: usize) -> MeshAddress {
    MeshAddress::Core(core_at(index))
}
