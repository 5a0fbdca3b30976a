//! The data cores of a simulated process. Each runs the production [`WorkerMachine`] on a [`SimHost`].
//!
//! This file only decides when a core takes a turn. A core without input sleeps until its machine's
//! next timeout, so a timer that the machine fails to report shows as a violation.

use std::cell::RefCell;
use std::time::Duration;

use rollcall_cluster::admission::AdmissionControl;
use rollcall_cluster::arrival::PeerArrival;
use rollcall_core::engine::Engine;
use rollcall_core::follower::Follower;
use rollcall_core::worker::{
    ChannelInput, ProbeEvent, ToCore, Turn, TurnKind, WorkerMachine, WorkerOptions,
};
use rollcall_core::{limits, session};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::CoreId;
use rollcall_protocol::support::tables::Seed;

use super::NEVER;
use super::bolt::BoltPort;
use super::channels::SlowChannel;
use super::clients::fleet::{FrontendInput, SimFrontend};
use super::faults::omissions::CoreObserver;
use super::faults::slow_cores::SlowCore;
use super::host::SimHost;
use super::journals::JournalDisk;
use super::nodes::SimWorld;

const STALL_NS: u64 = limits::STALL_THRESHOLD.as_nanos() as u64;

/// What a core reads from its clients.
pub(super) enum ClientInput {
    Bolt(session::Event),
    Frontend(Box<FrontendInput>),
}

type SimMachine = WorkerMachine<ClientInput>;

/// One data core: its machine, the parts that the machine drives, and its unread input.
pub(super) struct SimCore {
    /// `None` while it runs, because its host borrows the whole world.
    machine: Option<Box<SimMachine>>,
    pub(super) engine: Engine<CoreObserver>,
    pub(super) admission: RefCell<AdmissionControl<ClientInput>>,
    pub(super) bolt: BoltPort,
    pub(super) frontend: SimFrontend,
    pub(super) follower: Follower,
    pub(super) disk: JournalDisk,
    /// `None` if its turns take no time.
    pub(super) slow: Option<Box<SlowCore>>,
    /// By receiving core. Empty if messages between cores take no time.
    pub(super) channels: Vec<SlowChannel>,
    pub(super) from_clients: Vec<ClientInput>,
    pub(super) from_channels: Vec<ChannelInput>,
    pub(super) from_links: Vec<PeerArrival>,
    pub(super) probe_events: Vec<ProbeEvent>,
    /// Whether the control executor awaits the answer to [`ToCore::Probe`].
    pub(super) is_probed: bool,
    pub(super) is_drained: bool,
    pub(super) stalled_since: Option<Instant>,
    wakes_at: Instant,
    /// When the core was last able to run.
    runnable_at: Option<Instant>,
}

impl SimCore {
    pub(super) fn new(
        options: WorkerOptions,
        engine: Engine<CoreObserver>,
        frontend: SimFrontend,
        follower: Follower,
        disk: JournalDisk,
        seed: Seed,
    ) -> Self {
        Self {
            machine: Some(Box::new(WorkerMachine::new(options))),
            engine,
            admission: RefCell::new(AdmissionControl::new(
                seed,
                limits::PARTIAL_BYTES_PER_CORE_MAX / 2,
            )),
            bolt: BoltPort::default(),
            frontend,
            follower,
            disk,
            slow: None,
            channels: Vec::new(),
            from_clients: Vec::new(),
            from_channels: Vec::new(),
            from_links: Vec::new(),
            probe_events: Vec::new(),
            is_probed: false,
            is_drained: false,
            stalled_since: None,
            wakes_at: Instant::default(),
            runnable_at: None,
        }
    }

    /// Makes the core take a turn as soon as it can.
    pub(super) fn wake(&mut self) -> &mut Self {
        self.wake_by(Instant::default())
    }

    /// Makes the core take a turn at this time at the latest.
    pub(super) fn wake_by(&mut self, at: Instant) -> &mut Self {
        self.wakes_at = self.wakes_at.min(at);
        self
    }

    pub(super) fn is_in_turn(&self) -> bool {
        self.slow.as_ref().is_some_and(|it| it.busy_since.is_some())
    }
}

impl SimWorld {
    #[inline]
    pub(super) fn core(&self, node: usize, core: CoreId) -> &SimCore {
        &self.process(node).workers[core.index()]
    }

    #[inline]
    pub(super) fn core_mut(&mut self, node: usize, core: CoreId) -> &mut SimCore {
        self.process_mut(node).worker(core)
    }

    /// Queues a client's input for a core, unless the node is down.
    pub(super) fn post(&mut self, node: usize, core: CoreId, input: ClientInput) {
        if let Some(process) = &mut self.processes[node] {
            process.worker(core).wake().from_clients.push(input);
        }
    }

