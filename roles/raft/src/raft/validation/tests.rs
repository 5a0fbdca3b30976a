//! A real Raft node and the network layer, against a peer that sends impossible messages.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::VoteResponse;
use openraft::{LeaderId, StoredMembership};
use rollcall_io::executor::{WakeHandle, run_control};
use rollcall_meta_core::bootstrap::BootstrapConfig;
use rollcall_protocol::model::names::NodeId;

use super::super::network::{InvalidRaftMessage, RaftClientFactory, RaftPeers, Unreachable};
use super::super::node::{RaftNode, RaftSetup};
use super::super::storage::RaftDirectory;
use super::super::timings::RaftTimings;
use super::super::types::{LogEntry, RaftSnapshotMeta};
use super::*;
use crate::database::encode;

const ME: u64 = 1;
const LEADER: u64 = 2;
const TERM: u64 = 5;

/// Responds to every request with the same bytes.
#[derive(Default)]
struct Scripted(RefCell<Vec<u8>>);

impl RaftPeers for Scripted {
    async fn call(&self, _: NodeId, _: Vec<u8>) -> Result<Vec<u8>, Unreachable> {
        Ok(self.0.borrow().clone())
    }

    fn node_at(&self, _: &str) -> Option<NodeId> {
        None
    }
}

fn run(test: impl Future<Output = ()> + 'static) {
    let wake_handle = WakeHandle::new().expect("a descriptor");
    run_control(&wake_handle, |_| test).expect("an executor");
}

fn id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId::new(term, LEADER), index)
}

fn blank(term: u64, index: u64) -> LogEntry {
    LogEntry { log_id: id(term, index), payload: EntryPayload::Blank }
}

fn voters(ids: &[u64]) -> Membership<u64, BasicNode> {
    let nodes: BTreeMap<_, _> = ids.iter().map(|&id| (id, BasicNode::new(id))).collect();
    Membership::new(vec![ids.iter().copied().collect()], nodes)
}

fn change(index: u64, ids: &[u64]) -> LogEntry {
    LogEntry { log_id: id(TERM, index), payload: EntryPayload::Membership(voters(ids)) }
}

fn append(prev: Option<LogId>, entries: Vec<LogEntry>) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: Vote::new_committed(TERM, LEADER),
        prev_log_id: prev,
        leader_commit: None,
        entries,
    }
}

fn chunk(last: LogId, changed: LogId, ids: &[u64]) -> RaftRequest {
    RaftRequest::SnapshotChunk(RaftSnapshotChunk {
        vote: Vote::new_committed(TERM, LEADER),
        meta: RaftSnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(changed), voters(ids)),
            snapshot_id: String::new(),
        },
        total: 0,
        offset: 0,
        bytes: Vec::new(),
    })
}

/// For a follower that has applied entries 0 to 2 of `TERM`.
fn impossible_requests() -> Vec<(&'static str, RaftRequest)> {
    let last = Some(id(TERM, 2));
    let entries = |prev, entries| RaftRequest::Append(append(prev, entries));
    let by = |vote| RaftRequest::Append(AppendEntriesRequest { vote, ..append(last, Vec::new()) });
    let vote = |vote| RaftRequest::Vote(VoteRequest::new(vote, last));
    let commit = AppendEntriesRequest {
        leader_commit: Some(id(TERM - 1, 1_000)),
        ..append(last, Vec::new())
    };
    let rewrite = AppendEntriesRequest {
        vote: Vote::new_committed(TERM + 1, LEADER),
        ..append(None, vec![blank(TERM + 1, 0)])
    };
    vec![
        ("a gap", entries(last, vec![blank(TERM, 9)])),
        ("a repeated index", entries(last, vec![blank(TERM, 3), blank(TERM, 3)])),
        ("an earlier term", entries(last, vec![blank(TERM - 1, 3)])),
        ("a future term", entries(last, vec![blank(TERM + 1, 3)])),
        ("the last index", entries(Some(id(TERM, u64::MAX)), vec![blank(TERM, 0)])),
        ("no voters", entries(last, vec![change(3, &[])])),
        ("a commit index of another log", RaftRequest::Append(commit)),
        ("a rewrite of applied entries", RaftRequest::Append(rewrite)),
        ("the recipient as leader", by(Vote::new_committed(TERM + 1, ME))),
        ("a candidate as leader", by(Vote::new(TERM + 1, LEADER))),
        ("the last term", by(Vote::new_committed(u64::MAX, LEADER))),
        ("the recipient as candidate", vote(Vote::new(TERM + 1, ME))),
        ("a leader as candidate", vote(Vote::new_committed(TERM + 1, LEADER))),
        ("a snapshot at the last index", chunk(id(TERM, u64::MAX), id(TERM, 0), &[LEADER])),
        ("a snapshot before its voters", chunk(id(TERM, 7), id(TERM, 8), &[LEADER])),
        ("a snapshot without voters", chunk(id(TERM, 7), id(TERM, 0), &[])),
    ]
}

