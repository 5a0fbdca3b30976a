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
use rollcall_core::meta::cluster::{ClusterCommand, Outcome};
use rollcall_core::meta::consensus::{Leadership, NotCommitted, Place, Proposal, Told};
use rollcall_core::model::names::NodeId;
use rollcall_io::clock::Clock;
use rollcall_io::executor::{Mailbox, rt};
use rollcall_io::links::{AskError, Links, SendError};

use super::messages::{FOLLOW, Follow, Followed, News, PROPOSE, Placed};
use crate::meta::database::{decode, encode};

/// How long a meta node may take beyond the duration of the long poll.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a proposal may take.
const PROPOSAL_PATIENCE: Duration = Duration::from_secs(6);
/// The pause before a retry.
const RETRY_EVERY: Duration = Duration::from_millis(100);

/// A handle to the polling task. Clones refer to the same task.
#[derive(Clone)]
pub(super) struct Follower(Rc<Inner>);

struct Inner {
    links: Links,
    told: Mailbox<Told>,
    /// The last log index that was delivered.
    place: Cell<Place>,
    leadership: Cell<Leadership>,
    /// The meta node that is polled.
    asked: Cell<Option<NodeId>>,
    /// Results whose command has not been delivered yet.
    early: RefCell<BTreeMap<Place, Vec<(Proposal, Outcome)>>>,
    proposals: Cell<usize>,
    has_ended: Cell<bool>,
}

impl Follower {
    pub(super) fn start(links: Links) -> io::Result<Self> {
        let follower = Self(Rc::new(Inner {
            links,
            told: Mailbox::new(limits::CONSENSUS_TOLD_MAX)?,
            place: Cell::default(),
            leadership: Cell::default(),
            asked: Cell::default(),
            early: RefCell::default(),
            proposals: Cell::default(),
            has_ended: Cell::default(),
        }));
        rt::spawn(follower.clone().run());
        Ok(follower)
    }

    /// Stops polling once all proposals have their result.
    pub(super) fn end(&self) {
        self.0.has_ended.set(true);
    }

    fn is_over(&self) -> bool {
        let owes = self.0.proposals.get() > 0 || !self.0.early.borrow().is_empty();
        self.0.has_ended.get() && !owes
    }

    /// Whether both handles refer to the same task.
    pub(super) fn is(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    pub(super) async fn next(&self) -> impl Iterator<Item = Told> {
        self.0.told.next().await.into_iter()
    }

    /// Proposes a command. Returns the proposal as an error if too many are pending.
    pub(super) fn propose(
        &self,
        proposal: Proposal,
        command: ClusterCommand,
    ) -> Result<(), Proposal> {
        let inner = &self.0;
        if inner.proposals.get() >= limits::PROPOSALS_UNDER_WAY_MAX {
            return Err(proposal);
        }
        inner.proposals.set(inner.proposals.get() + 1);
        let follower = self.clone();
        rt::spawn(async move {
            let placed = follower.place(&encode(&command)).await;
            let inner = &follower.0;
            inner.proposals.set(inner.proposals.get() - 1);
            match placed {
                Ok((place, outcome)) => {
                    // Bounded by the pending proposals.
                    let answer = (proposal, outcome);
                    inner
                        .early
                        .borrow_mut()
                        .entry(place)
                        .or_default()
                        .push(answer);
                    follower.release().await;
                }
                Err(why) => follower.tell(Told::Answered(proposal, Err(why))).await,
            }
        });
        Ok(())
    }

    async fn place(&self, command: &[u8]) -> Placed {
        let begun = Clock::monotonic();
        while Clock::monotonic().since(begun) < PROPOSAL_PATIENCE {
            if let Some(node) = self.whom() {
                let asked = self.0.links.ask(node, PROPOSE, command, PROPOSAL_PATIENCE);
                match asked.await {
                    Ok(reply) => return decode(&reply).unwrap_or(Err(NotCommitted::Unknown)),
                    Err(AskError::Unsent(SendError::NotConnected)) => self.avoid(node),
                    Err(AskError::Unsent(SendError::Full)) => return Err(NotCommitted::Busy),
                    Err(_) => return Err(NotCommitted::Unknown),
                }
            }
            rt::sleep(RETRY_EVERY).await;
        }
        Err(NotCommitted::NoLeader)
    }

    async fn run(self) {
        while !self.is_over() {
            let Some(node) = self.whom() else {
                self.lead(None).await;
                rt::sleep(RETRY_EVERY).await;
                continue;
            };
            let follow = Follow {
                after: self.0.place.get(),
                leader: self.leader(),
            };
            let within = limits::FOLLOW_WAIT + PATIENCE;
            let asked = self
                .0
                .links
                .ask(node, FOLLOW, &encode(&follow), within)
                .await;
            match asked.ok().and_then(|reply| decode::<Followed>(&reply)) {
                Some(followed) => {
                    if followed.leader.is_none() {
                        // That node may be partitioned from a working majority.
                        self.avoid(node);
                    }
                    self.take(followed).await;
                }
                None => {
                    self.avoid(node);
                    rt::sleep(RETRY_EVERY).await;
                }
            }
        }
    }

    async fn take(&self, followed: Followed) {
        match followed.news {
            News::Commands(commands) => {
                for (place, command) in commands {
                    self.tell(Told::Committed(place, command)).await;
                    self.0.place.set(place);
                }
            }
            News::State(place, state) => {
                self.tell(Told::Jumped(place, state)).await;
                self.0.place.set(place);
            }
        }
        self.release().await;
        self.lead(followed.leader).await;
    }

    /// The meta node to contact: the current one if its link is up, or else the next connected one.
    fn whom(&self) -> Option<NodeId> {
        let asked = self.0.asked.get();
        if asked.is_some_and(|node| self.0.links.is_up(node)) {
            return asked;
        }
        let there = self.0.links.nodes();
        let next = there.iter().find(|node| Some(**node) > asked);
        let whom = next.or(there.first()).copied();
        self.0.asked.set(whom);
        whom
    }

    /// Switches to the next connected meta node.
    fn avoid(&self, node: NodeId) {
        let there = self.0.links.nodes();
        let next = there.iter().find(|other| **other > node);
        self.0.asked.set(next.or(there.first()).copied());
    }

    fn leader(&self) -> Option<NodeId> {
        match self.0.leadership.get() {
            Leadership::Follows(leader) => Some(leader),
            Leadership::Nobody | Leadership::Leads { .. } => None,
        }
    }

    async fn lead(&self, leader: Option<NodeId>) {
        let leadership = leader.map_or(Leadership::Nobody, Leadership::Follows);
        if self.0.leadership.replace(leadership) != leadership {
            self.tell(Told::Leadership(leadership)).await;
        }
    }

    /// Delivers the results whose commands have been delivered.
    async fn release(&self) {
        while let Some((place, answers)) = self.first_early() {
            debug_assert!(place <= self.0.place.get());
            for (proposal, outcome) in answers {
                self.tell(Told::Answered(proposal, Ok(outcome))).await;
            }
        }
    }

    fn first_early(&self) -> Option<(Place, Vec<(Proposal, Outcome)>)> {
        let mut early = self.0.early.borrow_mut();
        let first = early.first_entry()?;
        let is_told = *first.key() <= self.0.place.get();
        is_told.then(|| first.remove_entry())
    }

    /// Delivers an event, waiting for room. Later commands wait on the meta node.
    async fn tell(&self, mut told: Told) {
        while let Err(back) = self.0.told.put(told) {
            told = back;
            rt::sleep(RETRY_EVERY).await;
        }
    }
}
