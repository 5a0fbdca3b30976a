//! The event loop of a data core: runs the turns of a [`WorkerMachine`] on real sockets and files,
//! and sleeps when there is no work.
//!
//! The machine is generic, so it is compiled where its host is. That is this crate, which release
//! builds optimize fully.

mod clients;
mod effects;
mod links;
mod node;
mod queries;
mod reports;

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::data::history::HistoryStore;
use rollcall_base::messages::{MeshMessage, ToControl};
use rollcall_cluster::history::Recorder;
use rollcall_core::limits;
use rollcall_core::worker::{Turn, TurnKind, WorkerMachine, WorkerOptions};
use rollcall_io::clock::{Clock, CoreClock, Tick};
use rollcall_io::executor::Wakeup;
use rollcall_io::executor::mesh::{Mesh, MeshAddress};
use rollcall_io::file::AsyncDirectory;
use rollcall_io::host::cpu_wait::CpuWaitMeter;
use rollcall_io::links::PeerMessenger;
use rollcall_io::net::Net;
use rollcall_io::tls::ClientRevocations;
use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::model::names::CoreId;

use crate::admission::HeldRequest;
use crate::apis::ClientApis;
use crate::bolt::{Bolt, ClientHandler};
use crate::dns::Dns;
use crate::federation::Federation;

pub use links::CoreLinks;

const NEVER: Instant = Instant(u64::MAX);
const LATE_TURN_NANOS: u64 = limits::LATE_TURN_THRESHOLD.as_nanos() as u64;

/// A data core: its machine and all I/O around it.
pub struct Worker {
    machine: WorkerMachine<HeldRequest>,
    io: CoreIo,
    clock: CoreClock,
}

/// The connections to clients and to other data centers.
pub struct Frontends {
    /// The Bolt connections.
    pub bolt: Net<Bolt>,
    /// The Nacos and `/v1` APIs, and the parts that they share with DNS.
    pub apis: Rc<ClientApis>,
    /// `None` while DNS is not served.
    pub dns: Option<Rc<Dns>>,
    /// The connections to other data centers.
    pub federation: Federation,
    /// The client certificates whose leases must end.
    pub revocations: ClientRevocations,
}

/// The host of a core's machine.
struct CoreIo {
    core: CoreId,
    cores: u16,
    /// Owns the engine and translates the events of Bolt connections for it.
    handler: ClientHandler,
    frontends: Frontends,
    mesh: Mesh<MeshMessage>,
    /// `None` on a standalone node.
    links: Option<CoreLinks>,
    /// The journal's directory, unless the journal is off.
    journal_files: Option<AsyncDirectory>,
    /// `None` if the history is off.
    history: Option<HistoryStore>,
    cpu_wait: CpuWaitMeter,
}

impl Worker {
    /// Creates the worker of the calling thread's core.
    pub fn new(
        handler: ClientHandler,
        frontends: Frontends,
        mesh: Mesh<MeshMessage>,
        links: Option<CoreLinks>,
        journal_files: Option<AsyncDirectory>,
    ) -> Self {
        let cores = u16::try_from(mesh.cores()).expect("core numbers fit in u16");
        let machine = WorkerMachine::new(WorkerOptions {
            cores,
            is_cluster_node: links.is_some(),
            stamp: Box::new(|_| Clock::stamp()),
        });
        let io = CoreIo {
            core: handler.engine.me().core,
            cores,
            handler,
            frontends,
            mesh,
            links,
            journal_files,
            history: None,
            cpu_wait: CpuWaitMeter::of_this_thread(),
        };
        Self { machine, io, clock: CoreClock::default() }
    }

    /// Starts to record the history, unless it is off.
    pub fn with_history(mut self, store: Option<HistoryStore>) -> Self {
        if let Some(store) = &store {
            let mut recorder = Recorder::new(store.pool().clone());
            recorder.set_owners(Arc::new(self.io.handler.engine.me().node));
            self.io.handler.engine.data_mut().record_history(recorder);
        }
        self.io.history = store;
        self
    }

    /// Adds the DNS front end, which starts after the journal is ready.
    pub fn with_dns(mut self, dns: Option<Rc<Dns>>) -> Self {
        let settings = self.io.handler.engine.peek_session().settings();
        dns.iter().for_each(|dns| dns.on_settings(settings));
        self.io.frontends.dns = dns;
        self
    }

    /// Runs the journal until the shard may issue versions. Returns the reason if the disk fails.
    pub async fn prepare_journal(&mut self, wakeup: &mut Wakeup) -> Option<String> {
        while !self.io.handler.engine.data().journal().is_ready() {
            self.machine.advance_journal(&mut self.io, Clock::now());
            let files = self.io.journal_files.as_mut();
            wakeup.wait(|| files.is_none_or(AsyncDirectory::prepare_sleep)).await;
        }
        self.io.handler.engine.data().journal().failure().map(str::to_owned)
    }

    /// Whether the shard starts with the lists of its previous incarnation.
    pub fn has_previous_data(&self) -> bool {
        self.io.handler.engine.data().journal().restores_lists()
    }

