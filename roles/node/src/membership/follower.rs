//! Follows the cluster state over links to the meta nodes, and forwards proposals to them. It runs
//! on a node without the meta role, and on a meta node whose own Raft cannot keep up.
//!
//! It produces the same consensus events in the same order as Raft does, so the consumer handles
//! both alike. One long poll per meta node learns the leader, and a separate task fetches the
//! changes from the best of them. So a long transfer or a frozen node never hides a new leader.

mod download;
mod fetcher;
mod sources;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::links::{LinkRequestError, Links, SendError};
use rollcall_meta_core::cluster::{ClusterCommand, CommandResult};
use rollcall_meta_core::consensus::{
    ConsensusEvent, Leadership, LogIndex, NotCommitted, ProposalId,
};
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::database::{decode, encode};

use super::change_signal::ChangeSignal;
use super::messages::{FOLLOW, FollowRequest, FollowResponse, PROPOSE, ProposeResponse};
use fetcher::ChangeFetcher;
use sources::MetaSources;

/// How long a proposal waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a proposal may take once it is sent. A meta node with a slow disk gives up after 20 s.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(21);
/// The pause before a retry.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a poll that brought nothing, in case the meta node answered it at once.
const POLL_PAUSE: Duration = Duration::from_millis(10);

/// A handle to the follower's tasks. Clones refer to the same follower.
#[derive(Clone)]
pub(super) struct MetaFollower(Rc<FollowerState>);

struct FollowerState {
    links: Links,
    /// The meta nodes according to the member list.
    listed: RefCell<BTreeSet<NodeId>>,
    /// The nodes that have a task which polls them for the leader.
    watched: RefCell<BTreeSet<NodeId>>,
    sources: RefCell<MetaSources>,
    /// At most one batch of changes, and the results of pending proposals.
    events: RefCell<Vec<ConsensusEvent>>,
    /// The log index of the last change in `events`, or before them.
    last_index: Cell<LogIndex>,
    /// No leader is reported before the first catch-up, or the node would join with an old state.
    has_caught_up: Cell<bool>,
    reported_leadership: Cell<Leadership>,
    /// The proposals whose result the consumer has not taken yet.
    proposals: Cell<usize>,
    is_stopping: Cell<bool>,
    changed: ChangeSignal,
}

impl MetaFollower {
    /// Starts to deliver the changes that follow the log index `after`.
    pub(super) fn start(links: Links, after: LogIndex) -> Self {
        let state = Rc::new(FollowerState {
            links,
            listed: RefCell::default(),
            watched: RefCell::default(),
            sources: RefCell::default(),
            events: RefCell::default(),
            last_index: Cell::new(after),
            has_caught_up: Cell::default(),
            reported_leadership: Cell::default(),
            proposals: Cell::default(),
            is_stopping: Cell::default(),
            changed: ChangeSignal::default(),
        });
        rt::spawn(Rc::clone(&state).watch_meta_nodes());
        rt::spawn(ChangeFetcher::new(Rc::clone(&state)).run());
        Self(state)
    }

    /// Names the meta nodes of the member list. A link knows only the roles that its peer had when
    /// it came up.
    pub(super) fn set_meta_nodes(&self, nodes: impl IntoIterator<Item = NodeId>) {
        self.0.listed.replace(nodes.into_iter().collect());
    }

    /// Stops polling once all proposals have their result.
    pub(super) fn stop(&self) {
        self.0.is_stopping.set(true);
        self.0.changed.notify();
    }

    /// Whether both handles refer to the same follower.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    /// Waits for events. Returns `None` after [`Self::stop`] and the last result.
    pub(super) async fn next(&self) -> Option<Vec<ConsensusEvent>> {
        let state = &self.0;
        let is_due = || {
            !state.events.borrow().is_empty()
                || state.leadership() != state.reported_leadership.get()
                || state.is_finished()
        };
        state.changed.wait_until(is_due).await;
        if state.is_finished() {
            return None;
        }
        let mut events = state.events.take();
        let is_result =
            |event: &&ConsensusEvent| matches!(event, ConsensusEvent::ProposalResult(..));
        let results = events.iter().filter(is_result).count();
        state.proposals.set(state.proposals.get() - results);
        let leadership = state.leadership();
        if state.reported_leadership.replace(leadership) != leadership {
            events.push(ConsensusEvent::Leadership(leadership));
        }
        state.changed.notify();
        Some(events)
    }

