//! The decisions of a data core's event loop: the order of a turn, and what each command does.
//!
//! A [`WorkerMachine`] joins the engine, the virtual connections, the config listeners and admission
//! control. It reaches them, and all I/O, through a [`WorkerHost`]. A node and the simulator differ
//! only in that host.
//!
//! ```text
//! advance_journal ──► start ──► turn, while has_work ──► on_sleep, until input or next_timeout ──► turn
//! ```

mod admission;
pub mod client_move;
mod congestion;
mod departures;
mod effect;
mod follower_batches;
mod handover;
mod host;
mod messages;
mod missed_revocations;
mod peers;
mod probe_rounds;
mod query_queue;
mod settings;
mod table;

use std::time::Duration;

use rollcall_protocol::machine::{Instant, Now, earliest};

use crate::engine::{ClientEffect, Output};
use crate::session::core_message::CoreMessage;
use crate::{data, limits, session};
use admission::AdmissionDriver;
use congestion::Congestion;
use departures::Departures;
pub use effect::WorkerEffect;
pub use host::{ClientBacklog, ClientIo, CoreParts, CoreSample, NodeIo, WorkerHost};
pub use messages::{
    ChannelInput, ClusterTopology, CoreReport, NodeLabels, ProbeEvent, SiblingMessage, Ticket,
    ToCore,
};
use missed_revocations::MissedRevocations;
use peers::PeerDriver;
use probe_rounds::ProbeRounds;
use query_queue::QueryQueue;
use table::TableDriver;

/// How long sealing the journal may take at shutdown.
const SEAL_TIMEOUT: Duration = Duration::from_secs(2);

/// What a machine is created with.
pub struct WorkerOptions {
    /// The number of data cores of the node.
    pub cores: u16,
    /// Whether the node gets slot tables.
    pub is_cluster_node: bool,
    /// Returns the stamp of a new virtual connection, which exceeds all earlier ones of the node.
    pub stamp: Box<dyn FnMut(Now) -> u64>,
}

/// The circumstances of one turn.
#[derive(Clone, Copy, Debug)]
pub struct Turn {
    /// The time at which all its input is handled.
    pub now: Now,
    /// The length of the core's stall since the previous turn, if there was one.
    pub stall: Option<Duration>,
    /// Which input the turn reads.
    pub kind: TurnKind,
}

/// Which input a turn reads, and in which order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnKind {
    /// All input, that of clients first.
    Normal,
    /// All input, on a core that shares its CPU with other cores.
    SharedCpu,
    /// No input of clients; see [`WorkerMachine::peer_turns_until`].
    PeersOnly,
}

/// The event loop of one data core, without its I/O. `R` is a request that waits for admission.
pub struct WorkerMachine<R> {
    is_cluster_node: bool,
    /// The kind of the current turn.
    kind: TurnKind,
    admission: AdmissionDriver<R>,
    table: TableDriver,
    peers: PeerDriver,
    probe_rounds: ProbeRounds,
    departures: Departures,
    queries: QueryQueue,
    missed_revocations: MissedRevocations,
    congestion: Congestion,
    /// Requests wait for admission, and the last turn may have finished others. Only the start of a turn
    /// notices that room.
    may_admit_more: bool,
    /// A request went to another core in this turn.
    has_forwarded_request: bool,
    /// Output to clients waits for the next turn; see [`Self::flush`].
    is_deferring_flush: bool,
    /// Set by the stop command: when the loop ends even if the journal is not sealed.
    stops_at: Option<Instant>,
}

impl<R> WorkerMachine<R> {
    /// Creates the machine of a core that does not serve yet.
    pub fn new(options: WorkerOptions) -> Self {
        Self {
            is_cluster_node: options.is_cluster_node,
            kind: TurnKind::Normal,
            admission: AdmissionDriver::new(),
            table: TableDriver::new(options.stamp),
            peers: PeerDriver::new(options.cores),
            probe_rounds: ProbeRounds::default(),
            departures: Departures::default(),
            queries: QueryQueue::default(),
            missed_revocations: MissedRevocations::default(),
            congestion: Congestion::new(options.cores),
            may_admit_more: false,
            has_forwarded_request: false,
            is_deferring_flush: false,
            stops_at: None,
        }
    }

    /// Runs only the journal. At startup, the host repeats this until the journal is ready.
    pub fn advance_journal(&self, host: &mut impl WorkerHost, now: Now) {
        host.engine_mut().set_time(now);
        read_disk(host);
        host.engine_mut().handle_timeouts();
        host.submit_disk_operations();
    }