    /// The number of publishers that the shard restored from its journal.
    pub fn restored_publishers(&self) -> u64 {
        self.io.handler.engine.data().awaited_count() as u64
    }

    /// Runs the event loop until the control executor stops it.
    pub fn run(self, wakeup: Wakeup) -> Pin<Box<dyn Future<Output = ()>>> {
        // Without the box, the future would be compiled in the crate that awaits it.
        Box::pin(self.run_turns(wakeup))
    }

    async fn run_turns(mut self, mut wakeup: Wakeup) {
        self.machine.start(&mut self.io, Clock::now());
        let mut due_at = NEVER;
        while !self.machine.is_stopped(&self.io) {
            let kind = if wakeup.shares_cpu() { TurnKind::SharedCpu } else { TurnKind::Normal };
            let has_worked = self.turn(kind);
            let now = self.io.now().monotonic;
            if now.0.saturating_sub(due_at.0) > LATE_TURN_NANOS {
                self.io.handler.stats.turns_late += 1;
            }
            due_at = now;
            if has_worked && self.yield_to_tasks(&mut wakeup).await {
                continue;
            }
            let mut sleeps_until = None;
            wakeup
                .wait(|| {
                    sleeps_until = self.prepare_sleep();
                    sleeps_until.is_some()
                })
                .await;
            due_at = sleeps_until.map_or(now, |at| at.max(now));
        }
        self.io.flush_history();
    }

    /// Reads the clock and runs one turn. Returns whether there was work.
    fn turn(&mut self, kind: TurnKind) -> bool {
        let Tick { now, stall } = self.clock.tick();
        self.io.handler.stats.turns += 1;
        if let Some(messenger) = self.io.messenger() {
            messenger.poll();
        }
        self.machine.turn(&mut self.io, Turn { now, stall, kind })
    }

    /// Lets the core's other tasks run after a turn with work. Returns whether a turn must follow.
    async fn yield_to_tasks(&mut self, wakeup: &mut Wakeup) -> bool {
        let is_woken = wakeup.yield_turn(self.io.now().monotonic).await;
        let Some(until) = self.machine.peer_turns_until(&self.io) else {
            return is_woken;
        };
        self.serve_peers(until, wakeup).await;
        true
    }

    /// Runs turns that read no client.
    async fn serve_peers(&mut self, until: Instant, wakeup: &mut Wakeup) {
        loop {
            self.turn(TurnKind::PeersOnly);
            let has_backlog = self.machine.has_peer_backlog(&self.io);
            wakeup.yield_turn(self.io.now().monotonic).await;
            if !has_backlog || until <= CoreClock::monotonic() {
                return;
            }
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        let dns = self.io.frontends.dns.as_ref().and_then(|dns| dns.next_timeout());
        earliest([self.machine.next_timeout(&self.io), dns])
    }

    /// Arms every source of input to wake the core, and returns until when it sleeps at most. Returns
    /// `None` if there is work already.
    fn prepare_sleep(&mut self) -> Option<Instant> {
        if self.machine.has_work(&self.io) {
            return None;
        }
        let deadline = self.next_timeout();
        if !self.io.prepare_sleep(deadline) {
            return None;
        }
        self.machine.on_sleep();
        Some(deadline.unwrap_or(NEVER))
    }
}

impl CoreIo {
    /// Returns false if a source has input already.
    fn prepare_sleep(&mut self, deadline: Option<Instant>) -> bool {
        // The turn may have been long, so its time would delay the timer.
        let now = Now { monotonic: CoreClock::monotonic(), ..self.now() };
        let is_quiet = self.mesh.is_quiet()
            && !self.can_take_federated_lists()
            && self.journal_files.as_mut().is_none_or(AsyncDirectory::prepare_sleep)
            && self.frontends.dns.as_ref().is_none_or(|dns| dns.prepare_sleep())
            && self.messenger().is_none_or(|it| it.prepare_sleep());
        if !is_quiet || !self.mesh.has_room() {
            return is_quiet;
        }
        // One timer is enough for the core's deadline.
        let Frontends { bolt, apis, .. } = &mut self.frontends;
        !apis.probes.has_events()
            && bolt.prepare_sleep(now, deadline)
            && apis.nacos.prepare_sleep(now, None)
    }

    /// Whether lists from other data centers wait, and every core has room for them.
    fn can_take_federated_lists(&self) -> bool {
        !self.frontends.federation.is_idle()
            && self.mesh.longest_core_outbox() < limits::OUTBOX_MESSAGES_MAX
    }

    fn messenger(&self) -> Option<&PeerMessenger> {
        self.links.as_ref()?.messenger.as_ref()
    }

    /// The time of the current turn.
    fn now(&self) -> Now {
        self.handler.engine.now()
    }

    fn send_to_control(&mut self, message: ToControl) {
        self.mesh.send(MeshAddress::Control, MeshMessage::ToControl(message));
    }

    /// Hands what is recorded so far to the history's writer thread.
    fn flush_history(&mut self) {
        let recorder = self.handler.engine.data_mut().history();
        if let (Some(recorder), Some(store)) = (recorder, &self.history) {
            recorder.take_blocks().for_each(|block| store.append(block));
        }
    }
}
