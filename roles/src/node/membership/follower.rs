//! Follows the cluster state on a node without the meta role, by long-polling a meta node, and
//! forwards proposals to it.
//!
//! It produces the same consensus events in the same order as Raft does, so the consumer handles
//! both alike.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::meta::cluster::{ClusterCommand, CommandResult};
use rollcall_core::meta::consensus::{
    ConsensusEvent, Leadership, LogIndex, NotCommitted, ProposalId,
};
use rollcall_core::model::names::NodeId;
use rollcall_io::clock::Clock;
use rollcall_io::executor::{Mailbox, rt};
use rollcall_io::links::{LinkRequestError, Links, SendError};

use super::messages::{
    ClusterChanges, FOLLOW, FollowRequest, FollowResponse, PROPOSE, ProposeResponse,
};
use crate::meta::database::{decode, encode};

/// How long a meta node may take beyond the duration of the long poll.
const POLL_MARGIN: Duration = Duration::from_secs(1);
/// How long a proposal may take.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(6);
/// The pause before a retry.
const RETRY_EVERY: Duration = Duration::from_millis(100);

/// A handle to the polling task. Clones refer to the same task.
#[derive(Clone)]
pub(super) struct MetaFollower(Rc<MetaFollowerState>);

struct MetaFollowerState {
    links: Links,
    events: Mailbox<ConsensusEvent>,
    /// The last log index that was delivered.
    last_index: Cell<LogIndex>,
    leadership: Cell<Leadership>,
    /// The meta node that is polled.
    meta_node: Cell<Option<NodeId>>,
    /// Results whose command has not been delivered yet.
    early_results: RefCell<BTreeMap<LogIndex, Vec<(ProposalId, CommandResult)>>>,
    proposals: Cell<usize>,
    is_stopping: Cell<bool>,
}

impl MetaFollower {
    pub(super) fn start(links: Links) -> io::Result<Self> {
        let follower = Self(Rc::new(MetaFollowerState {
            links,
            events: Mailbox::new(limits::CONSENSUS_EVENTS_MAX)?,
            last_index: Cell::default(),
            leadership: Cell::default(),
            meta_node: Cell::default(),
            early_results: RefCell::default(),
            proposals: Cell::default(),
            is_stopping: Cell::default(),
        }));
        rt::spawn(follower.clone().run());
        Ok(follower)
    }

    /// Stops polling once all proposals have their result.
    pub(super) fn stop(&self) {
        self.0.is_stopping.set(true);
    }

    fn is_finished(&self) -> bool {
        let has_pending = self.0.proposals.get() > 0 || !self.0.early_results.borrow().is_empty();
        self.0.is_stopping.get() && !has_pending
    }

