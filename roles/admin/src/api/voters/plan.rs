//! Decides whether the voters can become a given set, and in which order, before anything changes.

use std::collections::BTreeSet;

use rollcall_core::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::NodeId;

use crate::api::nodes::host_of;

/// A voter, or a member that could become one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) id: NodeId,
    /// Its peer address.
    pub(super) address: String,
    pub(super) is_voter: bool,
    /// Whether it responds.
    pub(super) is_running: bool,
    /// Whether it has the session or the data role.
    pub(super) has_other_role: bool,
}

/// Finds the node with this peer address, or else the one on this host. On a host with several
/// nodes, a voter takes precedence.
pub(super) fn resolve(candidates: &[Candidate], text: &str) -> Result<NodeId, Message> {
    // A new node can have the address of a voter that is down.
    let exact = candidates.iter().filter(|it| it.address == text);
    if let Some(exact) = exact.max_by_key(|it| it.is_running) {
        return Ok(exact.id);
    }
    let host = text.trim_matches(['[', ']']);
    let on_host = candidates.iter().filter(|it| host_of(&it.address) == host);
    let mut on_host: Vec<_> = on_host.collect();
    if on_host.iter().any(|it| it.is_voter) {
        on_host.retain(|it| it.is_voter);
    }
    match on_host[..] {
        [found] => Ok(found.id),
        [] => Err(message!("address_of_no_node", "no node has the address {text}", text)),
        _ => {
            let addresses: Vec<_> = on_host.iter().map(|it| it.address.as_str()).collect();
            let addresses = addresses.join(", ");
            Err(message!(
                "address_of_several_nodes",
                "several nodes have the address {text}; use one of {addresses}",
                text,
                addresses
            ))
        }
    }
}

/// Returns the nodes to add or remove, in an order in which most voters are always running:
/// additions, then the voters that are down, then the others.
pub(super) fn steps(
    candidates: &[Candidate],
    wanted: &BTreeSet<NodeId>,
) -> Result<Vec<Candidate>, Message> {
    let changes = candidates.iter();
    let changes = changes.filter(|it| it.is_voter != wanted.contains(&it.id));
    let mut steps: Vec<_> = changes.cloned().collect();
    if steps.is_empty() {
        return Ok(steps);
    }
    if wanted.is_empty() {
        return Err(message!("last_meta_node", "the last meta node cannot be removed"));
    }
    let (count, limit) = (wanted.len(), limits::META_NODES_MAX);
    if count > limit {
        return Err(message!("meta_node_limit", "a cluster has at most {limit} meta nodes", limit));
    }
    steps.iter().try_for_each(check_step)?;
    let running = candidates.iter().filter(|it| it.is_running);
    let running = running.filter(|it| wanted.contains(&it.id)).count();
    if running * 2 <= count {
        return Err(message!(
            "voters_no_majority",
            "only {running} of the {count} remaining meta nodes would be running, which is no majority",
            running,
            count
        ));
    }
    steps.sort_by_key(|it| (it.is_voter, it.is_running));
    Ok(steps)
}

fn check_step(step: &Candidate) -> Result<(), Message> {
    let address = &step.address;
    match (step.is_voter, step.is_running) {
        (false, false) => Err(message!("voter_silent", "node {address} does not respond", address)),
        (true, true) if !step.has_other_role => Err(message!(
            "voter_only_role",
            "meta is the only role of node {address}; stop the node first, then remove it",
            address
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One node for each word. `v` marks a voter, `r` a running node, and `o` another role.
    fn cluster(nodes: &str) -> Vec<Candidate> {
        let nodes = (1..).zip(nodes.split(' '));
        let nodes = nodes.map(|(id, flags)| Candidate {
            id: NodeId(id),
            address: format!("10.0.0.{id}:9614"),
            is_voter: flags.contains('v'),
            is_running: flags.contains('r'),
            has_other_role: flags.contains('o'),
        });
        nodes.collect()
    }

    fn order(nodes: &str, wanted: &[u64]) -> Result<Vec<u64>, String> {
        let wanted = wanted.iter().map(|&id| NodeId(id)).collect();
        let steps = steps(&cluster(nodes), &wanted)?;
        Ok(steps.iter().map(|step| step.id.0).collect())
    }

    #[test]
    fn additions_come_first_and_running_voters_leave_last() {
        assert_eq!(order("vro vro v ro", &[1, 4]), Ok(vec![4, 3, 2]));
        assert_eq!(order("vr vr v", &[1, 2, 3]), Ok(Vec::new()));
    }

    #[test]
    fn a_change_that_cannot_be_completed_has_no_steps() {
        for (nodes, wanted, reason) in [
            ("vr vr vr ro", &[1, 2, 4][..], "only role of node 10.0.0.3"),
            ("vr vr vr o", &[1, 2, 3, 4], "10.0.0.4:9614 does not respond"),
            ("vro vro v", &[1, 3], "no majority"),
            ("vro", &[], "last meta node"),
        ] {
            let refusal = order(nodes, wanted).expect_err("a refusal");
            assert!(refusal.contains(reason), "{refusal}");
        }
    }

    #[test]
    fn a_host_names_its_voter_or_its_only_node() {
        let mut nodes = cluster("v ro ro ro");
        nodes[1].address = "10.0.0.1:9620".into();
        nodes[3].address = "10.0.0.3:9610".into();

        assert_eq!(resolve(&nodes, "10.0.0.1"), Ok(NodeId(1)));
        assert_eq!(resolve(&nodes, "10.0.0.1:9620"), Ok(NodeId(2)));
        assert!(resolve(&nodes, "10.0.0.3").is_err_and(|why| why.contains("10.0.0.3:9610")));
        assert!(resolve(&nodes, "10.0.0.9").is_err_and(|why| why.contains("no node")));
    }
}
