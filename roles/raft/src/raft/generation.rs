//! Recovers a cluster whose majority of meta nodes is permanently lost.
//!
//! The state of one node starts a new generation, in which it is the only voter until others join.
//! If the lost nodes return, they are refused because of their earlier generation.

use std::collections::BTreeMap;

use openraft::{BasicNode, LogId, Membership, StoredMembership};
use rollcall_meta_core::cluster::{EncodedState, next_generation};

use super::file::{RaftFile, RaftFileError};
use super::network::RaftPeers;
use super::node::RaftNode;
use super::state_machine::AppliedState;

/// The point from which a recovered cluster continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryPoint {
    /// How often the cluster has been recovered.
    pub generation: u32,
    /// The last kept log index of the previous generation. Later commits of the lost nodes are
    /// lost.
    pub last_index: u64,
    /// How many of the last entries were kept although they are not known to be committed.
    pub unconfirmed: u64,
}

impl<P: RaftPeers> RaftNode<P> {
    /// Stops this node and rewrites its file, so that it restarts as the only voter, at `address`.
    pub async fn recover(&self, address: &str) -> Result<RecoveryPoint, String> {
        self.shut_down_raft().await;
        let (me, node) = (self.me, BasicNode::new(address));
        let recovered = self.disk.run(move |file| start_generation(file, me, node)).await;
        self.disk.close().await;
        recovered.map_err(|error| error.to_string())
    }
}

fn replay(file: &RaftFile) -> Result<AppliedState, RaftFileError> {
    let mut applied = AppliedState::load(file)?.unwrap_or_default();
    let next = applied.last.map_or(0, |last| last.index + 1);
    for entry in file.entries(next.., usize::MAX)? {
        applied.apply(&entry);
    }
    Ok(applied)
}

/// Turns the file's whole content into the start of a new generation with this node as the only
/// voter.
fn start_generation(
    file: &RaftFile,
    me: u64,
    node: BasicNode,
) -> Result<RecoveryPoint, RaftFileError> {
    let mut applied = replay(file)?;
    let Some(last) = applied.last else {
        let what =
            "the Raft log is empty, so the cluster cannot be recovered from this node".to_owned();
        let path = file.path().to_owned();
        return Err(RaftFileError { path, what });
    };
    let committed = file.committed()?.map_or(0, |committed| committed.index);
    let first = LogId::new(last.leader_id, next_generation(last.index));
    let voters = Membership::new(vec![[me].into()], BTreeMap::from([(me, node)]));
    applied.last = Some(first);
    applied.membership = StoredMembership::new(Some(first), voters);
    applied.state.start_generation();
    file.reset_to_snapshot(&applied.meta(), &EncodedState::of(&applied.state))?;
    Ok(RecoveryPoint {
        generation: applied.state.generation(),
        last_index: last.index,
        unconfirmed: last.index.saturating_sub(committed),
    })
}