    /// Whether both handles refer to the same task.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    pub(super) async fn next(&self) -> impl Iterator<Item = ConsensusEvent> {
        self.0.events.next().await.into_iter()
    }

    /// Proposes a command. Returns the proposal as an error if too many are pending.
    pub(super) fn propose(
        &self,
        proposal: ProposalId,
        command: ClusterCommand,
    ) -> Result<(), ProposalId> {
        let inner = &self.0;
        if inner.proposals.get() >= limits::PROPOSALS_IN_FLIGHT_MAX {
            return Err(proposal);
        }
        inner.proposals.set(inner.proposals.get() + 1);
        let follower = self.clone();
        rt::spawn(async move {
            let committed = follower.send_proposal(&encode(&command)).await;
            let inner = &follower.0;
            inner.proposals.set(inner.proposals.get() - 1);
            match committed {
                Ok((index, outcome)) => {
                    // Bounded by the pending proposals.
                    let answer = (proposal, outcome);
                    inner
                        .early_results
                        .borrow_mut()
                        .entry(index)
                        .or_default()
                        .push(answer);
                    follower.release().await;
                }
                Err(why) => {
                    follower
                        .deliver(ConsensusEvent::ProposalResult(proposal, Err(why)))
                        .await
                }
            }
        });
        Ok(())
    }

    async fn send_proposal(&self, command: &[u8]) -> ProposeResponse {
        let started_at = Clock::monotonic();
        while Clock::monotonic().since(started_at) < PROPOSAL_TIMEOUT {
            if let Some(node) = self.pick_meta_node() {
                let response = self
                    .0
                    .links
                    .request(node, PROPOSE, command, PROPOSAL_TIMEOUT);
                match response.await {
                    Ok(reply) => return decode(&reply).unwrap_or(Err(NotCommitted::Unknown)),
                    Err(LinkRequestError::Unsent(SendError::NotConnected)) => {
                        self.switch_from(node)
                    }
                    Err(LinkRequestError::Unsent(SendError::Full)) => {
                        return Err(NotCommitted::Busy);
                    }
                    Err(_) => return Err(NotCommitted::Unknown),
                }
            }
            rt::sleep(RETRY_EVERY).await;
        }
        Err(NotCommitted::NoLeader)
    }

    async fn run(self) {
        while !self.is_finished() {
            let Some(node) = self.pick_meta_node() else {
                self.set_leader(None).await;
                rt::sleep(RETRY_EVERY).await;
                continue;
            };
            let follow = FollowRequest {
                after: self.0.last_index.get(),
                leader: self.leader(),
            };
            let within = limits::META_POLL_TIMEOUT + POLL_MARGIN;
            let response = self
                .0
                .links
                .request(node, FOLLOW, &encode(&follow), within)
                .await;
            match response
                .ok()
                .and_then(|reply| decode::<FollowResponse>(&reply))
            {
                Some(update) => {
                    if update.leader.is_none() {
                        // That node may be partitioned from a working majority.
                        self.switch_from(node);
                    }
                    self.on_response(update).await;
                }
                None => {
                    self.switch_from(node);
                    rt::sleep(RETRY_EVERY).await;
                }
            }
        }
    }

    async fn on_response(&self, update: FollowResponse) {
        match update.changes {
            ClusterChanges::Commands(commands) => {
                for (index, command) in commands {
                    self.deliver(ConsensusEvent::Committed(index, command))
                        .await;
                    self.0.last_index.set(index);
                }
            }
            ClusterChanges::State(index, state) => {
                self.deliver(ConsensusEvent::Snapshot(index, state)).await;
                self.0.last_index.set(index);
            }
        }
        self.release().await;
        self.set_leader(update.leader).await;
    }

    /// The meta node to contact: the current one if its link is up, or else the next connected one.
    fn pick_meta_node(&self) -> Option<NodeId> {
        let current = self.0.meta_node.get();
        if current.is_some_and(|node| self.0.links.is_up(node)) {
            return current;
        }
        let connected = self.0.links.nodes();
        let next = connected.iter().find(|node| Some(**node) > current);
        let picked = next.or(connected.first()).copied();
        self.0.meta_node.set(picked);
        picked
    }

    /// Switches to the next connected meta node.
    fn switch_from(&self, node: NodeId) {
        let connected = self.0.links.nodes();
        let next = connected.iter().find(|other| **other > node);
        self.0.meta_node.set(next.or(connected.first()).copied());
    }

    fn leader(&self) -> Option<NodeId> {
        match self.0.leadership.get() {
            Leadership::Follower(leader) => Some(leader),
            Leadership::NoLeader | Leadership::Leader { .. } => None,
        }
    }

    async fn set_leader(&self, leader: Option<NodeId>) {
        let leadership = leader.map_or(Leadership::NoLeader, Leadership::Follower);
        if self.0.leadership.replace(leadership) != leadership {
            self.deliver(ConsensusEvent::Leadership(leadership)).await;
        }
    }

    /// Delivers the results whose commands have been delivered.
    async fn release(&self) {
        while let Some((index, answers)) = self.first_early() {
            debug_assert!(index <= self.0.last_index.get());
            for (proposal, outcome) in answers {
                self.deliver(ConsensusEvent::ProposalResult(proposal, Ok(outcome)))
                    .await;
            }
        }
    }

    fn first_early(&self) -> Option<(LogIndex, Vec<(ProposalId, CommandResult)>)> {
        let mut early = self.0.early_results.borrow_mut();
        let first = early.first_entry()?;
        let is_delivered = *first.key() <= self.0.last_index.get();
        is_delivered.then(|| first.remove_entry())
    }

    /// Delivers an event, waiting for room. Later commands wait on the meta node.
    async fn deliver(&self, mut event: ConsensusEvent) {
        while let Err(back) = self.0.events.put(event) {
            event = back;
            rt::sleep(RETRY_EVERY).await;
        }
    }
}
