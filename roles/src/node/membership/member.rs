//! This node's membership in the cluster: its replica of the cluster state, and the actions that
//! follow from changes to it.
//!
//! Consensus events come from the Raft thread on a meta node, and from a meta node over a link
//! elsewhere. Admin commands go to the data cores in commit order once the node is in sync: this
//! incarnation is in the member list, so the node has applied everything that was committed before
//! it started.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::meta::MetaCommand;
use rollcall_core::meta::cluster::{
    ClusterCommand, ClusterRefusal, ClusterState, Done, Node, Outcome,
};
use rollcall_core::meta::consensus::{Leadership, NotCommitted, Place, Proposal, Told};
use rollcall_core::meta::leases::Leases;
use rollcall_core::model::names::NodeId;
use rollcall_io::clock::Clock;
use rollcall_io::executor::{RunningCore, rt};
use rollcall_io::links::{Links, Local};
use rollcall_io::signal::Signals;

use super::clients::Clients;
use super::following::Follower;
use super::local_node::LocalNode;
use super::messages::{Follow, Followed, Placed, Renewal};
use super::recent::Recent;
use super::slots::Slots;
use crate::admin::{NotProposed, Proposed};
use crate::meta::raft::{Health, RaftPlan, RaftPort, Times};
use crate::node::admin_settings::AdminSettings;
use crate::node::core_client::{CoreReplies, total_affected};
use crate::runtime::systemd;

/// How often startup checks for signals while it waits for the cluster.
const LOOK_FOR_SIGNALS: Duration = Duration::from_millis(100);
/// How long an admin command is retried after the leader is lost.
const OPERATE_PATIENCE: Duration = Duration::from_secs(5);
/// The pause between those retries.
const AGAIN_EVERY: Duration = Duration::from_millis(50);

/// The source of consensus events. Clones refer to the same source.
#[derive(Clone)]
pub(super) enum Source {
    Raft(RaftPort),
    Links(Follower),
}

impl Source {
    async fn next(&self) -> Vec<Told> {
        match self {
            Self::Raft(port) => port.next().await.collect(),
            Self::Links(follower) => follower.next().await.collect(),
        }
    }

    fn propose(&self, proposal: Proposal, command: ClusterCommand) -> Result<(), Proposal> {
        match self {
            Self::Raft(port) => port.propose(proposal, command),
            Self::Links(follower) => follower.propose(proposal, command),
        }
    }

    fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Raft(one), Self::Raft(other)) => one.is(other),
            (Self::Links(one), Self::Links(other)) => one.is(other),
            _ => false,
        }
    }
}

/// A proposal that awaits its result.
pub(super) struct UnderWay {
    command: ClusterCommand,
    begun: Instant,
    /// The cores' replies, once the command is committed and sent to them.
    met: Option<CoreReplies>,
    tell: oneshot::Sender<Answered>,
}

/// The result of a proposal, and the replies of this node's cores to the command.
pub(super) struct Answered {
    pub(super) outcome: Result<Outcome, NotCommitted>,
    met: Option<CoreReplies>,
}

/// The configuration of a cluster member.
pub(super) struct MemberOptions {
    /// The entry that this node wants in the member list.
    pub(super) me: Node,
    pub(super) raft_plan: RaftPlan,
    /// The configured number of replicas of each slot.
    pub(super) replicas: usize,
    /// How long other nodes must have too few clients before this node sheds some.
    pub(super) balance_after: Duration,
    /// The saved admin settings belong to a standalone node.
    pub(super) was_standalone: bool,
}

/// This node as a member of its cluster.
pub(crate) struct Member {
    pub(super) local: Arc<Local>,
    pub(super) links: Links,
    pub(super) source: RefCell<Source>,
    /// Used if the node is, or becomes, a meta node.
    pub(super) raft_plan: RaftPlan,
    /// The Raft threads that were started after startup.
    pub(super) raft_cores: RefCell<Vec<RunningCore>>,
    pub(super) node: LocalNode,
    /// The entry that this node wants in the member list.
    pub(super) me: RefCell<Node>,
    pub(super) state: RefCell<ClusterState>,
    pub(super) place: Cell<Place>,
    pub(super) leadership: Cell<Leadership>,
    pub(super) recent: RefCell<Recent>,
    pub(super) under_way: RefCell<BTreeMap<Proposal, UnderWay>>,
    pub(super) next_proposal: Cell<u64>,
    pub(super) leases: RefCell<Leases>,
    pub(super) slots: Slots,
    pub(super) clients: Clients,
    pub(super) is_in_step: Cell<bool>,
    /// The saved admin settings belong to a standalone node.
    pub(super) was_alone: Cell<bool>,
    pub(super) is_joining: Cell<bool>,
    pub(super) was_refused: Cell<bool>,
    pub(super) is_adopting: Cell<bool>,
    pub(super) is_leaving: Cell<bool>,
    /// The meta role is being started or stopped.
    pub(super) is_changing_roles: Cell<bool>,
    /// Set while the source of consensus events is about to stop.
    pub(super) proposes_nothing: Cell<bool>,
    /// This node, as the leader, is removing dead nodes.
    pub(super) is_judging: Cell<bool>,
    pub(super) commits: Cell<Times>,
    pub(super) wakers: RefCell<Vec<Waker>>,
}