#[test]
fn a_follower_drops_impossible_requests_and_keeps_replicating() {
    run(async {
        let directory = tempfile::tempdir().expect("a directory");
        let directory = RaftDirectory {
            path: directory.path().to_owned(),
            node: NodeId(ME),
            keys: Default::default(),
        };
        let setup = RaftSetup {
            me: NodeId(ME),
            charter: BootstrapConfig::new("prod", [""; 0]),
            timings: RaftTimings::default(),
            peers: Rc::new(Scripted::default()),
            events: Rc::default(),
        };
        let disk = directory.open().await.expect("a new file");
        let node = RaftNode::start(disk, &setup).await.expect("a new file");
        let send = async |request| {
            let reply = node.serve(&encode(&RaftRequest::Append(request))).await;
            match decode(&reply.expect("a possible request")) {
                Some(RaftResponse::Append(Ok(response))) => response,
                _ => panic!("no response"),
            }
        };
        let entries = vec![change(0, &[ME, LEADER]), blank(TERM, 1), blank(TERM, 2)];
        let mut first = append(None, entries);
        first.leader_commit = Some(id(TERM, 2));
        assert_eq!(send(first).await, AppendEntriesResponse::Success);
        let mut metrics = node.raft.metrics();
        let applied = metrics.wait_for(|it| it.last_applied == Some(id(TERM, 2)));
        assert!(applied.await.is_ok());

        for (what, request) in impossible_requests() {
            let reply = node.serve(&encode(&request)).await;
            assert_eq!(reply, Err(InvalidRaftMessage), "{what}");
        }

        let next = append(Some(id(TERM, 2)), vec![blank(TERM, 3)]);
        assert_eq!(send(next).await, AppendEntriesResponse::Success);
        let mut deposed = append(None, vec![blank(TERM - 1, 0)]);
        deposed.vote = Vote::new_committed(TERM - 1, LEADER);
        let higher = AppendEntriesResponse::HigherVote(Vote::new_committed(TERM, LEADER));
        assert_eq!(send(deposed).await, higher);
        assert_eq!(node.fatal_error(), None);
        node.stop().await;
    });
}

#[test]
fn a_leader_drops_impossible_responses() {
    use AppendEntriesResponse::{Conflict, HigherVote, PartialSuccess, Success};
    run(async {
        let peer = Rc::new(Scripted::default());
        let mut client = RaftClientFactory::new(Rc::clone(&peer), RaftTimings::default())
            .new_client(ME, &BasicNode::default())
            .await;
        let at = |index| Some(id(TERM, index));
        for (prev, response, is_valid) in [
            (None, Conflict, false),
            (at(9), PartialSuccess(at(1_000)), false),
            (at(9), HigherVote(Vote::new(TERM - 1, ME)), false),
            (at(9), HigherVote(Vote::new(u64::MAX, ME)), false),
            (at(9), HigherVote(Vote::new_committed(TERM + 1, LEADER)), false),
            (at(9), HigherVote(Vote::new(TERM + 1, ME)), true),
            (at(9), Conflict, true),
            (at(7), Success, true),
            // The follower has lost an entry that it acknowledged, and must get it again.
            (at(7), Conflict, true),
            (at(8), Conflict, true),
        ] {
            let what = format!("{response:?} after {prev:?}");
            peer.0.replace(encode(&RaftResponse::Append(Ok(response))));
            let option = RPCOption::new(Duration::from_secs(30));

            let result = client.append_entries(append(prev, Vec::new()), option).await;

            assert_eq!(result.is_ok(), is_valid, "{what}");
        }
    });
}

#[test]
fn a_candidate_drops_a_response_with_an_impossible_vote() {
    let own = Vote::new(TERM, ME);
    let request = RaftRequest::Vote(VoteRequest::new(own, None));
    let is_valid = |vote| {
        let reply = RaftResponse::Vote(Ok(VoteResponse::new(vote, None, false)));
        decode_reply(&request, variant_of(&encode(&request)), &encode(&reply)).is_some()
    };

    assert!(is_valid(own));
    assert!(is_valid(Vote::new_committed(TERM - 1, LEADER)));
    assert!(is_valid(Vote::new(TERM + 1, LEADER)));
    assert!(!is_valid(Vote::new(TERM + 1, ME)));
    assert!(!is_valid(Vote::new(u64::MAX, LEADER)));
}

#[test]
fn an_error_nested_without_end_is_not_decoded() {
    // `Reply::Append(Err(Fatal(StorageError(IO { Store, Read, .. }))))`, then one `AnyError` as the source of the next.
    let variants = [1_u32, 1, 1, 0, 1, 0, 0].map(u32::to_le_bytes);
    let level = [0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
    let bytes = [variants.as_flattened(), &level.repeat(1 << 20)].concat();

    for request in [RaftRequest::Append(append(None, Vec::new())), RaftRequest::Introduce] {
        assert!(decode_reply(&request, variant_of(&encode(&request)), &bytes).is_none());
    }
}
