//! This node as a member of its cluster: what it knows of what all nodes hold alike, and what it does about it.
//!
//! On a meta node it is told by the Raft core, elsewhere by a meta node over a link; the words are those of the seam `Consensus`. What operators
//! set goes to the cores of this node in the sequence in which it was committed, once this node is in step: listed in the table in this life
//! of it, and so level with all that was committed before it began.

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

/// How often a start that waits for others looks whether it shall end.
const LOOK_FOR_SIGNALS: Duration = Duration::from_millis(100);
/// How long an operator waits for a new leader where the one that was asked is lost.
const OPERATE_PATIENCE: Duration = Duration::from_secs(5);
/// How soon it is asked anew.
const AGAIN_EVERY: Duration = Duration::from_millis(50);

/// Who tells this node what is committed. Clones are the same.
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

/// A proposal that was not answered yet.
pub(super) struct UnderWay {
    command: ClusterCommand,
    begun: Instant,
    /// What the cores say to it, once it was told.
    met: Option<CoreReplies>,
    tell: oneshot::Sender<Answered>,
}

/// What became of a proposal, and what the cores of this node say to it.
pub(super) struct Answered {
    pub(super) outcome: Result<Outcome, NotCommitted>,
    met: Option<CoreReplies>,
}

/// The configuration of a [`Member`].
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

/// This node in its cluster.
pub(crate) struct Member {
    pub(super) local: Arc<Local>,
    pub(super) links: Links,
    pub(super) source: RefCell<Source>,
    /// How it runs meta, if it does.
    pub(super) raft_plan: RaftPlan,
    /// Those that were started since this node serves.
    pub(super) raft_cores: RefCell<Vec<RunningCore>>,
    pub(super) node: LocalNode,
    /// As it wants to be listed.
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
    /// What operators set here is of a node alone.
    pub(super) was_alone: Cell<bool>,
    pub(super) is_joining: Cell<bool>,
    pub(super) was_refused: Cell<bool>,
    pub(super) is_adopting: Cell<bool>,
    pub(super) is_leaving: Cell<bool>,
    /// It is about to run meta, or to do so no more.
    pub(super) is_changing_roles: Cell<bool>,
    /// Whoever would take a proposal is about to end.
    pub(super) proposes_nothing: Cell<bool>,
    /// Processes of which this node as leader says that they are gone.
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

    /// Who tells this node what is committed.
    pub(super) fn source(&self) -> Source {
        self.source.borrow().clone()
    }

    /// Another source tells that from here on.
    pub(super) fn hear_from(self: &Rc<Self>, source: Source) {
        if let Source::Links(former) = self.source.replace(source.clone()) {
            former.end();
        }
        rt::spawn(Rc::clone(self).listen(source));
    }

    /// What all nodes hold alike, as far as this one was told.
    pub(super) fn state(&self) -> Ref<'_, ClusterState> {
        self.state.borrow()
    }

    /// Who it is to other nodes.
    pub(super) fn local(&self) -> &Arc<Local> {
        &self.local
    }

    /// Whether the cluster was recovered from one meta node; switching to its generation without this meta node: it can only end.
    pub(crate) fn is_outlived(&self) -> bool {
        self.local.is_outlived()
    }

    /// Whether it leads.
    pub(super) fn leads(&self) -> bool {
        matches!(self.leadership.get(), Leadership::Leads { .. })
    }

    /// Up to where it was told.
    pub(super) fn place(&self) -> Place {
        self.place.get()
    }

    /// Who leads.
    pub(super) fn leader(&self) -> Option<NodeId> {
        match self.leadership.get() {
            Leadership::Nobody => None,
            Leadership::Follows(leader) => Some(leader),
            Leadership::Leads { .. } => Some(self.me.borrow().id),
        }
    }

    /// This node as it wants to be listed.
    pub(crate) fn me(&self) -> Ref<'_, Node> {
        self.me.borrow()
    }

    /// Whether the cores know what operators have set in the cluster.
    pub(super) fn is_in_step(&self) -> bool {
        self.is_in_step.get()
    }

    /// How the Raft core is, where this node has one.
    pub(super) fn health(&self) -> Option<Health> {
        match &*self.source.borrow() {
            Source::Raft(port) => port.health(),
            Source::Links(_) => None,
        }
    }

    /// How long commands took.
    pub(super) fn commits(&self) -> Times {
        self.commits.get()
    }

    /// Waits until this node is in step, and its cores know who has which slot: clients are shown nothing before. False if a signal ends the wait.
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

    /// Has a command of operators committed, and carried out here.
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
            // Another node said so, and it does not fit.
            Ok(_) | Err(_) => Err(NotProposed::NotCommitted(NotCommitted::Unknown)),
        }
    }

    /// Ends the Raft core in order, where this node has one. Gives those that began while it served, to be waited for.
    pub(crate) fn stop(&self) -> Vec<RunningCore> {
        if let Source::Raft(port) = &*self.source.borrow() {
            port.stop();
        }
        self.raft_cores.take()
    }

    /// Answers a follower, as soon as there is something that it does not know.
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

    /// Places a command for a follower.
    pub(super) async fn place_for(self: Rc<Self>, command: ClusterCommand) -> Placed {
        let outcome = self.propose(command).await.outcome?;
        Ok((self.place.get(), outcome))
    }

    /// A node says that it is there.
    pub(super) fn renew(&self, node: NodeId, renewal: Renewal) {
        let now = Clock::monotonic();
        let mut leases = self.leases.borrow_mut();
        leases.renew(now, node, renewal.incarnation);
        self.clients.hear(node, renewal.clients);
    }

    /// Proposes anew where the leader was lost before it answered: what operators set is so afterwards, whether it is said once or twice.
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
        // Bounded by what the source takes.
        self.under_way.borrow_mut().insert(proposal, under_way);
        if self.source().propose(proposal, command).is_err() {
            self.under_way.borrow_mut().remove(&proposal);
            return lost(NotCommitted::Busy);
        }
        answered
            .await
            .unwrap_or_else(|_| lost(NotCommitted::Unknown))
    }

    /// Hears what a source tells. Once another has its place only answers are of interest.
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
            // Another source has told it before.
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
                    // Those that did not hear of it are refused.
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

    /// Whoever waits for something looks again.
    pub(super) fn wake(&self) {
        self.wakers.borrow_mut().drain(..).for_each(Waker::wake);
    }

    /// `leaving` is the node that the command removes, as it was listed.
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
        // Who asked may have gone meanwhile.
        let _ = under_way.tell.send(Answered { outcome, met });
    }

    /// The cores hold what the cluster holds, from here on.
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

    /// Waits until something is so; it is looked at after whatever is told.
    pub(super) async fn until(&self, is_so: impl Fn() -> bool) {
        poll_fn(|context| {
            if is_so() {
                return Poll::Ready(());
            }
            let mut wakers = self.wakers.borrow_mut();
            // Who waits asks again after a while; beyond the bound it asks at once.
            if wakers.len() >= limits::FOLLOWERS_MAX {
                return Poll::Ready(());
            }
            wakers.push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}