    /// Begins to serve, with the settings that the session was created with.
    pub fn start(&mut self, host: &mut impl WorkerHost, now: Now) {
        host.engine_mut().set_time(now);
        host.engine_mut().data_mut().serve(now.monotonic);
        self.peers.update_view(host);
        settings::load(host);
        if !self.is_cluster_node {
            host.engine_mut().persistent().serve_standalone();
        }
    }

    /// Runs one iteration of the event loop. Returns whether there was work.
    pub fn turn(&mut self, host: &mut impl WorkerHost<Request = R>, turn: Turn) -> bool {
        let worked = self.begin_turn(host, turn) | self.end_turn(host);
        self.may_admit_more = worked && host.admission().borrow().has_waiting();
        worked
    }

    /// The first half of a turn: reads the input, then runs the engine on it and on what is due.
    pub fn begin_turn(&mut self, host: &mut impl WorkerHost<Request = R>, turn: Turn) -> bool {
        self.kind = turn.kind;
        host.engine_mut().set_time(turn.now);
        if let Some(length) = turn.stall {
            // A stall of the core does not count against its clients' timers.
            host.perform(WorkerEffect::Stalled(length));
            host.update_table(|table, engine| {
                table.on_stall(length);
                engine.on_stall(length);
            });
        }
        let mut worked = match turn.kind {
            TurnKind::Normal | TurnKind::SharedCpu => self.read_all(host),
            TurnKind::PeersOnly => self.read_without_clients(host),
        };
        worked |= self.departures.advance(host);
        host.engine_mut().settle();
        worked | host.engine_mut().handle_due()
    }

    /// The second half of a turn: sends the output, and only then answers one admin query.
    pub fn end_turn(&mut self, host: &mut impl WorkerHost) -> bool {
        self.dispatch_output(host);
        let mut worked = self.flush(host);
        if host.engine().data().history_due_at().is_some_and(|at| at <= turn_time(host)) {
            host.perform(WorkerEffect::FlushHistory);
        }
        if let Some((ticket, query)) = self.queries.pop() {
            host.perform(WorkerEffect::Answer(ticket, &query));
            host.flush_channels();
            worked = true;
        }
        self.congestion.update(host);
        worked
    }

    /// Executes a command of the control executor.
    pub fn on_command(&mut self, host: &mut impl WorkerHost<Request = R>, command: ToCore) {
        match command {
            ToCore::Query(ticket, query) => self.queries.push(ticket, query),
            ToCore::Apply(ticket, command) => {
                let before = host.table().guard().clone();
                let affected = settings::apply(host, command);
                if self.is_cluster_node && !std::ptr::eq(before.keys(), host.table().guard().keys())
                {
                    self.missed_revocations.record(before, host.engine().now());
                }
                host.report(CoreReport::Done(ticket, affected));
            }
            ToCore::Replace(state) => settings::replace(host, state),
            ToCore::Configs(ticket, store, written) => {
                settings::set_configs(host, &store, written.as_deref());
                host.report(CoreReport::Done(ticket, 0));
            }
            ToCore::Command(ticket, command) => {
                let affected = settings::execute(host, command);
                host.report(CoreReport::Done(ticket, affected));
            }
            ToCore::Topology(topology) => {
                self.peers.on_topology(host, &topology);
                self.probe_rounds.on_topology(topology);
            }
            ToCore::Drain(duration) => self.departures.drain(host, duration),
            ToCore::MoveClients(request) => self.departures.move_clients(host, &request),
            ToCore::Evacuate(round) => self.departures.evacuate(host, round),
            ToCore::Unreachable(nodes) => self.peers.set_unreachable(host, nodes),
            ToCore::CutOff(is_cut_off) => {
                table::update(host, |it| it.set_cut_off(is_cut_off));
                host.engine_mut().set_cut_off(is_cut_off);
            }
            ToCore::ClockCorrection(ms) => table::update(host, |it| it.set_clock_correction(ms)),
            ToCore::Behind(is_behind) => host.update_listeners(|it| it.set_behind(is_behind)),
            ToCore::Load(load) => self.admission.on_cluster_load(host, load),
            ToCore::ReserveForReturning(bytes) => host.engine().data().reserve_for_returning(bytes),
            ToCore::Probe => {
                host.engine_mut().shrink_queues();
                settings::end_expired_credentials(host);
                self.missed_revocations.on_probe(host);
                self.admission.on_probe(host);
            }
            ToCore::Stop => {
                host.engine_mut().handle_data_event(data::Event::Seal);
                self.peers.on_stop(turn_time(host));
                self.stops_at = Some(turn_time(host) + SEAL_TIMEOUT);
            }
        }
    }

