//! The control executor's main loop: receives messages from the data cores, handles signals, and
//! drains and stops the node.
//!
//! The control executor owns no registry data except the admin settings. It serves the admin API
//! by querying the cores, so admin requests stay off their hot path.

mod admin_node;
mod cluster_ports;
mod core_health;
mod core_requests;
mod logins;
mod persistent_writes;
mod pressure;

use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use rollcall_admin::operations::remote_names::RemoteNames;
use rollcall_admin::operations::{history, overrides};
use rollcall_admin::{LargeResponsePermit, LatePeers, NodeFacts, NodePhase};
use rollcall_base::config::Config;
use rollcall_base::log;
use rollcall_base::messages::ToControl;
use rollcall_base::process::systemd;
use rollcall_base::tls::NodeTls;
use rollcall_cluster::load::LoadSigns;
use rollcall_core::limits;
use rollcall_core::query::Query;
use rollcall_core::worker::{CoreReport, ToCore};
use rollcall_io::clock::Clock;
use rollcall_io::executor::signal::{Signals, StopRequest};
use rollcall_io::executor::{Wakeup, rt};
use rollcall_io::host::cpu_wait::CpuWaitMeter;
use rollcall_io::log_limit::LogLimiter;
use rollcall_meta_core::UnfilteredConfigs;
use rollcall_meta_core::auth::LoginLink;
use rollcall_meta_core::membership::{Event, Problem};
use rollcall_meta_core::stop::{StopProgress, StopSequence, StopStage};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::DataInfoId;

use crate::admin_settings::{AdminSettings, Commit, FINAL_SAVE_TIMEOUT};
use crate::core_client::CoreClient;
use crate::login_setup::LoginSetup;
use crate::membership::{ClusterMember, LocalNode};
use cluster_ports::PeerPorts;
use core_health::CoreHealth;
use persistent_writes::PersistentWrites;

pub(crate) use admin_node::initial_facts;
pub(crate) use cluster_ports::STANDALONE_NODE;
pub(crate) use logins::LateLoginWatch;
pub(crate) use pressure::PressureWatch;

/// How often a stopping node checks on its cluster, whose changes do not wake the main loop.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How many failovers are logged in 10 s. The history has the others.
const FAILOVER_LINES_MAX: u32 = 20;
/// The time that systemd is asked to allow after the last stage of a stop, for sealing the journals
/// and handing over Raft leadership.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The minimum interval between health checks. The main loop runs at least once a second.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(900);
/// How long the end of startup waits for the data links. The node then runs on as unready.
const STARTUP_LINKS_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of the control executor.
pub(crate) struct Control {
    cores: Rc<CoreClient>,
    settings: Rc<AdminSettings>,
    facts: NodeFacts,
    phase: Cell<NodePhase>,
    /// The time over which a stopping node closes its client connections.
    drain: Duration,
    login_setup: LoginSetup,
    core_health: RefCell<CoreHealth>,
    pressure: RefCell<PressureWatch>,
    checked_at: Cell<Instant>,
    /// When the cores were last probed for systemd's watchdog.
    probed_at: Cell<Instant>,
    whole_answer: LargeResponsePermit,
    late_peers: LatePeers,
    remote_names: RemoteNames,
    failover_log: LogLimiter,
    /// The changes of the admin settings that exceeded a limit.
    refused_settings: Rc<Cell<u64>>,
    persistent: PersistentWrites,
    /// The addresses of all of this node's listeners.
    listeners: Rc<[SocketAddr]>,
    peer_ports: RefCell<PeerPorts>,
    tls: Rc<NodeTls>,
    /// Set in cluster mode, where Raft orders the admin commands.
    member: OnceCell<Rc<ClusterMember>>,
}

impl Control {
    pub(crate) fn new(
        cores: Rc<CoreClient>,
        settings: AdminSettings,
        facts: NodeFacts,
        config: &Config,
        tls: Rc<NodeTls>,
        listeners: Rc<[SocketAddr]>,
        pressure: PressureWatch,
    ) -> Rc<Self> {
        Rc::new(Self {
            cores,
            settings: Rc::new(settings),
            phase: Cell::new(facts.phase),
            core_health: RefCell::new(CoreHealth::new(facts.cores)),
            pressure: RefCell::new(pressure),
            checked_at: Cell::default(),
            facts,
            drain: config.session.drain,
            login_setup: LoginSetup::new(config),
            probed_at: Cell::default(),
            whole_answer: LargeResponsePermit::default(),
            late_peers: LatePeers::default(),
            remote_names: RemoteNames::default(),
            failover_log: LogLimiter::new(FAILOVER_LINES_MAX, Duration::from_secs(10)),
            refused_settings: Rc::default(),
            persistent: PersistentWrites::default(),
            listeners,
            peer_ports: RefCell::default(),
            tls,
            member: OnceCell::new(),
        })
    }

