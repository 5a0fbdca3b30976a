//! Heartbeats that wait for neither a disk nor an earlier request, and the leader's lease.
//!
//! openraft 0.9 handles no message while it writes, and has one request per follower in flight. With a slow disk or link, its heartbeats
//! would arrive too rarely to keep a leader. When one is overdue, the leader sends an empty append itself, and the follower acknowledges it
//! without openraft. An acknowledgement promises not to vote for an election timeout; the `election` module keeps that promise.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use openraft::AsyncRuntime;
use openraft::error::{Fatal, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};

use super::network::{RaftPeers, RaftRequest, RaftResponse, send_request};
use super::node::RaftNode;
use super::types::{Instant, Runtime, TypeConfig, Vote};

impl<P: RaftPeers> RaftNode<P> {
    /// On a leader, sends the overdue heartbeats and returns the time until the next may be due.
    pub(super) fn send_overdue_heartbeats(self: &Rc<Self>) -> Option<Duration> {
        let vote = self.leading_vote()?;
        let interval = self.timings.heartbeat();
        if self.is_stepping_down.get() || self.is_disk_stalled() {
            return Some(interval);
        }
        let (metrics, _) = &*self.metrics.borrow();
        let members = metrics.membership_config.membership();
        let is_member = |id: u64| members.get_node(&id).is_some();
        let mut sent_at = self.heartbeat_sent_at.borrow_mut();
        sent_at.retain(|id, _| is_member(*id));
        self.acknowledgements.retain(is_member);
        let rest = |period: Duration, age: Option<Duration>| {
            age.map_or(Duration::ZERO, |age| period.saturating_sub(age))
        };
        let mut next = self.timings.heartbeat_overdue();
        for (&id, _) in members.nodes().filter(|(id, _)| **id != self.me) {
            let acknowledged = self.acknowledgements.age(id, vote);
            let sent = sent_at.get(&id).copied().map(|at| at.elapsed());
            let mut due_in =
                rest(self.timings.heartbeat_overdue(), acknowledged).max(rest(interval, sent));
            if due_in.is_zero() {
                sent_at.insert(id, Instant::now());
                let node = Rc::clone(self);
                Runtime::spawn(async move { node.send_heartbeat(id, vote).await });
                due_in = interval;
            }
            next = next.min(due_in);
        }
        Some(next)
    }

    /// Whether a majority still follows this node. Unlike the lease, the result does not depend on any clock.
    pub(super) async fn confirm_leadership(&self) -> bool {
        let Some(vote) = self.leading_vote().filter(|_| !self.is_stepping_down.get()) else {
            return false;
        };
        let members = self.raft.metrics().borrow().membership_config.clone();
        let others = members.voter_ids().filter(|id| *id != self.me);
        let mut pending: Vec<_> =
            others.map(|id| (id, Box::pin(self.send_heartbeat(id, vote)))).collect();
        let mut followers = BTreeSet::from([self.me]);
        poll_fn(|context| {
            pending.retain_mut(|(id, heartbeat)| {
                let response = heartbeat.as_mut().poll(context);
                followers.extend((response == Poll::Ready(true)).then_some(*id));
                response.is_pending()
            });
            let mut configurations = members.membership().get_joint_config().iter();
            let has_majority = configurations
                .all(|voters| 2 * voters.intersection(&followers).count() > voters.len());
            if has_majority || pending.is_empty() {
                Poll::Ready(has_majority)
            } else {
                Poll::Pending
            }
        })
        .await
    }

    /// Returns whether the node has acknowledged the heartbeat.
    async fn send_heartbeat(&self, to: u64, vote: Vote) -> bool {
        let request = RaftRequest::Append(AppendEntriesRequest {
            vote,
            prev_log_id: None,
            leader_commit: None,
            entries: Vec::new(),
        });
        let sent_at = Instant::now();
        let response = send_request(&*self.peers, to, &request, self.timings.leader_lease()).await;
        let is_acknowledged =
            matches!(response, Ok(RaftResponse::Append(Ok(AppendEntriesResponse::Success))));
        if is_acknowledged {
            self.acknowledgements.record(to, vote, sent_at);
        }
        is_acknowledged
    }

