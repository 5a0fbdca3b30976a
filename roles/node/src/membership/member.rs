//! Drives the membership machine: feeds it events and timeouts, and performs its actions.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use rollcall_admin::SlotFacts;
use rollcall_base::process::systemd;
use rollcall_cluster::clock_skew::ClockSkew;
use rollcall_cluster::slots::TableVersion;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::executor::signal::Signals;
use rollcall_io::links::{LinkEndpoint, Links};
use rollcall_meta_core::cluster::{ClusterState, NodeRecord};
use rollcall_meta_core::consensus::LogIndex;
use rollcall_meta_core::membership::{Event, LocalStatus, Membership, Phase};
use rollcall_protocol::machine::{Instant, Machine};
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::raft::{RaftHandle, RaftOptions};

use super::client_balance::ClientCounts;
use super::local_node::LocalNode;
use super::messages::LeaseRenewal;
use super::sources::ConsensusSources;
use super::state_server::StateServer;

/// How often startup checks for signals while it waits for the cluster.
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The configuration of a cluster member.
pub(super) struct MemberOptions {
    pub(super) machine: Membership,
    pub(super) raft_options: RaftOptions,
    /// How long other nodes must have too few clients before this node sheds some.
    pub(super) balance_after: Duration,
}

/// This node as a member of its cluster.
pub(crate) struct ClusterMember {
    pub(super) machine: RefCell<Membership>,
    pub(super) local: Arc<LinkEndpoint>,
    pub(super) links: Links,
    pub(super) node: LocalNode,
    pub(super) sources: ConsensusSources,
    /// Used if the node is, or becomes, a meta node.
    pub(super) raft_options: RaftOptions,
    /// The meta role is being started or stopped.
    pub(super) is_changing_roles: Cell<bool>,
    pub(super) state_server: StateServer,
    pub(super) clients: ClientCounts,
    /// The cached slot statistics, with the version of their table.
    pub(super) slot_stats: RefCell<(TableVersion, SlotFacts)>,
    /// The skew that the leader has found in this node's clock, and when that result arrived.
    pub(super) clock_skew: Cell<Option<(ClockSkew, Instant)>>,
    /// The data cores were last sent a correction of their clock.
    pub(super) is_clock_corrected: Cell<bool>,
    /// The peers whose exit watch is open or being opened.
    pub(super) watched: RefCell<BTreeSet<NodeId>>,
    /// Wakes the task that runs the machine's timeouts.
    timer: Cell<Option<Waker>>,
    /// The tasks that wait for a change of the machine.
    waiters: RefCell<Vec<Waker>>,
}

impl ClusterMember {
    pub(super) fn new(mut options: MemberOptions, links: Links, node: LocalNode) -> Self {
        options.machine.set_open_files(node.connections.files().unwrap_or(usize::MAX));
        let share = node.settings.upgrade().map_or(0, |it| it.config_memory.borrow().share());
        Self {
            local: Arc::clone(&options.raft_options.local),
            clients: ClientCounts::new(options.machine.me().id, options.balance_after),
            machine: RefCell::new(options.machine),
            links,
            node,
            sources: ConsensusSources::default(),
            raft_options: options.raft_options,
            is_changing_roles: Cell::default(),
            state_server: StateServer::new(share / 2),
            slot_stats: RefCell::default(),
            clock_skew: Cell::default(),
            is_clock_corrected: Cell::default(),
            watched: RefCell::default(),
            timer: Cell::default(),
            waiters: RefCell::default(),
        }
    }

    pub(super) fn run(self: &Rc<Self>, raft: Option<RaftHandle>) {
        self.set_raft(raft);
        rt::spawn(Rc::clone(self).run_timeouts());
        rt::spawn(Rc::clone(self).balance_clients());
        rt::spawn(Rc::clone(self).mark_uptime());
        rt::spawn(Rc::clone(self).release_saved_log());
        rt::spawn(Rc::clone(self).fill_history_gaps());
        rt::spawn(Rc::clone(self).learn_config_shares());
        rt::spawn(Rc::clone(self).watch_local_log());
        rt::spawn(Rc::clone(self).compare_clocks());
    }

    /// Passes an event to the machine. What follows from it is done after the current task yields,
    /// once for a whole batch of events.
    pub(crate) fn handle(self: &Rc<Self>, event: Event) {
        let mut actions = Vec::new();
        self.machine.borrow_mut().handle(Clock::now(), event, &mut actions);
        actions.into_iter().for_each(|action| self.perform(action));
        if let Some(timer) = self.timer.take() {
            timer.wake();
        }
    }

    async fn run_timeouts(self: Rc<Self>) {
        let due_at = || self.machine.borrow().next_timeout().unwrap_or(Instant(u64::MAX));
        loop {
            let mut actions = Vec::new();
            self.machine.borrow_mut().handle_timeout(Clock::now(), &mut actions);
            actions.into_iter().for_each(|action| self.perform(action));
            self.state_server.on_leader(self.machine().raft_leader());
            // This also drops the wakers of waits that have timed out.
            self.waiters.take().into_iter().for_each(Waker::wake);
            let deadline = due_at();
            let is_due_sooner = poll_fn(|context| {
                self.timer.set(Some(context.waker().clone()));
                if due_at() < deadline { Poll::Ready(()) } else { Poll::Pending }
            });
            rt::timeout(deadline.since(Clock::monotonic()), is_due_sooner).await;
        }
    }