    /// The parts of this node that the cluster membership uses.
    pub(crate) fn local_node(self: &Rc<Self>) -> LocalNode {
        LocalNode {
            cores: Rc::downgrade(&self.cores),
            settings: Rc::downgrade(&self.settings),
            cluster_id: self.facts.cluster_id.clone(),
            listeners: Rc::clone(&self.listeners),
            connections: self.pressure.borrow().connections(),
            admin: Rc::<Self>::downgrade(self),
        }
    }

    /// Switches to cluster mode.
    pub(crate) fn set_member(&self, member: Rc<ClusterMember>) {
        let first = self.member.set(member);
        assert!(first.is_ok(), "the cluster member is set only once");
    }

    /// Runs until a signal stops the node, then stops the cores.
    pub(crate) async fn run(
        self: &Rc<Self>,
        wakeup: &mut Wakeup,
        signals: &mut Signals,
        mut late_logins: LateLoginWatch,
    ) {
        self.phase.set(NodePhase::Serving);
        rt::spawn(Rc::clone(self).announce_ready());
        rt::spawn(Rc::clone(self).sweep_config_history());
        rt::spawn(Rc::clone(self).raise_format());
        if self.facts.roles.session {
            let this = Rc::clone(self);
            rt::spawn(async move { this.remote_names.keep_known(this.clone()).await });
        }
        let mut stop = None;
        let mut drained = 0;
        let mut cpu_wait = CpuWaitMeter::of_this_thread();
        loop {
            drained += self.receive();
            self.cores.expire_requests();
            if signals.take_hangup() {
                log::reload_config();
                self.tls.reload();
            }
            let now = Clock::monotonic();
            let request = signals.take();
            let member = self.member.get();
            if request.is_some() || member.is_some_and(|member| member.is_excluded_by_recovery()) {
                let stop = stop.get_or_insert_with(|| self.begin_stop(now));
                if request == Some(StopRequest::Immediate) {
                    stop.hurry(now);
                    self.enter(stop.stage());
                }
            }
            // Config writes can use up a CPU quota while the cores have little to do.
            if cpu_wait.was_starved() == Some(true) {
                self.on_load(LoadSigns { is_slow: true, ..LoadSigns::default() });
            }
            self.update_load(now);
            self.check_health(now);
            self.feed_watchdog(now);
            self.link_logins(late_logins.missing_links(&self.settings, now));
            let stage = stop.as_mut().map(|stop| self.advance_stop(now, stop, drained));
            self.cores.flush();
            match stage {
                Some(StopStage::Finished) => break,
                Some(StopStage::HandingOver | StopStage::Leaving) => {
                    rt::sleep(STOP_POLL_INTERVAL).await;
                }
                // The wait ends at least once a second, which is enough for the deadlines here.
                Some(StopStage::Draining) | None => wakeup.wait(|| self.cores.is_idle()).await,
            }
        }
        // No reply is delivered after the loop.
        self.cores.cancel_requests();
        tracing::info!(target: "rollcall::control", "stopping");
        self.cores.broadcast(|| ToCore::Stop);
        while self.cores.has_unsent() {
            wakeup.wait(|| self.cores.is_idle()).await;
            self.cores.receive(drop);
            self.cores.flush();
        }
        self.settings.wait_until_saved(|| signals.is_hurried()).await;
    }

