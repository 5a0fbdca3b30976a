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

use super::network::{RaftPeers, RaftRequest, RaftResponse, send_to_all};
use super::node::{ELECTION_MAX, ELECTION_MIN, RaftNode};
use super::types::{Instant, LogId, Runtime};

/// How long the other nodes may take to answer a pre-vote.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(200);
/// A timer that fires this late means that this node was stalled, so missed heartbeats are not the
/// leader's fault.
const STALL_THRESHOLD: Duration = Duration::from_millis(200);

/// How long an election may take, including a write on each voter. A new election within this time
/// would abort it.
const ELECTION_DURATION_MAX: Duration = ELECTION_MIN;

impl<P: RaftPeers> RaftNode<P> {
    /// Campaigns whenever the leader is silent and the pre-vote succeeds.
    pub(super) async fn run_election_timer(node: Weak<Self>) {
        let (mut not_before, mut was_late) = (Instant::now(), false);
        loop {
            let Some(due) = node
                .upgrade()
                .map(|node| node.next_election_check(not_before))
            else {
                return;
            };
            Runtime::sleep_until(due).await;
            let Some(node) = node.upgrade().filter(|node| !node.is_stopped.get()) else {
                return;
            };
            not_before = Instant::now();
            let is_late = due.elapsed() > STALL_THRESHOLD;
            if is_late && !was_late {
                // Act as if a heartbeat had arrived, since one may be waiting unread. On a host
                // where every timer is late, this applies only once.
                not_before += ELECTION_MAX;
            } else if !node.is_electing() && node.should_campaign() && node.wins_pre_vote().await {
                node.election_started_at.set(Some(Instant::now()));
                let _ = node.raft.trigger().elect().await;
                not_before = Instant::now();
            }
            was_late = is_late;
        }
    }

    /// Campaigns as soon as the other nodes may vote. Called when the leader steps down.
    pub(super) async fn take_over(self: Rc<Self>) {
        Runtime::sleep_until(self.leader_contact_at.get() + ELECTION_MAX).await;
        if self.should_campaign() && self.wins_pre_vote().await {
            let _ = self.raft.trigger().elect().await;
        }
    }

    /// When to check for a silent leader next. Randomized, so that two nodes rarely campaign at
    /// once.
    fn next_election_check(&self, not_before: Instant) -> Instant {
        let config = self.raft.config();
        let timeout_ms = config.new_rand_election_timeout::<Runtime>();
        let spread = Duration::from_millis(timeout_ms).saturating_sub(ELECTION_MIN);
        let last_contact = match self.metrics.borrow().0.state {
            // A leader needs no heartbeat.
            ServerState::Leader => Instant::now(),
            _ => self.leader_contact_at.get(),
        };
        let elected = self
            .election_started_at
            .get()
            .map(|at| at + ELECTION_DURATION_MAX);
        let not_before = elected.map_or(not_before, |elected| elected.max(not_before));
        (last_contact + ELECTION_MAX).max(not_before) + spread
    }

    /// Whether this node recently campaigned or granted a pre-vote.
    fn is_electing(&self) -> bool {
        let started_at = self.election_started_at.get();
        started_at.is_some_and(|at| at.elapsed() < ELECTION_DURATION_MAX)
    }

    fn should_campaign(&self) -> bool {
        self.leader_contact_at.get().elapsed() >= ELECTION_MAX && self.is_eligible()
    }

    fn is_eligible(&self) -> bool {
        let (metrics, _) = &*self.metrics.borrow();
        let is_voter = metrics
            .membership_config
            .voter_ids()
            .any(|id| id == self.me);
        let may_lead = !self.is_leaving.get() && metrics.running_state.is_ok();
        is_voter && may_lead && metrics.state != ServerState::Leader
    }

    async fn wins_pre_vote(&self) -> bool {
        let Ok(last) = self.log.last().await else {
            return false;
        };
        let membership = Arc::clone(&self.metrics.borrow().0.membership_config);
        let others = membership.voter_ids().filter(|id| *id != self.me);
        let request = RaftRequest::PreVote(last);
        let replies = send_to_all(&self.peers, others, request, PRE_VOTE_TIMEOUT).await;
        let granted = replies
            .into_iter()
            .filter(|(_, reply)| matches!(reply, RaftResponse::PreVote(true)));
        let granted: BTreeSet<_> = granted.map(|(id, _)| id).chain([self.me]).collect();
        tracing::debug!(target: "rollcall::meta::election", willing = self.describe(&granted), "Raft pre-vote finished");
        let is_majority =
            |voters: &BTreeSet<u64>| voters.intersection(&granted).count() * 2 > voters.len();
        let configurations = membership.membership().get_joint_config();
        // A heartbeat may have arrived during the pre-vote. The leader then counts on this node's
        // acknowledgement for its lease.
        configurations.iter().all(is_majority) && self.should_campaign()
    }

    /// Answers a pre-vote from a node whose log ends at `last`. A node with a live leader refuses.
    pub(super) async fn on_pre_vote(&self, last: Option<LogId>) -> bool {
        let leads = matches!(self.leadership(), Leadership::Leader { .. });
        let is_silent = self.leader_contact_at.get().elapsed() >= ELECTION_MAX && !leads;
        let grants = is_silent && self.log.last().await.is_ok_and(|own| last >= own);
        if grants {
            self.election_started_at.set(Some(Instant::now()));
        }
        grants
    }
}