impl Member {
    pub(super) fn new(
        options: MemberOptions,
        links: Links,
        source: Source,
        node: LocalNode,
    ) -> Self {
        let MemberOptions {
            me,
            raft_plan,
            replicas,
            balance_after,
            was_standalone,
        } = options;
        Self {
            local: Arc::clone(&raft_plan.local),
            slots: Slots::new(replicas),
            clients: Clients::new(me.id, balance_after),
            links,
            source: RefCell::new(source),
            raft_plan,
            raft_cores: RefCell::default(),
            node,
            me: RefCell::new(me),
            state: RefCell::default(),
            place: Cell::default(),
            leadership: Cell::default(),
            recent: RefCell::default(),
            under_way: RefCell::default(),
            next_proposal: Cell::default(),
            leases: RefCell::default(),
            is_in_step: Cell::default(),
            was_alone: Cell::new(was_standalone),
            is_joining: Cell::default(),
            was_refused: Cell::default(),
            is_adopting: Cell::default(),
            is_leaving: Cell::default(),
            is_changing_roles: Cell::default(),
            proposes_nothing: Cell::default(),
            is_judging: Cell::default(),
            commits: Cell::default(),
            wakers: RefCell::default(),
        }
    }

    pub(super) fn run(self: &Rc<Self>) {
        rt::spawn(Rc::clone(self).listen(self.source()));
        rt::spawn(Rc::clone(self).look_after());
        rt::spawn(Rc::clone(self).share_clients());
    }

    /// The current source of consensus events.
    pub(super) fn source(&self) -> Source {
        self.source.borrow().clone()
    }

    /// Switches to another source of consensus events.
    pub(super) fn hear_from(self: &Rc<Self>, source: Source) {
        if let Source::Links(former) = self.source.replace(source.clone()) {
            former.end();
        }
        rt::spawn(Rc::clone(self).listen(source));
    }

