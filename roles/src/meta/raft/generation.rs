//! The way out when most meta nodes are lost for good: what one of them holds is the beginning of a new generation, which it decides alone
//! until others join it. Whatever the lost ones say, should they come back, is of an earlier generation and is refused.

use std::collections::BTreeMap;

use openraft::{BasicNode, LogId, Membership, StoredMembership};
use rollcall_core::meta::cluster::next_generation;

use super::file::{FileError, RaftFile};
use super::node::RaftNode;
use super::peers::RaftPeers;
use super::replica::Applied;
use crate::meta::database::encode;

/// From where a cluster goes on that was begun anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resumed {
    /// How often it was begun anew by now.
    pub generation: u32,
    /// Up to this place of the former generation everything counts; what the lost nodes had agreed on after it is lost.
    pub place: u64,
    /// So many of the last places count although it is not known whether a majority had them.
    pub unsure: u64,
}

impl<P: RaftPeers> RaftNode<P> {
    /// Ends this node, and leaves a file with which it decides alone, under this address, when it is started again.
    pub async fn begin_anew(&self, address: &str) -> Result<Resumed, String> {
        self.end_raft().await;
        let (me, node) = (self.me, BasicNode::new(address));
        let begun = self.disk.run(move |file| resume(file, me, node)).await;
        self.disk.close().await;
        begun.map_err(|error| error.to_string())
    }
}

/// Makes all that a file holds the beginning of a new generation, in which this node alone votes.
fn resume(file: &RaftFile, me: u64, node: BasicNode) -> Result<Resumed, FileError> {
    let mut applied = Applied::of(file)?.unwrap_or_default();
    let next = applied.last.map_or(0, |last| last.index + 1);
    for entry in file.entries(next.., usize::MAX)? {
        applied.take(&entry);
    }
    let Some(last) = applied.last else {
        let what =
            "the Raft log is empty, so the cluster cannot be recovered from this node".to_owned();
        let path = file.path().to_owned();
        return Err(FileError { path, what });
    };
    let agreed = file.committed()?.map_or(0, |agreed| agreed.index);
    let first = LogId::new(last.leader_id, next_generation(last.index));
    let voters = Membership::new(vec![[me].into()], BTreeMap::from([(me, node)]));
    applied.last = Some(first);
    applied.membership = StoredMembership::new(Some(first), voters);
    applied.state.begin_anew();
    file.begin_with(&applied.meta(), &encode(&applied.state))?;
    Ok(Resumed {
        generation: applied.state.generation(),
        place: last.index,
        unsure: last.index.saturating_sub(agreed),
    })
}