    /// Records that the core has run out of work.
    pub fn on_sleep(&mut self) {
        self.admission.on_sleep();
    }

    /// When the next turn is due, unless input comes first.
    pub fn next_timeout(&self, host: &impl WorkerHost) -> Option<Instant> {
        let timeouts = [
            host.admission().borrow().next_timeout(),
            host.engine().next_timeout(),
            host.engine().data().history_due_at(),
            host.table_timeout(),
            self.peers.next_timeout(),
            self.departures.next_timeout(),
            self.probe_rounds.next_timeout(),
            self.stops_at,
        ];
        earliest(timeouts)
    }

    /// Whether work is left that neither new input nor [`Self::next_timeout`] would start a turn
    /// for.
    pub fn has_work(&self, host: &impl WorkerHost) -> bool {
        self.is_deferring_flush
            || self.may_admit_more
            || self.is_stopped(host)
            || host.engine().has_pending()
            || !self.queries.is_empty()
            || host.engine().has_persistent_work()
            || (host.has_frontend_work() || self.peers.has_input(host)) && host.has_room()
    }

    /// If the last turn was long, returns until when [`TurnKind::PeersOnly`] turns follow it.
    ///
    /// Links are written only at the end of a turn, so the replies to peers would otherwise wait for the
    /// new work of the next one, at each hop of a registration. A takeover advances by one slice
    /// in each turn, so these turns get as much time as the long one took, unless the health checks of
    /// clients would then wait for too long.
    pub fn peer_turns_until(&self, host: &impl WorkerHost) -> Option<Instant> {
        if !self.is_cluster_node {
            return None;
        }
        let now = host.read_monotonic();
        let length = now.since(turn_time(host));
        (limits::PEER_TURN_AFTER..limits::ADMISSION_TURN_MAX)
            .contains(&length)
            .then(|| now + length.min(limits::ADMISSION_TURN_MAX - length))
    }

    /// Whether another [`TurnKind::PeersOnly`] turn would have work.
    pub fn has_peer_backlog(&self, host: &impl WorkerHost) -> bool {
        self.peers.has_unhandled(host)
            || host.engine().next_timeout().is_some_and(|at| at <= turn_time(host))
    }

    /// Whether the core accepts no connections and moves all its clients away.
    pub fn is_draining(&self) -> bool {
        self.departures.is_draining()
    }

    /// Whether the core has got the stop command, and the journal is sealed or its time is up.
    pub fn is_stopped(&self, host: &impl WorkerHost) -> bool {
        self.stops_at
            .is_some_and(|at| host.engine().data().journal().is_sealed() || at <= turn_time(host))
    }

    fn read_all(&mut self, host: &mut impl WorkerHost<Request = R>) -> bool {
        self.admission.begin_turn(host);
        // The previous turn's write has completed, and its buffer takes this turn's records.
        let mut worked = read_disk(host) || self.is_deferring_flush;
        if self.kind == TurnKind::SharedCpu {
            // Reading the sockets would evict from the cache what the other core has just sent.
            worked |= self.read_channels(host);
        }
        worked |= self.read_clients(host);
        worked | self.read_peers_and_channels(host)
    }

    fn read_without_clients(&mut self, host: &mut impl WorkerHost<Request = R>) -> bool {
        let mut worked = read_disk(host);
        worked |= self.read_peers_and_channels(host);
        worked | self.table.poll(host)
    }

    fn read_peers_and_channels(&mut self, host: &mut impl WorkerHost<Request = R>) -> bool {
        let has_arrivals = self.peers.poll(host);
        if has_arrivals {
            // With several cores, even this core's own share of the messages takes a channel.
            host.flush_channels();
        }
        has_arrivals | self.read_channels(host)
    }

    /// Passes the input of clients and other data centers to the session.
    fn read_clients(&mut self, host: &mut impl WorkerHost<Request = R>) -> bool {
        let mut worked = false;
        // Requests wait for a full outbox by themselves. This bounds the messages that cannot wait,
        // such as those about disconnects.
        if host.has_room() && !self.is_deferring_flush {
            worked |= host.read_sockets();
            worked |= self.admission.release(host);
        }
        worked |= host.serve_dns();
        worked |= self.probe_rounds.poll(host);
        worked |= self.table.poll(host);
        worked |= host.poll_federation();
        host.engine_mut().handle_queued();
        worked
    }