    /// Handles the messages from the cores. Returns how many cores finished draining.
    fn receive(self: &Rc<Self>) -> u16 {
        let (mut drained, mut events, mut requests) = (0, Vec::new(), Vec::new());
        let (mut endings, mut links) = (Vec::new(), Vec::new());
        let (mut load, mut switches) = (LoadSigns::default(), Vec::new());
        self.cores.receive(|message| match message {
            ToControl::Report(CoreReport::Load(signs)) => load = load.union(signs),
            ToControl::Report(CoreReport::EndOverride(ending)) => endings.push(ending),
            ToControl::Report(CoreReport::Failover(service, center)) => {
                switches.push((service, center))
            }
            ToControl::LinkLogin(link) => links.push(*link),
            ToControl::Report(CoreReport::Drained) => drained += 1,
            ToControl::Report(CoreReport::Owner(report)) => events.push(Event::Owner(report)),
            ToControl::Report(CoreReport::Probed(core, links, stored)) => {
                self.core_health.borrow_mut().on_reply(Clock::monotonic(), core);
                events.push(Event::CoreStores(core, stored));
                events.push(Event::CoreProbed { core, links });
            }
            ToControl::Report(CoreReport::Memory(core, clients, returning_bytes)) => {
                events.push(Event::CoreMemory { core, clients, returning_bytes })
            }
            ToControl::Request(core, number, request) => requests.push((core, number, request)),
            ToControl::Health(core, reason) => {
                self.core_health.borrow_mut().set_degraded(core, reason);
                self.checked_at.set(Instant::default());
            }
            ToControl::QueryResponse(ticket, _)
            | ToControl::Report(CoreReport::Done(ticket, _)) => {
                self.cores.complete(ticket, message)
            }
        });
        if load.is_any() {
            self.on_load(load);
        }
        if let Some(member) = self.member.get() {
            events.into_iter().for_each(|event| member.handle(event));
        }
        self.link_logins(links);
        for (service, center) in switches {
            self.on_failover(&service, center.as_deref());
        }
        for ending in endings {
            let node: Rc<dyn rollcall_admin::AdminNode> = Rc::clone(self) as _;
            rt::spawn(async move { overrides::end(&node, &ending).await });
        }
        for (core, number, request) in requests {
            let (control, response) = (Rc::clone(self), Rc::clone(self).on_core_request(request));
            rt::spawn(async move { control.cores.respond(core, number, response.await) });
        }
        drained
    }

    /// Records that a service has failed over to a data center, or has stopped using one.
    fn on_failover(&self, id: &DataInfoId, center: Option<&str>) {
        history::record_failover(self, id, center);
        let Some(unsaid) = self.failover_log.allow() else {
            return;
        };
        let (service, group, instance_id) = (id.data_id(), id.group(), id.instance_id());
        if let Some(center) = center {
            tracing::warn!(target: "rollcall::centers", service, group, instance_id, center, unsaid, "service failed over to a remote data center");
        } else {
            tracing::info!(target: "rollcall::centers", service, group, instance_id, unsaid, "failover of a service ended");
        }
    }

    fn link_logins(self: &Rc<Self>, links: Vec<LoginLink>) {
        for link in links {
            let node = Rc::clone(self);
            rt::spawn(async move { logins::link(&*node, &link).await });
        }
    }

    fn on_load(&self, signs: LoadSigns) {
        self.core_health.borrow_mut().on_load(Clock::monotonic(), signs);
        if let Some(member) = self.member.get() {
            member.handle(Event::CoreLoad(signs));
        }
    }

    /// Expires old signs of overload. In a cluster, the membership machine sends the signs to the cores.
    fn update_load(&self, now: Instant) {
        let changed = self.core_health.borrow_mut().update_load(now);
        if let Some(load) = changed.filter(|_| self.member.get().is_none()) {
            self.cores.broadcast(|| ToCore::Load(load));
        }
    }

    fn committer(&self) -> Commit {
        let (member, settings) = (self.member.get().cloned(), Rc::clone(&self.settings));
        Rc::new(move |command| match &member {
            Some(member) => Box::pin(Rc::clone(member).commit_admin_command(command)),
            None => Rc::clone(&settings).propose_standalone(command),
        })
    }

    /// Raises a config store of an earlier release to the current format. An unused store gets that format
    /// with its first write, so that it can still take over the history of a single node.
    async fn raise_format(self: Rc<Self>) {
        if let Some(member) = self.member.get() {
            member.wait_joined().await;
        }
        if !self.settings.state().has_older_format() {
            return;
        }
        match self.settings.upgrade(&self.committer()).await {
            Ok(()) => {
                tracing::info!(target: "rollcall::control", "raised the format of the config store")
            }
            Err(error) => {
                tracing::warn!(target: "rollcall::control", %error, "cannot raise the format of the config store; its next write does that")
            }
        }
    }

    /// Deletes the versions that expire while nothing is written.
    async fn sweep_config_history(self: Rc<Self>) {
        loop {
            let cursor = self.settings.state().configs().cursor();
            if let Some(cursor) = cursor
                && let Err(error) = self.settings.history.amend(cursor.history, Vec::new()).await
            {
                tracing::warn!(target: "rollcall::control", error, "cannot delete expired versions of config entries");
            }
            rt::sleep(limits::CONFIG_HISTORY_SWEEP_INTERVAL).await;
            self.settings.history.suspect_gaps();
        }
    }