    /// The machine, for reading. Must not be held across an `await` or an event.
    pub(crate) fn machine(&self) -> Ref<'_, Membership> {
        self.machine.borrow()
    }

    /// This node's replica of the cluster state.
    pub(super) fn state(&self) -> Ref<'_, ClusterState> {
        Ref::map(self.machine(), Membership::state)
    }

    /// The entry that this node wants in the member list.
    pub(crate) fn me(&self) -> Ref<'_, NodeRecord> {
        Ref::map(self.machine(), Membership::me)
    }

    /// The Raft leader, if one is known.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.machine().leader()
    }

    /// Whether this node is the Raft leader.
    pub(super) fn is_leader(&self) -> bool {
        self.leader() == Some(self.me().id)
    }

    /// The last applied log index.
    pub(super) fn last_index(&self) -> LogIndex {
        self.machine().last_index()
    }

    /// The node's identity on peer links.
    pub(super) fn local(&self) -> &Arc<LinkEndpoint> {
        &self.local
    }

    /// Whether the cluster was recovered without this meta node, which must then exit.
    pub(crate) fn is_excluded_by_recovery(&self) -> bool {
        self.local.is_superseded()
    }

    /// Whether the node has left, and the cluster needs nothing more from it.
    pub(crate) fn has_left(&self) -> bool {
        self.machine().phase() == Phase::Left
    }

    /// Begins an orderly stop: the node hands over its slots, but stays a member.
    pub(crate) fn begin_stop(self: &Rc<Self>) {
        tracing::info!(target: "rollcall::cluster::membership", "handing over slots before the stop");
        self.handle(Event::Stop);
    }

    /// Waits until a new cluster is replicated, or has a fault that prevents it.
    pub(crate) async fn wait_founded(&self) {
        self.wait_until(|| !self.machine().is_founding()).await;
    }

    /// Waits until the cluster has admitted this process as a member.
    pub(crate) async fn wait_joined(&self) {
        self.wait_until(|| self.machine().is_in_sync()).await;
    }

    /// Waits until the node can serve.
    pub(crate) async fn wait_ready(&self) {
        self.wait_until(|| self.machine().problem().is_none()).await;
    }

    /// Tells the machine about the rest of the process. `warnings` say why the node is degraded.
    pub(crate) fn set_status(self: &Rc<Self>, mut warnings: Vec<Message>) {
        let raft = self.raft_status().unwrap_or_default();
        warnings.extend(raft.fatal_error.map(super::status::raft_failure));
        let others = self.raft_options.others.iter();
        let foreign = others.filter_map(|address| self.links.foreign_cluster_at(address));
        self.handle(Event::ControlLinks(self.links.nodes()));
        self.handle(Event::Status(LocalStatus {
            warnings,
            has_foreign_meta_nodes: 2 * foreign.count() > self.raft_options.charter.listed.len(),
            voters: raft.voters,
        }));
    }

    /// Whether the cores have a slot table: the cluster's, or else the saved one.
    pub(super) fn has_table(&self) -> bool {
        self.machine().has_slot_table() || self.machine().serves_saved_data()
    }

    /// Waits until the cores have a slot table; no client is served before.
    /// Returns `false` on a signal, or if the cluster was recovered without this node.
    pub(crate) async fn wait_for_table(&self, signals: &mut Signals) -> bool {
        let condition = || self.has_table();
        let mut logged_at = Clock::monotonic();
        while rt::timeout(SIGNAL_POLL_INTERVAL, self.wait_until(condition)).await.is_none() {
            if signals.take().is_some() || self.local.is_superseded() {
                return false;
            }
            let now = Clock::monotonic();
            if now.since(logged_at) >= limits::META_SYNC_LOG_INTERVAL {
                logged_at = now;
                tracing::warn!(
                    target: "rollcall::cluster::member",
                    "still waiting to join the cluster; clients are not served until then"
                );
                systemd::still_starting(
                    "waiting for the cluster",
                    2 * limits::META_SYNC_LOG_INTERVAL,
                );
            }
        }
        true
    }

    /// Renews the lease of a node.
    pub(super) fn on_lease_renewal(self: &Rc<Self>, node: NodeId, renewal: LeaseRenewal) {
        self.clients.record(node, renewal.clients);
        let incarnation = renewal.incarnation;
        self.handle(Event::LeaseRenewed { node, incarnation });
    }

    /// Waits for a condition, which is checked whenever the machine has acted.
    pub(super) async fn wait_until(&self, condition: impl Fn() -> bool) {
        poll_fn(|context| {
            if condition() {
                return Poll::Ready(());
            }
            // Bounded by the waiting tasks: startup, admin requests and the writes in progress.
            self.waiters.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}