    /// Proposes a command. Returns the proposal as an error if too many are pending, or if the
    /// follower has stopped.
    pub(super) fn propose(
        &self,
        proposal: ProposalId,
        command: ClusterCommand,
    ) -> Result<(), ProposalId> {
        let state = Rc::clone(&self.0);
        if state.proposals.get() >= limits::PROPOSALS_IN_FLIGHT_MAX || state.is_stopping.get() {
            return Err(proposal);
        }
        state.proposals.set(state.proposals.get() + 1);
        rt::spawn(async move {
            let result = state.commit(&encode(&command)).await;
            let event = ConsensusEvent::ProposalResult(proposal, result);
            state.events.borrow_mut().push(event);
            state.changed.notify();
        });
        Ok(())
    }
}

impl FollowerState {
    fn is_finished(&self) -> bool {
        self.is_stopping.get() && self.proposals.get() == 0
    }

    fn leadership(&self) -> Leadership {
        let leader = self.sources.borrow().leader();
        let leader = leader.filter(|_| self.has_caught_up.get());
        leader.map_or(Leadership::NoLeader, Leadership::Follower)
    }

    /// Queues a command or a snapshot for the consumer, unless it has that index already.
    fn deliver(&self, index: LogIndex, change: ConsensusEvent) {
        if index > self.last_index.get() {
            self.last_index.set(index);
            self.events.borrow_mut().push(change);
        }
    }

    /// Commits an encoded command, and waits until it has been delivered here.
    async fn commit(&self, command: &[u8]) -> Result<CommandResult, NotCommitted> {
        let (index, outcome) = self.send_proposal(command).await?;
        let delivered = self.changed.wait_until(|| self.last_index.get() >= index);
        let delivered = rt::timeout(limits::STATE_REQUEST_TIMEOUT, delivered).await;
        delivered.map(|()| outcome).ok_or(NotCommitted::Unknown)
    }

    /// Retries while it is certain that the command was not committed.
    async fn send_proposal(&self, command: &[u8]) -> ProposeResponse {
        let started_at = Clock::monotonic();
        while Clock::monotonic().since(started_at) < LEADER_TIMEOUT {
            let node = self.sources.borrow().nearest_to_leader();
            if let Some(node) = node {
                let response = self.links.request(node, PROPOSE, command, PROPOSAL_TIMEOUT);
                let response: ProposeResponse = match response.await {
                    Ok(reply) => decode(&reply).unwrap_or(Err(NotCommitted::Unknown)),
                    Err(LinkRequestError::Unsent(SendError::NotConnected)) => {
                        Err(NotCommitted::NoLeader)
                    }
                    Err(LinkRequestError::Unsent(SendError::Full)) => Err(NotCommitted::Busy),
                    Err(_) => Err(NotCommitted::Unknown),
                };
                if !matches!(response, Err(NotCommitted::NoLeader | NotCommitted::LogFailed)) {
                    return response;
                }
            }
            rt::sleep(RETRY_INTERVAL).await;
        }
        Err(NotCommitted::NoLeader)
    }

    /// Keeps one watching task running for each meta node that has a link.
    async fn watch_meta_nodes(self: Rc<Self>) {
        while !self.is_finished() {
            for node in self.links.nodes() {
                let is_meta = self.links.roles(node).is_some_and(|roles| roles.meta)
                    || self.listed.borrow().contains(&node);
                if is_meta && self.watched.borrow_mut().insert(node) {
                    rt::spawn(Rc::clone(&self).watch(node));
                }
            }
            // Without a leader, a new link must be used soon.
            let is_urgent = || self.sources.borrow().leader().is_none() || self.is_finished();
            rt::timeout(limits::META_POLL_TIMEOUT, self.changed.wait_until(is_urgent)).await;
            if is_urgent() {
                rt::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Polls a meta node for the leader that it knows, until a poll fails.
    async fn watch(self: Rc<Self>, node: NodeId) {
        while !self.is_finished() {
            let known = self.sources.borrow().leader_known_to(node);
            // No command follows this index, so only another leader ends the poll early.
            let request = encode(&FollowRequest { after: LogIndex(u64::MAX), leader: known });
            let timeout = limits::META_POLL_SILENCE_MAX;
            let reply = self.links.request(node, FOLLOW, &request, timeout).await;
            let response = reply.ok().and_then(|reply| decode(&reply));
            let Some(FollowResponse { leader, .. }) = response else {
                break;
            };
            self.sources.borrow_mut().on_report(node, leader);
            self.changed.notify();
            if leader == known {
                rt::sleep(POLL_PAUSE).await;
            }
        }
        self.sources.borrow_mut().remove(node);
        self.watched.borrow_mut().remove(&node);
        self.changed.notify();
    }
}