    /// Ends startup: tells the log and systemd that the node is ready.
    async fn announce_ready(self: Rc<Self>) {
        self.login_setup.complete(&*self).await;
        if let Some(member) = self.member.get() {
            member.wait_founded().await;
            rt::timeout(STARTUP_LINKS_TIMEOUT, member.wait_ready()).await;
        }
        if self.phase.get() == NodePhase::Serving {
            tracing::info!(target: "rollcall::node", "ready");
            systemd::ready("serving");
            rollcall_io::host::program_pages::release();
        }
    }

    /// Probes the cores of a standalone node, or updates what the membership machine reports.
    fn check_health(&self, now: Instant) {
        if now.since(self.checked_at.get()) < HEALTH_CHECK_INTERVAL {
            return;
        }
        self.checked_at.set(now);
        self.pressure.borrow_mut().check(now, self.core_health.borrow().load());
        if let Some(member) = self.member.get() {
            return member.set_status(self.local_warnings());
        }
        for core in self.core_health.borrow_mut().probe(now) {
            self.cores.send(core, ToCore::Probe);
        }
    }

    /// Why the node is degraded, apart from its membership.
    fn local_warnings(&self) -> Vec<Message> {
        let mut warnings = self.core_health.borrow().degraded_reasons();
        warnings.extend(self.tls.expiry_warning());
        warnings.extend(self.member.get().and_then(|member| member.clock_warning()));
        warnings
    }

    /// Why the node cannot serve.
    fn problem(&self) -> Option<Problem> {
        match self.member.get() {
            Some(member) => member.machine().problem().cloned(),
            None => self.core_health.borrow().problem(),
        }
    }

    /// Notifies systemd's watchdog if every core replies, so that a hung core causes a restart.
    fn feed_watchdog(&self, now: Instant) {
        let Some(interval) = systemd::watchdog_interval() else {
            return;
        };
        if now.since(self.probed_at.get()) < interval {
            return;
        }
        self.probed_at.set(now);
        let replies = self.cores.request_all(|ticket| ToCore::Query(ticket, Query::Counts));
        rt::spawn(async move {
            for (_, reply) in replies {
                if reply.await.is_err() {
                    return;
                }
            }
            systemd::still_alive();
        });
    }

    fn begin_stop(&self, now: Instant) -> StopSequence {
        let stop = StopSequence::new(now, self.drain);
        systemd::stopping(stop.duration_max() + FINAL_SAVE_TIMEOUT + EXIT_TIMEOUT);
        self.enter(stop.stage());
        stop
    }

    /// Passes the stages that have ended, and returns the current one.
    fn advance_stop(&self, now: Instant, stop: &mut StopSequence, drained_cores: u16) -> StopStage {
        // A node that was excluded by a recovery has no cluster to wait for.
        let member = self.member.get();
        let member = member.filter(|member| !member.is_excluded_by_recovery());
        let progress = StopProgress {
            is_handing_over: stop.stage() == StopStage::HandingOver
                && member.is_some_and(|member| member.machine().is_handing_over()),
            has_only_copy: stop.stage() == StopStage::HandingOver
                && member.is_some_and(|member| member.machine().has_only_copy()),
            has_clients: drained_cores < self.facts.cores,
            is_member: member.is_some_and(|member| !member.has_left()),
            has_leader: member.is_some_and(|member| member.leader().is_some()),
        };
        while let Some(stage) = stop.advance(now, progress) {
            self.enter(stage);
        }
        stop.stage()
    }

    /// Starts the work of a stage.
    fn enter(&self, stage: StopStage) {
        if stage >= StopStage::Draining {
            self.phase.set(NodePhase::Draining);
        }
        match (stage, self.member.get()) {
            (StopStage::HandingOver, Some(member)) => member.begin_stop(),
            (StopStage::Draining, _) => {
                tracing::info!(target: "rollcall::control", over_ms = self.drain.as_millis(), "draining");
                self.cores.broadcast(|| ToCore::Drain(self.drain));
            }
            (StopStage::Leaving, Some(member)) => member.handle(Event::Leave),
            (StopStage::HandingOver | StopStage::Leaving, None) | (StopStage::Finished, _) => {}
        }
    }
}