    /// Serves an append. A heartbeat of the current leader bypasses openraft, which may be writing.
    pub(super) async fn on_append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<u64>, RaftError<u64>> {
        let (vote, saved_vote) = (request.vote, self.raft.metrics().borrow().vote);
        // Record the contact on arrival, because the write may be slow, and again after it.
        if vote >= saved_vote && vote >= self.ballot.latest() {
            self.on_leader_contact(vote);
        }
        let is_heartbeat = request.entries.is_empty()
            && request.prev_log_id.is_none()
            && request.leader_commit.is_none();
        if is_heartbeat && self.is_disk_stalled() {
            return Err(RaftError::Fatal(Fatal::Stopped));
        }
        let is_running = !self.is_stopped.get() && self.fatal_error().is_none();
        if is_heartbeat && is_running && vote == saved_vote && self.ballot.promise_to(vote) {
            return Ok(AppendEntriesResponse::Success);
        }
        let response = self.raft.append_entries(request).await;
        if !matches!(response, Err(_) | Ok(AppendEntriesResponse::HigherVote(_))) {
            self.on_leader_contact(vote);
        }
        response
    }

    /// Records a message from the leader that holds this vote.
    fn on_leader_contact(&self, vote: Vote) {
        self.leader_contact_at.set(Instant::now());
        if vote > self.leader_vote.get() {
            self.leader_vote.set(vote);
        }
        self.ballot.end_election();
    }

    /// Whether a majority has acknowledged this node as its leader within the lease.
    ///
    /// The followers have not promised to honor its extension. That is safe, because neither a commit nor a
    /// read barrier relies on the lease.
    pub(super) fn has_lease(&self) -> bool {
        let age = self.quorum_acknowledgement_age();
        let mut lease = self.timings.leader_lease();
        if !self.is_stepping_down.get() {
            lease += self.peers.timeout_extension();
        }
        age.is_some_and(|age| age < lease)
    }

    /// On a leader, the time since it sent the latest appends that a majority has acknowledged.
    pub(super) fn quorum_acknowledgement_age(&self) -> Option<Duration> {
        let vote = self.leading_vote()?;
        let (metrics, sampled_at) = &*self.metrics.borrow();
        let age_of = |id: &u64| {
            if *id != self.me {
                self.acknowledgements.age(*id, vote)
            } else if self.is_disk_stalled() {
                // openraft publishes metrics unless it waits for the disk.
                Some(sampled_at.elapsed())
            } else {
                Some(Duration::ZERO)
            }
        };
        let majority_age = |voters: &BTreeSet<u64>| {
            let mut ages: Vec<_> = voters.iter().filter_map(age_of).collect();
            ages.sort_unstable();
            ages.get(voters.len() / 2).copied()
        };
        let configurations = metrics.membership_config.membership().get_joint_config();
        configurations
            .iter()
            .try_fold(Duration::ZERO, |oldest, voters| Some(oldest.max(majority_age(voters)?)))
    }

    /// The vote with which this node leads, unless it has voted for another node since.
    fn leading_vote(&self) -> Option<Vote> {
        let (metrics, _) = &*self.metrics.borrow();
        let vote = metrics.vote;
        let is_elected = vote.committed && vote.leader_id.node_id == self.me;
        let leads = metrics.state.is_leader() && metrics.running_state.is_ok();
        (is_elected && leads && vote >= self.ballot.latest()).then_some(vote)
    }

    fn is_disk_stalled(&self) -> bool {
        self.disk.stalled_for() >= self.timings.write_timeout + self.peers.timeout_extension()
    }
}
