//! When a meta node stands for election.
//!
//! openraft 0.9 has no vote before the vote, so whoever was cut off, frozen or late would come back with a higher term and depose a leader that
//! all others hear. Here a node stands only after a majority said that it hears no leader either, and would vote for this node.

use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use openraft::{AsyncRuntime, ServerState};
use rollcall_core::meta::consensus::Leadership;

use super::node::{ELECTION_MAX, ELECTION_MIN, RaftNode};
use super::peers::{RaftPeers, Reply, Request, ask_all};
use super::types::{Instant, LogId, Runtime};

/// How long others may take to say whether they would vote.
const CANVASS_PATIENCE: Duration = Duration::from_millis(200);
/// A timer that is so late says that this node was not awake: whatever it missed, it was not the leader's silence.
const LATE: Duration = Duration::from_millis(200);

/// How long an election may take, with a write at each voter, before anybody stands for the next: that would end it.
const ELECTION_PATIENCE: Duration = ELECTION_MIN;

impl<P: RaftPeers> RaftNode<P> {
    /// Stands for election when no leader is heard and a majority would vote for this node.
    pub(super) async fn stand(node: Weak<Self>) {
        let (mut not_before, mut was_late) = (Instant::now(), false);
        loop {
            let Some(due) = node.upgrade().map(|node| node.due(not_before)) else {
                return;
            };
            Runtime::sleep_until(due).await;
            let Some(node) = node.upgrade().filter(|node| !node.has_ended.get()) else {
                return;
            };
            not_before = Instant::now();
            let is_late = due.elapsed() > LATE;
            if is_late && !was_late {
                // As if a leader had been heard: what it said meanwhile may just not have been looked at. On a host where everything is late that is
                // so once.
                not_before += ELECTION_MAX;
            } else if !node.is_electing() && node.is_silent() && node.would_win().await {
                node.elected_at.set(Some(Instant::now()));
                let _ = node.raft.trigger().elect().await;
                not_before = Instant::now();
            }
            was_late = is_late;
        }
    }

    /// Stands for election as soon as the others may vote for this node: the leader said that it leads no more.
    pub(super) async fn take_over(self: Rc<Self>) {
        Runtime::sleep_until(self.heard.get() + ELECTION_MAX).await;
        if self.is_silent() && self.would_win().await {
            let _ = self.raft.trigger().elect().await;
        }
    }

    /// When to look next whether a leader is heard. Drawn each time, so that not two nodes stand at once.
    fn due(&self, not_before: Instant) -> Instant {
        let config = self.raft.config();
        let drawn = config.new_rand_election_timeout::<Runtime>();
        let spread = Duration::from_millis(drawn).saturating_sub(ELECTION_MIN);
        let heard = match self.metrics.borrow().0.state {
            // It hears itself.
            ServerState::Leader => Instant::now(),
            _ => self.heard.get(),
        };
        let elected = self.elected_at.get().map(|at| at + ELECTION_PATIENCE);
        let not_before = elected.map_or(not_before, |elected| elected.max(not_before));
        (heard + ELECTION_MAX).max(not_before) + spread
    }

    /// Whether this node stands for election, or said that it would vote for another that does.
    fn is_electing(&self) -> bool {
        let began = self.elected_at.get();
        began.is_some_and(|at| at.elapsed() < ELECTION_PATIENCE)
    }

    fn is_silent(&self) -> bool {
        self.heard.get().elapsed() >= ELECTION_MAX && self.is_candidate()
    }

    fn is_candidate(&self) -> bool {
        let (metrics, _) = &*self.metrics.borrow();
        let is_voter = metrics
            .membership_config
            .voter_ids()
            .any(|id| id == self.me);
        let may_lead = !self.is_leaving.get() && metrics.running_state.is_ok();
        is_voter && may_lead && metrics.state != ServerState::Leader
    }

    async fn would_win(&self) -> bool {
        let Ok(last) = self.log.last().await else {
            return false;
        };
        let membership = Arc::clone(&self.metrics.borrow().0.membership_config);
        let others = membership.voter_ids().filter(|id| *id != self.me);
        let request = Request::Canvass(last);
        let replies = ask_all(&self.peers, others, request, CANVASS_PATIENCE).await;
        let willing = replies
            .into_iter()
            .filter(|(_, reply)| matches!(reply, Reply::Canvass(true)));
        let willing: BTreeSet<_> = willing.map(|(id, _)| id).chain([self.me]).collect();
        tracing::debug!(target: "rollcall::meta::election", willing = self.describe(&willing), "Raft pre-vote finished");
        let is_majority =
            |voters: &BTreeSet<u64>| voters.intersection(&willing).count() * 2 > voters.len();
        let configurations = membership.membership().get_joint_config();
        // A leader may have been heard while the others were asked: it goes on leading because this node heard it.
        configurations.iter().all(is_majority) && self.is_silent()
    }

    /// Whether this node would vote for one whose log ends here. Who heard a leader lately would not.
    pub(super) async fn would_vote_for(&self, last: Option<LogId>) -> bool {
        let leads = matches!(self.leadership(), Leadership::Leads { .. });
        let is_silent = self.heard.get().elapsed() >= ELECTION_MAX && !leads;
        let would = is_silent && self.log.last().await.is_ok_and(|held| last >= held);
        if would {
            self.elected_at.set(Some(Instant::now()));
        }
        would
    }
}
