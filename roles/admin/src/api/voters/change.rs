//! Changes several voters as one request: it checks the whole change first, and undoes its steps if
//! one fails.

use std::collections::BTreeSet;
use std::rc::Rc;

use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::NodeId;

use super::plan::{self, Candidate};
use crate::api::voter_list;
use crate::node::{AdminNode, ClusterFacts};

/// The voters and the other members. Waits briefly for a leader, because an operator may just have
/// stopped the last one in order to remove it.
pub(super) async fn candidates(node: &dyn AdminNode) -> Result<Vec<Candidate>, Message> {
    let deadline = node.monotonic() + limits::VOTER_CHANGE_WAIT;
    while let Some(cluster) = node.cluster() {
        if let Some(leader) = cluster.leader {
            let candidates = probe(node, &cluster).await;
            if candidates.iter().any(|it| it.id == leader && it.is_running) {
                return Ok(candidates);
            }
        }
        if node.monotonic() >= deadline {
            break;
        }
        rt::sleep(limits::VOTER_CHANGE_INTERVAL).await;
    }
    Err(message!(
        "meta_nodes_leaderless",
        "the meta nodes have no leader; start a majority of them, or see `rollcall meta recover`"
    ))
}

async fn probe(node: &dyn AdminNode, cluster: &ClusterFacts) -> Vec<Candidate> {
    // Send all queries before awaiting any.
    let members = cluster.nodes.iter().map(|it| (it, node.counts_of(it.id)));
    let members: Vec<_> = members.collect();
    let mut voters = voter_list::current(node, cluster).await;
    let mut candidates = Vec::new();
    for (member, counts) in members {
        candidates.push(Candidate {
            id: member.id,
            address: member.advertised.links.to_string(),
            is_voter: voters.iter().any(|voter| voter.id == member.id),
            is_running: counts.await.is_some(),
            has_other_role: member.roles.session || member.roles.data,
        });
    }
    voters.retain(|voter| candidates.iter().all(|it| it.id != voter.id));
    candidates.extend(voters.into_iter().map(|voter| Candidate {
        id: voter.id,
        address: voter.address,
        is_voter: true,
        is_running: false,
        has_other_role: false,
    }));
    candidates
}

/// Makes `wanted` the voters. The change runs as its own task, so a caller that disconnects does
/// not leave it half done.
pub(super) async fn apply(
    node: &Rc<dyn AdminNode>,
    candidates: &[Candidate],
    wanted: BTreeSet<NodeId>,
) -> Result<(), Message> {
    let steps = plan::steps(candidates, &wanted)?;
    let (node, (responder, outcome)) = (Rc::clone(node), oneshot::channel());
    rt::spawn(async move {
        let outcome = run(&*node, &steps).await;
        if outcome.is_ok() {
            wait_until_visible(&*node, &wanted).await;
        }
        // The caller may have disconnected.
        let _ = responder.send(outcome);
    });
    let stopped = |_| Err(message!("node_stopping", "the node is stopping"));
    outcome.await.unwrap_or_else(stopped)
}

async fn run(node: &dyn AdminNode, steps: &[Candidate]) -> Result<(), Message> {
    for (position, step) in steps.iter().enumerate() {
        let Err(why) = node.change_meta(step.id, !step.is_voter).await else {
            continue;
        };
        let action = if step.is_voter { "remove" } else { "add" };
        // The failed step may have had an effect too, such as a learner.
        let begun = position + usize::from(step.is_running);
        let left = match undo(node, &steps[..begun]).await.join(", ") {
            left if left.is_empty() => message!("voters_unchanged", "nothing was changed"),
            left => message!(
                "voters_not_undone",
                "the change of {left} could not be undone; see `rollcall status`",
                left
            ),
        };
        return Err(message!(
            "voter_change_failed",
            "cannot {action} {address}: {why}; {left}",
            action,
            address = step.address,
            why,
            left
        ));
    }
    Ok(())
}

/// Undoes steps in reverse order, and returns the addresses for which that failed.
async fn undo<'a>(node: &dyn AdminNode, steps: &'a [Candidate]) -> Vec<&'a str> {
    let mut left = Vec::new();
    for step in steps.iter().rev() {
        if !step.is_running || node.change_meta(step.id, step.is_voter).await.is_err() {
            left.push(step.address.as_str());
        }
    }
    left
}

/// A majority has committed the change, but this node may not have received it yet.
async fn wait_until_visible(node: &dyn AdminNode, wanted: &BTreeSet<NodeId>) {
    let deadline = node.monotonic() + limits::VOTER_CHANGE_WAIT;
    while let Some(cluster) = node.cluster() {
        let voters = voter_list::current(node, &cluster).await;
        let voters: BTreeSet<_> = voters.iter().map(|voter| voter.id).collect();
        if voters == *wanted || node.monotonic() >= deadline {
            return;
        }
        rt::sleep(limits::VOTER_CHANGE_INTERVAL).await;
    }
}