    /// This node's replica of the cluster state.
    pub(super) fn state(&self) -> Ref<'_, ClusterState> {
        self.state.borrow()
    }

    /// The node's identity on peer links.
    pub(super) fn local(&self) -> &Arc<Local> {
        &self.local
    }

    /// Whether the cluster was recovered without this meta node, which must then exit.
    pub(crate) fn is_outlived(&self) -> bool {
        self.local.is_outlived()
    }

    /// Whether this node is the Raft leader.
    pub(super) fn leads(&self) -> bool {
        matches!(self.leadership.get(), Leadership::Leads { .. })
    }

    /// The last applied log index.
    pub(super) fn place(&self) -> Place {
        self.place.get()
    }

    /// The Raft leader, if one is known.
    pub(super) fn leader(&self) -> Option<NodeId> {
        match self.leadership.get() {
            Leadership::Nobody => None,
            Leadership::Follows(leader) => Some(leader),
            Leadership::Leads { .. } => Some(self.me.borrow().id),
        }
    }

    /// The entry that this node wants in the member list.
    pub(crate) fn me(&self) -> Ref<'_, Node> {
        self.me.borrow()
    }

    /// Whether the cores have the cluster's admin settings.
    pub(super) fn is_in_step(&self) -> bool {
        self.is_in_step.get()
    }

    /// The Raft status, on a meta node.
    pub(super) fn health(&self) -> Option<Health> {
        match &*self.source.borrow() {
            Source::Raft(port) => port.health(),
            Source::Links(_) => None,
        }
    }

    /// The latency of committed proposals.
    pub(super) fn commits(&self) -> Times {
        self.commits.get()
    }

    /// Waits until the node is in sync and its cores have a slot table; no client is served before.
    /// Returns `false` on a signal, or if the cluster was recovered without this node.
    pub(crate) async fn in_step(&self, signals: &mut Signals) -> bool {
        let is_so = || self.is_in_step.get() && self.knows_slots();
        let mut said_at = Clock::monotonic();
        while rt::within(LOOK_FOR_SIGNALS, self.until(is_so))
            .await
            .is_none()
        {
            if signals.take().is_some() || self.local.is_outlived() {
                return false;
            }
            let now = Clock::monotonic();
            if now.since(said_at) >= limits::IN_STEP_MAX {
                said_at = now;
                tracing::warn!(
                    target: "rollcall::cluster::member",
                    "still waiting to join the cluster; clients are not served until then"
                );
                systemd::still_starting("waiting for the cluster", 2 * limits::IN_STEP_MAX);
            }
        }
        true
    }

    /// Commits an admin command and waits until this node's cores have applied it.
    pub(crate) async fn operate(
        self: Rc<Self>,
        command: MetaCommand,
    ) -> Result<Proposed, NotProposed> {
        let Answered { outcome, met } = self.propose_again(command).await;
        match outcome.map_err(NotProposed::NotCommitted)? {
            Ok(Done::Operators(applied)) => {
                let met = total_affected(met.unwrap_or_default()).await;
                met.map(|met| Proposed { applied, met })
                    .map_err(NotProposed::Unanswered)
            }
            Err(ClusterRefusal::Operators(refusal)) => Err(NotProposed::Refused(refusal)),
            // Another node returned an outcome that does not match the command.
            Ok(_) | Err(_) => Err(NotProposed::NotCommitted(NotCommitted::Unknown)),
        }
    }

    /// Stops the Raft thread, if there is one. Returns the threads started after startup, to be
    /// joined.
    pub(crate) fn stop(&self) -> Vec<RunningCore> {
        if let Source::Raft(port) = &*self.source.borrow() {
            port.stop();
        }
        self.raft_cores.take()
    }

    /// Serves a long poll: responds as soon as there is a new command or another leader.
    pub(super) async fn followed(&self, follow: Follow) -> Followed {
        let is_news = || self.place.get() > follow.after || self.leader() != follow.leader;
        let _ = rt::within(limits::FOLLOW_WAIT, self.until(is_news)).await;
        let state = self.state.borrow();
        let recent = self.recent.borrow();
        Followed {
            leader: self.leader(),
            news: recent.after(follow.after, self.place.get(), &state),
        }
    }

    /// Commits a command for a node without the meta role.
    pub(super) async fn place_for(self: Rc<Self>, command: ClusterCommand) -> Placed {
        let outcome = self.propose(command).await.outcome?;
        Ok((self.place.get(), outcome))
    }

    /// Renews the lease of a node.
    pub(super) fn renew(&self, node: NodeId, renewal: Renewal) {
        let now = Clock::monotonic();
        let mut leases = self.leases.borrow_mut();
        leases.renew(now, node, renewal.incarnation);
        self.clients.hear(node, renewal.clients);
    }

    /// Proposes again if the leader was lost before it responded. Admin commands are idempotent.
    async fn propose_again(&self, command: MetaCommand) -> Answered {
        let begun = Clock::monotonic();
        loop {
            let answered = self
                .propose(ClusterCommand::Operators(command.clone()))
                .await;
            let is_lost = matches!(answered.outcome, Err(NotCommitted::Unknown));
            if !is_lost || Clock::monotonic().since(begun) >= OPERATE_PATIENCE {
                return answered;
            }
            rt::sleep(AGAIN_EVERY).await;
        }
    }

    pub(super) async fn propose(&self, command: ClusterCommand) -> Answered {
        let lost = |why| Answered {
            outcome: Err(why),
            met: None,
        };
        if self.proposes_nothing.get() {
            return lost(NotCommitted::Busy);
        }
        let proposal = Proposal(self.next_proposal.get());
        self.next_proposal.set(proposal.0 + 1);
        let (tell, answered) = oneshot::channel();
        let under_way = UnderWay {
            command: command.clone(),
            begun: Clock::monotonic(),
            met: None,
            tell,
        };
        // Bounded by the source's limit of pending proposals.
        self.under_way.borrow_mut().insert(proposal, under_way);
        if self.source().propose(proposal, command).is_err() {
            self.under_way.borrow_mut().remove(&proposal);
            return lost(NotCommitted::Busy);
        }
        answered
            .await
            .unwrap_or_else(|_| lost(NotCommitted::Unknown))
    }

    /// Handles the events of a source. After the source is replaced, only its proposal results
    /// matter.
    async fn listen(self: Rc<Self>, source: Source) {
        loop {
            for told in source.next().await {
                if self.source.borrow().is(&source) || matches!(told, Told::Answered(..)) {
                    self.hear(told);
                }
            }
            self.tend();
        }
    }

    fn hear(self: &Rc<Self>, told: Told) {
        match told {
            // The previous source has delivered it already.
            Told::Committed(place, _) if place <= self.place.get() => {}
            Told::Jumped(place, _) if place < self.place.get() => {}
            Told::Committed(place, command) => {
                self.place.set(place);
                self.recent.borrow_mut().add(place, command.clone());
                let leaving = match &command {
                    ClusterCommand::NodeLeft { id, .. } => self.state().node(*id).cloned(),
                    _ => None,
                };
                let outcome = self.state.borrow_mut().apply(command.clone());
                if let Ok(done) = outcome {
                    self.carry_out(command, &done, leaving.as_ref());
                }
            }
            Told::Jumped(place, state) => {
                self.place.set(place);
                self.recent.borrow_mut().jump(place);
                let generation = state.generation();
                let former = self.state.replace(*state);
                if former.founding().is_some() && former.generation() < generation {
                    tracing::warn!(
                        target: "rollcall::cluster::member",
                        generation,
                        "the cluster was recovered from one meta node; switching to its generation"
                    );
                    // Reconnecting refuses the peers of the earlier generation.
                    self.links.cut_all();
                }
                self.replace_at_cores();
            }
            Told::Leadership(leadership) => {
                self.leadership.set(leadership);
                if !matches!(leadership, Leadership::Leads { .. }) {
                    self.leases.borrow_mut().follow();
                }
            }
            Told::Answered(proposal, outcome) => self.answer(proposal, outcome),
        }
        self.wake();
    }

    /// Wakes all waiting tasks to check their conditions again.
    pub(super) fn wake(&self) {
        self.wakers.borrow_mut().drain(..).for_each(Waker::wake);
    }

    /// Acts on a committed command. `leaving` is the former entry of the node that it removes.
    fn carry_out(&self, command: ClusterCommand, done: &Done, leaving: Option<&Node>) {
        match command {
            ClusterCommand::Operators(of_operators) => {
                let Some(settings) = self.node.settings.upgrade().filter(|_| self.is_in_step())
                else {
                    return;
                };
                let met = settings.apply_committed(of_operators.clone());
                self.save(&settings);
                let command = ClusterCommand::Operators(of_operators);
                let mut under_way = self.under_way.borrow_mut();
                let mut mine = under_way.values_mut();
                if let Some(mine) = mine.find(|it| it.met.is_none() && it.command == command) {
                    mine.met = Some(met);
                }
            }
            ClusterCommand::Adopt(_) => self.replace_at_cores(),
            ClusterCommand::NodeJoined(node) if *done != Done::Unchanged => {
                tracing::info!(target: "rollcall::cluster::member", node = %node.name, roles = %node.roles, address = &*node.advertised.links, "node joined the cluster");
            }
            ClusterCommand::NodeLeft { id, .. } if *done != Done::Unchanged => {
                // A node that is not listed has left already, or never joined.
                let Some(node) = leaving else { return };
                tracing::info!(
                    target: "rollcall::cluster::member",
                    node = format!("{:016x}", id.0),
                    name = &*node.name,
                    address = &*node.advertised.links,
                    "node left the cluster"
                );
            }
            _ => {}
        }
    }

    fn answer(&self, proposal: Proposal, outcome: Result<Outcome, NotCommitted>) {
        let Some(under_way) = self.under_way.borrow_mut().remove(&proposal) else {
            return;
        };
        if outcome.is_ok() {
            let mut commits = self.commits.get();
            commits.add(Clock::monotonic().since(under_way.begun));
            self.commits.set(commits);
        }
        let met = under_way.met;
        // The proposer may have been cancelled.
        let _ = under_way.tell.send(Answered { outcome, met });
    }

    /// Replaces the admin settings of this node and its cores with the cluster's.
    pub(super) fn replace_at_cores(&self) {
        if let Some(settings) = self.node.settings.upgrade().filter(|_| self.is_in_step()) {
            let operators = self.state.borrow().operators().clone();
            settings.replace(operators);
            self.save(&settings);
        }
    }

    fn save(&self, settings: &Rc<AdminSettings>) {
        if let Some(founding) = self.state.borrow().founding() {
            settings.save(founding.cluster);
        }
    }

    /// Waits for a condition, which is checked after every consensus event.
    pub(super) async fn until(&self, is_so: impl Fn() -> bool) {
        poll_fn(|context| {
            if is_so() {
                return Poll::Ready(());
            }
            let mut wakers = self.wakers.borrow_mut();
            // Beyond the bound, return at once. Callers poll again anyway.
            if wakers.len() >= limits::FOLLOWERS_MAX {
                return Poll::Ready(());
            }
            wakers.push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}
