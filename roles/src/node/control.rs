//! The control executor's main loop: receives messages from the data cores, handles signals, and
//! drains and stops the node.
//!
//! The control executor owns no registry data except the admin settings. It serves the admin API
//! by querying the cores, so admin requests stay off their hot path.

mod admin_node;
mod core_requests;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use rollcall_core::machine::Instant;
use rollcall_core::model::names::CoreId;
use rollcall_core::query::Query;
use rollcall_io::clock::Clock;
use rollcall_io::executor::{Wakeup, rt};
use rollcall_io::signal::{Signals, StopRequest};

use crate::admin::{LargeResponsePermit, NodeFacts, NodePhase};
use crate::node::admin_settings::AdminSettings;
use crate::node::core_client::CoreClient;
use crate::node::membership::{ClusterMember, LocalNode};
use crate::runtime::log;
use crate::runtime::messages::{ToControl, ToCore};
use crate::runtime::systemd;
use crate::runtime::tls::NodeTls;

pub(crate) use admin_node::initial_facts;

/// How long a drain may overrun its configured time before the node stops anyway.
const DRAIN_OVERRUN_MAX: Duration = Duration::from_secs(2);

/// The state of the control executor.
pub(crate) struct Control {
    cores: Rc<CoreClient>,
    settings: Rc<AdminSettings>,
    facts: NodeFacts,
    phase: Cell<NodePhase>,
    /// The time over which a stopping node closes its client connections.
    drain: Duration,
    /// The reason for each degraded core.
    degraded_cores: RefCell<BTreeMap<CoreId, String>>,
    /// When the cores were last probed for systemd's watchdog.
    probed_at: Cell<Instant>,
    whole_answer: LargeResponsePermit,
    tls: Rc<NodeTls>,
    /// Set in cluster mode, where Raft orders the admin commands.
    member: OnceCell<Rc<ClusterMember>>,
}

impl Control {
    pub(crate) fn new(
        cores: Rc<CoreClient>,
        settings: AdminSettings,
        facts: NodeFacts,
        drain: Duration,
        tls: Rc<NodeTls>,
    ) -> Rc<Self> {
        Rc::new(Self {
            cores,
            settings: Rc::new(settings),
            phase: Cell::new(facts.phase),
            facts,
            drain,
            degraded_cores: RefCell::default(),
            probed_at: Cell::default(),
            whole_answer: LargeResponsePermit::default(),
            tls,
            member: OnceCell::new(),
        })
    }

    /// The parts of this node that the cluster membership uses.
    pub(crate) fn local_node(self: &Rc<Self>) -> LocalNode {
        LocalNode {
            cores: Rc::downgrade(&self.cores),
            settings: Rc::downgrade(&self.settings),
            admin: Rc::<Self>::downgrade(self),
        }
    }

    /// Switches to cluster mode.
    pub(crate) fn set_member(&self, member: Rc<ClusterMember>) {
        let first = self.member.set(member);
        assert!(first.is_ok(), "the cluster member is set only once");
    }

    /// Runs until a signal stops the node, then stops the cores.
    pub(crate) async fn run(self: &Rc<Self>, wakeup: &mut Wakeup, signals: &mut Signals) {
        self.phase.set(NodePhase::Serving);
        let mut ends_at = None;
        let mut drained = 0;
        loop {
            drained += self.receive();
            self.cores.expire_requests();
            if signals.take_hangup() {
                log::reload_config();
                self.tls.reload();
            }
            match signals.take() {
                Some(StopRequest::Graceful) => ends_at = Some(self.begin_drain()),
                Some(StopRequest::Immediate) => break,
                None => {}
            }
            let member = self.member.get();
            if ends_at.is_none() && member.is_some_and(|member| member.is_excluded_by_recovery()) {
                ends_at = Some(self.begin_drain());
            }
            let now = Clock::monotonic();
            self.feed_watchdog(now);
            if drained == self.facts.cores || ends_at.is_some_and(|at| at <= now) {
                break;
            }
            self.cores.flush();
            // The wait ends at least once a second, which is enough for the deadlines here.
            wakeup.wait(|| self.cores.is_idle()).await;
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
    }

    /// Handles the messages from the cores. Returns how many cores finished draining.
    fn receive(self: &Rc<Self>) -> u16 {
        let (mut drained, mut reports, mut requests) = (0, Vec::new(), Vec::new());
        self.cores.receive(|message| match message {
            ToControl::Drained => drained += 1,
            ToControl::Owner(report) => reports.push(report),
            ToControl::Request(core, number, request) => requests.push((core, number, request)),
            ToControl::Health(core, reason) => {
                let mut degraded = self.degraded_cores.borrow_mut();
                match reason {
                    Some(reason) => degraded.insert(core, reason),
                    None => degraded.remove(&core),
                };
            }
            ToControl::QueryResponse(ticket, _)
            | ToControl::Done(ticket, _)
            | ToControl::ForwardedResponse(ticket, _) => self.cores.complete(ticket, message),
        });
        if let Some(member) = self.member.get().filter(|_| !reports.is_empty()) {
            member.on_owner_reports(reports);
        }
        for (core, number, request) in requests {
            let control = Rc::clone(self);
            rt::spawn(async move {
                let response = Rc::clone(&control).on_core_request(request).await;
                control.cores.send(core, ToCore::Response(number, response));
            });
        }
        drained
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
        let replies = self
            .cores
            .request_all(|ticket| ToCore::Query(ticket, Query::Counts));
        rt::spawn(async move {
            for (_, reply) in replies {
                if reply.await.is_err() {
                    return;
                }
            }
            systemd::still_alive();
        });
    }

    /// Starts to drain the clients and returns the deadline for it.
    fn begin_drain(&self) -> Instant {
        tracing::info!(target: "rollcall::control", over_ms = self.drain.as_millis(), "draining");
        systemd::stopping();
        self.phase.set(NodePhase::Draining);
        if let Some(member) = self.member.get() {
            member.leave();
        }
        self.cores.broadcast(|| ToCore::Drain(self.drain));
        Clock::monotonic() + self.drain + DRAIN_OVERRUN_MAX
    }
}