    /// Sends a command to every core of a node, unless the node is down.
    pub(super) fn broadcast(&mut self, node: usize, command: impl Fn() -> ToCore) {
        for core in self.cores_of(node) {
            self.core_mut(node, core).wake().from_channels.push(ChannelInput::Control(command()));
        }
    }

    /// Runs the journal of a new core until it is ready, and starts to serve.
    pub(super) fn start_core(&mut self, node: usize, core: CoreId) {
        let now = self.now_at(node);
        while !self.crash_trigger.is_down {
            if self.core(node, core).engine.data().journal().is_ready() {
                self.core_mut(node, core).disk.is_starting = false;
                return self.drive(node, core, |machine, host| machine.start(host, now));
            }
            self.drive(node, core, |machine, host| machine.advance_journal(host, now));
            self.note_results_handled(node, core);
        }
    }

    /// Runs a core if it has work, and is neither stalled nor in the middle of a turn.
    pub(super) fn run_core(&mut self, node: usize, core: CoreId) {
        let now = self.now.monotonic;
        let state = self.core_mut(node, core);
        if state.stalled_since.is_some() {
            return;
        }
        let paused_at = state.runnable_at.replace(now).filter(|it| now.0 - it.0 >= STALL_NS);
        if state.is_in_turn() && !self.try_end_turn(node, core) {
            return;
        }
        if paused_at.is_some() || self.core(node, core).wakes_at <= now {
            self.begin_turn(node, core, paused_at.map(|it| now.since(it)));
            while self.try_end_turn(node, core) && self.is_disk_result_urgent(node, core) {
                self.begin_turn(node, core, None);
            }
        }
        if std::mem::take(&mut self.core_mut(node, core).is_probed) {
            self.answer_probe(node, core);
        }
    }

    fn begin_turn(&mut self, node: usize, core: CoreId, stall: Option<Duration>) {
        let now = self.now_at(node);
        let previous_tick = now.monotonic - self.step;
        let shares_cpu = self.scenario.is_churning && !self.calm && self.seed % 2 == 1;
        let state = self.core_mut(node, core);
        let (kind, has_slept) = match &mut state.slow {
            Some(slow) => slow.begin_turn(now.monotonic, previous_tick, &state.admission.borrow()),
            None if shares_cpu => (TurnKind::SharedCpu, true),
            None => (TurnKind::Normal, true),
        };
        state.wakes_at = NEVER;
        self.drive(node, core, |machine, host| {
            if has_slept {
                machine.on_sleep();
            }
            machine.begin_turn(host, Turn { now, stall, kind })
        });
        // Some turns read no client.
        let state = self.core_mut(node, core);
        if !state.from_clients.is_empty() {
            state.wake();
        }
    }

    /// Sends the output of a turn whose time has passed. Returns whether the core is free.
    fn try_end_turn(&mut self, node: usize, core: CoreId) -> bool {
        if self.crash_trigger.is_down || !self.try_finish_work(node, core) {
            return false;
        }
        if self.scenario.is_churning {
            self.read_observations(node, core);
        }
        let now = self.now.monotonic;
        self.drive(node, core, |machine, host| {
            machine.end_turn(host);
            let serves_peers = host.plan_peer_turn(machine);
            let due_at = if serves_peers || machine.has_work(host) {
                Some(now)
            } else {
                machine.next_timeout(host)
            };
            let state = host.state_mut();
            state.wake_by(due_at.unwrap_or(NEVER));
            state.wake_by(state.disk.completes_at().unwrap_or(NEVER));
        });
        self.note_results_handled(node, core);
        if let Err(what) = self.core(node, core).engine.data().check_invariants() {
            self.report(format!("n{}: {what}", node + 1));
        }
        true
    }

    /// Probes are the only input of an idle core, so they get no turn of their own.
    fn answer_probe(&mut self, node: usize, core: CoreId) {
        let now = self.now_at(node);
        self.core_mut(node, core).engine.set_time(now);
        self.drive(node, core, |machine, host| machine.on_command(host, ToCore::Probe));
        let state = self.core_mut(node, core);
        if !state.engine.output.peers.is_empty() {
            state.wake();
        }
    }

    fn drive<T>(
        &mut self,
        node: usize,
        core: CoreId,
        step: impl FnOnce(&mut SimMachine, &mut SimHost<'_>) -> T,
    ) -> T {
        let mut machine = self.core_mut(node, core).machine.take().expect("turns do not nest");
        let result = step(&mut machine, &mut SimHost { world: self, node, core });
        self.core_mut(node, core).machine = Some(machine);
        if let Err(what) = self.core(node, core).engine.check_session_invariants() {
            self.report(format!("n{}: {what}", node + 1));
        }
        result
    }
}
