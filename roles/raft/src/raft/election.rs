//! Starts Raft elections, with a pre-vote.
//!
//! openraft 0.9 has no pre-vote, so a node that was partitioned, frozen or late would return with a
//! higher term and depose a healthy leader. Here a node campaigns only after a majority confirms
//! that it has no leader either and would vote for this node.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use openraft::error::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{AsyncRuntime, ServerState};
use rollcall_protocol::model::names::NodeId;

use super::network::{RaftPeers, RaftRequest, RaftResponse, send_request};
use super::node::RaftNode;
use super::types::{Instant, LogId, Runtime, Vote};

/// A timer that fires this late means that this node was stalled, so missed heartbeats are not the
/// leader's fault.
const STALL_THRESHOLD: Duration = Duration::from_millis(200);
/// The writes between a candidate's own vote and its first append: a voter's vote, then the candidate's committed vote and first entry.
const ELECTION_WRITES: u32 = 3;

impl<P: RaftPeers> RaftNode<P> {
    /// Campaigns whenever the leader is silent and the pre-vote succeeds.
    pub(super) async fn run_election_timer(node: Weak<Self>) {
        let (mut not_before, mut was_late) = (Instant::now(), false);
        loop {
            let Some(due) = node.upgrade().map(|node| node.next_election_check(not_before)) else {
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
                not_before += node.timings.election_timeout;
            } else if !node.awaits_leader()
                && !node.has_pre_voted()
                && node.should_campaign()
                && node.wins_pre_vote().await
            {
                node.campaign().await;
                not_before = Instant::now();
            }
            was_late = is_late;
        }
    }

    /// Campaigns as soon as the other nodes may vote. Called when the leader steps down.
    pub(super) async fn take_over(self: Rc<Self>) {
        Runtime::sleep_until(self.leader_contact_at.get() + self.timings.election_timeout).await;
        if self.should_campaign() && self.wins_pre_vote().await {
            self.campaign().await;
        }
    }

    async fn campaign(&self) {
        let _pending = self.ballot.begin_vote();
        if self.raft.trigger().elect().await.is_ok() {
            self.await_own_vote().await;
        }
    }

    /// Waits until openraft has written the vote of a campaign, and records it.
    pub(super) async fn await_own_vote(&self) {
        if let Ok(vote) = self.raft.with_raft_state(|state| *state.vote_ref()).await {
            self.on_voted(vote);
        }
    }

    /// Serves a vote request. openraft does not know of the heartbeats that bypassed it.
    pub(super) async fn on_vote(
        &self,
        request: VoteRequest<u64>,
    ) -> Result<VoteResponse<u64>, RaftError<u64>> {
        if self.ballot.has_promised_within(self.timings.election_timeout) {
            return Ok(VoteResponse::new(self.raft.metrics().borrow().vote, None, false));
        }
        let _pending = self.ballot.begin_vote();
        let response = self.raft.vote(request).await?;
        if response.vote_granted {
            self.on_voted(response.vote);
        }
        Ok(response)
    }

    fn on_voted(&self, vote: Vote) {
        let writes = ELECTION_WRITES * self.write_duration();
        self.ballot.on_voted(vote, self.timings.election_duration() + writes);
    }

    /// How long a write is expected to take.
    pub(super) fn write_duration(&self) -> Duration {
        self.log.last_write_duration().min(self.timings.write_timeout)
    }

    /// When to check for a silent leader next. Randomized, so that two nodes rarely campaign at
    /// once.
    fn next_election_check(&self, not_before: Instant) -> Instant {
        let config = self.raft.config();
        let timeout_ms = config.new_rand_election_timeout::<Runtime>();
        let spread =
            Duration::from_millis(timeout_ms).saturating_sub(self.timings.election_duration());
        let last_contact = match self.metrics.borrow().0.state {
            // A leader needs no heartbeat.
            ServerState::Leader => Instant::now(),
            _ => self.leader_contact_at.get(),
        };
        let pre_voted_at = self.pre_voted_at.get();
        let elected = pre_voted_at.map(|at| at + self.timings.election_duration());
        let not_before = elected.map_or(not_before, |elected| elected.max(not_before));
        (last_contact + self.timings.election_timeout).max(not_before) + spread
    }