    /// Handles the messages of other cores, then the commands of the control executor.
    fn read_channels(&mut self, host: &mut impl WorkerHost<Request = R>) -> bool {
        let mut commands = Vec::new();
        let has_received = host.receive(|engine, input| {
            if !matches!(input, ChannelInput::Sibling(_, SiblingMessage::FromNode(..))) {
                self.peers.handle_forwarded(engine);
            }
            match input {
                ChannelInput::Sibling(core, SiblingMessage::Session(message)) => {
                    engine.enqueue(session::Event::FromCore { core, message });
                }
                ChannelInput::Sibling(_, SiblingMessage::FromNode(node, message)) => {
                    self.peers.on_forwarded(engine, node, message);
                }
                ChannelInput::Sibling(_, SiblingMessage::LinkedFrom(sender)) => {
                    engine.on_linked_from(sender);
                }
                ChannelInput::Control(command) => commands.push(command),
            }
        });
        self.peers.handle_forwarded(host.engine_mut());
        host.engine_mut().route_data_effects();
        host.engine_mut().handle_queued();
        for command in commands {
            self.on_command(host, command);
        }
        has_received
    }

    /// Hands each queue of the engine's output to its consumer.
    fn dispatch_output(&mut self, host: &mut impl WorkerHost) {
        host.submit_disk_operations();
        drain(
            host,
            |it| &mut it.cores,
            |host, (core, message)| {
                self.has_forwarded_request |= matches!(message, CoreMessage::ToHome(_));
                host.send_to_core(core, SiblingMessage::Session(message));
            },
        );
        // One at a time, so that each response counts against its connection's room for the next.
        drain(
            host,
            |it| &mut it.barriers,
            |host, (number, result)| host.update_table(|it, _| it.on_barrier(number, result)),
        );
        drain(host, |it| &mut it.clients, send_to_client);
        drain(host, |it| &mut it.federation, |host, it| host.perform(WorkerEffect::Federation(it)));
        while let Some(ending) = host.engine_mut().output.ended_overrides.pop() {
            host.report(CoreReport::EndOverride(Box::new(ending)));
        }
        drain(
            host,
            |it| &mut it.failovers,
            |host, (id, to)| host.report(CoreReport::Failover(id, to)),
        );
        drain(host, |it| &mut it.owner_reports, |host, it| host.report(CoreReport::Owner(it)));
        self.peers.send(host);
        host.report_health();
    }

    /// Flushes the sockets and the channels.
    ///
    /// If cores share a CPU, a core that forwarded a request lets the other core run and flushes
    /// in its own next turn, in which it reads no client. The client then gets the output of both
    /// cores in one write.
    fn flush(&mut self, host: &mut impl WorkerHost) -> bool {
        self.is_deferring_flush = std::mem::take(&mut self.has_forwarded_request)
            && self.kind == TurnKind::SharedCpu
            && !self.is_deferring_flush
            && self.stops_at.is_none();
        if !self.is_deferring_flush {
            host.flush_sockets();
            // Most sends complete at once, and the session learns which pushes they had.
            host.engine_mut().handle_queued();
        }
        host.flush_channels() || self.is_deferring_flush
    }
}

/// The monotonic time of the current turn.
fn turn_time(host: &impl WorkerHost) -> Instant {
    host.engine().now().monotonic
}

/// Passes the results of completed disk operations to the journal.
fn read_disk(host: &mut impl WorkerHost) -> bool {
    let has_completed = host.poll_disk();
    host.engine_mut().route_data_effects();
    has_completed
}

/// Hands a response or a push to the front end of its connection.
#[inline]
fn send_to_client(host: &mut impl WorkerHost, effect: ClientEffect) {
    host.inspect_effect(&effect);
    if effect.connect_id().is_virtual() {
        host.update_table(|table, engine| table.on_effect(effect, engine.session()));
    } else {
        host.send_to_bolt(effect);
    }
}

/// Empties one queue of the engine's output, which keeps its capacity. The queue is taken out
/// meanwhile, because its consumer may need the engine.
#[inline]
fn drain<H: WorkerHost, T>(
    host: &mut H,
    queue: impl Fn(&mut Output) -> &mut Vec<T>,
    mut consume: impl FnMut(&mut H, T),
) {
    while !queue(&mut host.engine_mut().output).is_empty() {
        let mut items = std::mem::take(queue(&mut host.engine_mut().output));
        for item in items.drain(..) {
            consume(host, item);
        }
        // The consumer may have caused further items.
        let added = queue(&mut host.engine_mut().output);
        if added.is_empty() {
            *added = items;
        }
    }
}
