//! Starts Raft elections, with a pre-vote.
//!
//! openraft 0.9 has no pre-vote, so a node that was partitioned, frozen or late would return with a
//! higher term and depose a healthy leader. Here a node campaigns only after a majority confirms
//! that it has no leader either and would vote for this node.

use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use openraft::{AsyncRuntime, ServerState};
use rollcall_core::meta::consensus::Leadership;

use super::node::{ELECTION_MAX, ELECTION_MIN, RaftNode};
use super::peers::{RaftPeers, Reply, Request, ask_all};
use super::types::{Instant, LogId, Runtime};

/// How long the other nodes may take to answer a pre-vote.
const CANVASS_PATIENCE: Duration = Duration::from_millis(200);
/// A timer that fires this late means that this node was stalled, so missed heartbeats are not the
/// leader's fault.
const LATE: Duration = Duration::from_millis(200);

/// How long an election may take, including a write on each voter. A new election within this time
/// would abort it.
const ELECTION_PATIENCE: Duration = ELECTION_MIN;

impl<P: RaftPeers> RaftNode<P> {
    /// Campaigns whenever the leader is silent and the pre-vote succeeds.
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
                // Act as if a heartbeat had arrived, since one may be waiting unread. On a host
                // where every timer is late, this applies only once.
                not_before += ELECTION_MAX;
            } else if !node.is_electing() && node.is_silent() && node.would_win().await {
                node.elected_at.set(Some(Instant::now()));
                let _ = node.raft.trigger().elect().await;
                not_before = Instant::now();
            }
            was_late = is_late;
        }
    }

    /// Campaigns as soon as the other nodes may vote. Called when the leader steps down.
    pub(super) async fn take_over(self: Rc<Self>) {
        Runtime::sleep_until(self.heard.get() + ELECTION_MAX).await;
        if self.is_silent() && self.would_win().await {
            let _ = self.raft.trigger().elect().await;
        }
    }

    /// When to check for a silent leader next. Randomized, so that two nodes rarely campaign at
    /// once.
    fn due(&self, not_before: Instant) -> Instant {
        let config = self.raft.config();
        let drawn = config.new_rand_election_timeout::<Runtime>();
        let spread = Duration::from_millis(drawn).saturating_sub(ELECTION_MIN);
        let heard = match self.metrics.borrow().0.state {
            // A leader needs no heartbeat.
            ServerState::Leader => Instant::now(),
            _ => self.heard.get(),
        };
        let elected = self.elected_at.get().map(|at| at + ELECTION_PATIENCE);
        let not_before = elected.map_or(not_before, |elected| elected.max(not_before));
        (heard + ELECTION_MAX).max(not_before) + spread
    }

    /// Whether this node recently campaigned or granted a pre-vote.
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
        // A heartbeat may have arrived during the pre-vote. The leader then counts on this node's
        // acknowledgement for its lease.
        configurations.iter().all(is_majority) && self.is_silent()
    }

    /// Answers a pre-vote from a node whose log ends at `last`. A node with a live leader refuses.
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
