//! Checks Raft's invariants after every step of the simulation.

use std::collections::BTreeMap;

use openraft::Vote;
use openraft::raft::{AppendEntriesResponse, VoteResponse};
use rollcall_meta_core::cluster::ClusterState;
use rollcall_meta_core::consensus::{Leadership, LogIndex};

use super::super::super::file::RaftFile;
use super::super::super::network::{RaftRequest, RaftResponse};
use super::super::super::types::LogId;
use super::super::world::RecordedState;
use super::world::Node;
use crate::database::encode;

/// The history that the invariants need.
#[derive(Default)]
pub(super) struct RaftInvariants {
    /// The leader of each term. openraft may elect two in succession, but only one can commit, and
    /// only that one counts as the leader.
    leaders: BTreeMap<u64, u64>,
    /// The committed entries, as the first node to apply each had them.
    committed: BTreeMap<u64, (LogId, Vec<u8>)>,
    /// The last committed entry of each term.
    ends: BTreeMap<u64, LogId>,
    /// The last applied entry of each running process.
    applied: BTreeMap<u64, Option<LogId>>,
    /// The state at each index, as the first node to reach it had it.
    states: BTreeMap<LogIndex, ClusterState>,
    promises: BTreeMap<u64, Promise>,
}

/// What a node has acknowledged, and so must keep across a power loss.
#[derive(Clone, Copy, Default)]
struct Promise {
    vote: Option<Vote<u64>>,
    /// The end of the log that was acknowledged to the leader with this vote.
    written: Option<(Vote<u64>, LogId)>,
}

/// Like `max`, for votes, which are only partially ordered.
fn raise<T: PartialOrd>(current: &mut T, value: T) {
    if value > *current {
        *current = value;
    }
}

impl RaftInvariants {
    /// Records what a node acknowledges in a response.
    pub(super) fn on_response(&mut self, node: u64, request: &RaftRequest, reply: &RaftResponse) {
        let promise = self.promises.entry(node).or_default();
        match (request, reply) {
            (_, RaftResponse::Vote(Ok(VoteResponse { vote, .. }))) => {
                raise(&mut promise.vote, Some(*vote));
            }
            (
                RaftRequest::Append(request),
                RaftResponse::Append(Ok(AppendEntriesResponse::Success)),
            ) => {
                raise(&mut promise.vote, Some(request.vote));
                let last = request.entries.last().map(|entry| entry.log_id);
                let last = last.or(request.prev_log_id).map(|last| (request.vote, last));
                raise(&mut promise.written, last);
            }
            _ => {}
        }
    }

    /// Checks that a starting node's file has everything that it acknowledged.
    pub(super) fn check_start(&mut self, node: u64, file: &RaftFile) {
        let promise = self.promises.entry(node).or_default();
        let (vote, last) = (file.vote().expect("sound"), file.last().expect("sound"));
        assert!(vote >= promise.vote, "node {node} said {:?} and finds {vote:?}", promise.vote);
        let last = last.max(file.purged().expect("sound"));
        if let Some((to, written)) = promise.written
            && vote == Some(to)
        {
            assert!(last >= Some(written), "node {node} said {written:?} and finds {last:?}");
        }
        self.applied.insert(node, None);
    }

    /// Checks that a node's applied entries match those of the other nodes.
    pub(super) fn check_applied(&mut self, id: u64, node: &Node, file: Option<&RaftFile>) {
        let applied = node.raft.metrics().borrow().last_applied;
        let previous = self.applied.get(&id).copied().flatten();
        if let Some(file) = file.filter(|_| applied > previous) {
            let from = previous.map_or(0, |previous| previous.index + 1);
            let to = applied.expect("later than another").index;
            for entry in file.entries(from..=to, usize::MAX).unwrap_or_default() {
                let (log_id, bytes) = (entry.log_id, encode(&entry));
                let first = self.committed.entry(log_id.index);
                let first = first.or_insert_with(|| (log_id, bytes.clone()));
                assert_eq!(*first, (log_id, bytes), "two have this place, the latter at node {id}");
                let end = self.ends.entry(log_id.leader_id.term).or_insert(log_id);
                *end = log_id.max(*end);
            }
            self.applied.insert(id, applied);
        }
    }

    /// Checks that at most one node leads, and that it has applied the commits of earlier terms.
    pub(super) fn check_leaders<'a>(&mut self, nodes: impl Iterator<Item = (u64, &'a Node)>) {
        let mut leading = None;
        for (id, node) in nodes {
            let Leadership::Leader { term } = node.leadership() else {
                continue;
            };
            assert_eq!(leading.replace(id), None, "node {id} leads as well");
            let leader = *self.leaders.entry(term).or_insert(id);
            assert_eq!(leader, id, "two lead in term {term}");
            let last = self.ends.range(..term).next_back().map(|(_, last)| last);
            let applied = node.raft.metrics().borrow().last_applied;
            assert!(applied.as_ref() >= last, "node {id} leads at {applied:?}, before {last:?}");
        }
    }

    /// Checks that a node's state matches that of the other nodes at the same index.
    pub(super) fn check_state(&mut self, machine: &RecordedState) {
        let first = self.states.entry(machine.index);
        let first = first.or_insert_with(|| machine.state.clone());
        assert_eq!(*first, machine.state, "two states at {:?}", machine.index);
    }
}