    /// Whether another node may be about to campaign with this node's pre-vote.
    fn has_pre_voted(&self) -> bool {
        let pre_voted_at = self.pre_voted_at.get();
        pre_voted_at.is_some_and(|at| at.elapsed() < self.timings.election_duration())
    }

    /// Whether a leader has contacted this node within the election timeout.
    fn has_leader_contact(&self) -> bool {
        self.leader_contact_at.get().elapsed() < self.timings.election_timeout
    }

    /// Whether the leader is in contact, or may only be slow. This node then starts no election, but still
    /// votes in one, so that a slow leader can hand over.
    pub(super) fn awaits_leader(&self) -> bool {
        let leader = NodeId(self.leader_vote.get().leader_id.node_id);
        let timeout = self.timings.election_timeout + self.peers.timeout_extension();
        self.has_leader_contact()
            || self.leader_contact_at.get().elapsed() < timeout
                && !self.peers.is_disconnected(leader)
    }

    /// Whether there is no leader, and none is being elected, as far as this node knows.
    fn needs_election(&self) -> bool {
        !self.has_leader_contact() && !self.has_lease() && !self.ballot.is_in_election()
    }

    fn should_campaign(&self) -> bool {
        self.needs_election() && self.is_eligible()
    }

    fn is_eligible(&self) -> bool {
        let (metrics, _) = &*self.metrics.borrow();
        let is_voter = metrics.membership_config.voter_ids().any(|id| id == self.me);
        let may_lead = !self.is_leaving.get() && metrics.running_state.is_ok();
        is_voter && may_lead && metrics.state != ServerState::Leader
    }

    async fn wins_pre_vote(&self) -> bool {
        let Ok(last) = self.log.last().await else {
            return false;
        };
        let membership = Arc::clone(&self.metrics.borrow().0.membership_config);
        let configurations = membership.membership().get_joint_config();
        let others = membership.voter_ids().filter(|id| *id != self.me);
        let is_won = |granted: &BTreeSet<u64>| {
            let is_majority =
                |voters: &BTreeSet<u64>| voters.intersection(granted).count() * 2 > voters.len();
            configurations.iter().all(is_majority)
        };
        let granted = self.collect_pre_votes(others, last, is_won).await;
        tracing::debug!(target: "rollcall::meta::election", willing = self.describe(&granted), "Raft pre-vote finished");
        // A heartbeat may have arrived during the pre-vote. The leader then counts on this node's
        // acknowledgement for its lease.
        is_won(&granted) && self.should_campaign()
    }

    /// Returns the nodes that grant a pre-vote, as soon as they suffice. After a refusal it waits only briefly for the rest, because a
    /// silent leader is among them and the next attempt may succeed.
    async fn collect_pre_votes(
        &self,
        others: impl Iterator<Item = u64>,
        last: Option<LogId>,
        is_won: impl Fn(&BTreeSet<u64>) -> bool,
    ) -> BTreeSet<u64> {
        let (request, timeout) = (&RaftRequest::PreVote(last), self.timings.election_timeout);
        let ask = |id| (id, Box::pin(send_request(&*self.peers, id, request, timeout)));
        let mut pending: Vec<_> = others.map(ask).collect();
        let mut patience = Box::pin(Runtime::sleep(self.timings.campaign_spread()));
        let (mut granted, mut is_refused) = (BTreeSet::from([self.me]), false);
        poll_fn(|cx| {
            pending.retain_mut(|(id, response)| {
                let Poll::Ready(response) = response.as_mut().poll(cx) else {
                    return true;
                };
                if let Ok(RaftResponse::PreVote(grants)) = response {
                    granted.extend(grants.then_some(*id));
                    is_refused |= !grants;
                }
                false
            });
            if pending.is_empty() || is_won(&granted) {
                Poll::Ready(())
            } else if is_refused {
                patience.as_mut().poll(cx)
            } else {
                Poll::Pending
            }
        })
        .await;
        granted
    }

    /// Answers a pre-vote from a node whose log ends at `last`. A node with a live leader refuses, and so does one in an election.
    pub(super) async fn on_pre_vote(&self, last: Option<LogId>) -> bool {
        // Checked twice, because reading the log waits for any write.
        let grants = self.needs_election()
            && self.log.last().await.is_ok_and(|own| last >= own)
            && self.needs_election();
        if grants {
            self.pre_voted_at.set(Some(Instant::now()));
        }
        grants
    }
}
