//! What must be true of Raft at every moment, and what is remembered to know it.

use std::collections::BTreeMap;

use openraft::Vote;
use openraft::raft::{AppendEntriesResponse, VoteResponse};
use rollcall_core::meta::cluster::ClusterState;
use rollcall_core::meta::consensus::{Leadership, Place};

use super::super::super::file::RaftFile;
use super::super::super::peers::{Reply, Request};
use super::super::super::types::LogId;
use super::super::world::Machine;
use super::world::Node;
use crate::meta::database::encode;

/// What the nodes of one simulation have said and done.
#[derive(Default)]
pub(super) struct Ledger {
    /// Who leads in a term. openraft may elect two one after the other, but only one of them can commit anything, and leads only then.
    leaders: BTreeMap<u64, u64>,
    /// What has a place for ever, as whoever applied it first had it.
    committed: BTreeMap<u64, (LogId, Vec<u8>)>,
    /// The last of it in each term.
    ends: BTreeMap<u64, LogId>,
    /// Up to where this life of a node has applied.
    applied: BTreeMap<u64, Option<LogId>>,
    /// The state after each place, as whoever was told it first had it.
    states: BTreeMap<Place, ClusterState>,
    promises: BTreeMap<u64, Promise>,
}

/// What others rely on, whatever becomes of a node's power.
#[derive(Clone, Copy, Default)]
struct Promise {
    vote: Option<Vote<u64>>,
    /// The end of its log, as it was acknowledged to the leader of this vote.
    written: Option<(Vote<u64>, LogId)>,
}

/// Votes have no order among all of them, so `max` does not know them.
fn raise<T: PartialOrd>(held: &mut T, said: T) {
    if said > *held {
        *held = said;
    }
}

impl Ledger {
    /// Notes what a node answers: from here on it must be so.
    pub(super) fn note(&mut self, node: u64, request: &Request, reply: &Reply) {
        let promise = self.promises.entry(node).or_default();
        match (request, reply) {
            (_, Reply::Vote(Ok(VoteResponse { vote, .. }))) => {
                raise(&mut promise.vote, Some(*vote));
            }
            (Request::Append(request), Reply::Append(Ok(AppendEntriesResponse::Success))) => {
                raise(&mut promise.vote, Some(request.vote));
                let last = request.entries.last().map(|entry| entry.log_id);
                let last = last
                    .or(request.prev_log_id)
                    .map(|last| (request.vote, last));
                raise(&mut promise.written, last);
            }
            _ => {}
        }
    }

    /// A node finds this when it starts.
    pub(super) fn start(&mut self, node: u64, file: &RaftFile) {
        let promise = self.promises.entry(node).or_default();
        let (vote, last) = (file.vote().expect("sound"), file.last().expect("sound"));
        assert!(
            vote >= promise.vote,
            "node {node} said {:?} and finds {vote:?}",
            promise.vote
        );
        let last = last.max(file.purged().expect("sound"));
        if let Some((to, written)) = promise.written
            && vote == Some(to)
        {
            assert!(
                last >= Some(written),
                "node {node} said {written:?} and finds {last:?}"
            );
        }
        self.applied.insert(node, None);
    }

    /// Looks at a node that runs.
    pub(super) fn look(&mut self, id: u64, node: &Node, file: Option<&RaftFile>) {
        let applied = node.raft.metrics().borrow().last_applied;
        let former = self.applied.get(&id).copied().flatten();
        if let Some(file) = file.filter(|_| applied > former) {
            let from = former.map_or(0, |former| former.index + 1);
            let to = applied.expect("later than another").index;
            for entry in file.entries(from..=to, usize::MAX).unwrap_or_default() {
                let (log_id, bytes) = (entry.log_id, encode(&entry));
                let first = self.committed.entry(log_id.index);
                let first = first.or_insert_with(|| (log_id, bytes.clone()));
                assert_eq!(
                    *first,
                    (log_id, bytes),
                    "two have this place, the latter at node {id}"
                );
                let end = self.ends.entry(log_id.leader_id.term).or_insert(log_id);
                *end = log_id.max(*end);
            }
            self.applied.insert(id, applied);
        }
    }

    /// Looks at who says that it leads: at most one at a time, and it has applied what others committed before.
    pub(super) fn compare<'a>(&mut self, nodes: impl Iterator<Item = (u64, &'a Node)>) {
        let mut leading = None;
        for (id, node) in nodes {
            let Leadership::Leads { term } = node.leadership() else {
                continue;
            };
            assert_eq!(leading.replace(id), None, "node {id} leads as well");
            let leader = *self.leaders.entry(term).or_insert(id);
            assert_eq!(leader, id, "two lead in term {term}");
            let last = self.ends.range(..term).next_back().map(|(_, last)| last);
            let applied = node.raft.metrics().borrow().last_applied;
            assert!(
                applied.as_ref() >= last,
                "node {id} leads at {applied:?}, before {last:?}"
            );
        }
    }

    /// The machine of a node was told something.
    pub(super) fn hear(&mut self, machine: &Machine) {
        let first = self.states.entry(machine.place);
        let first = first.or_insert_with(|| machine.state.clone());
        assert_eq!(*first, machine.state, "two states at {:?}", machine.place);
    }
}
