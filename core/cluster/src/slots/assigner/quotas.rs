//! Divides a number of assignments among nodes by weight, to within one, as far as their zones
//! allow.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Candidate;

/// Returns each node's quota of replicas, if every slot has `per_slot` of them in as many zones as
/// possible. `owners` has the owner of each slot.
pub(super) fn replica_quotas(
    nodes: &[Candidate],
    current: &[usize],
    owners: &[usize],
    per_slot: usize,
) -> Vec<usize> {
    let mut capacity = vec![owners.len(); nodes.len()];
    owners.iter().for_each(|&node| capacity[node] -= 1);
    let mut zones = BTreeMap::<usize, Vec<usize>>::new();
    for (index, node) in nodes.iter().enumerate() {
        zones.entry(node.zone).or_default().push(index);
    }
    // Divides a number among some of the nodes, and returns the quotas of all.
    let divide = |members: &[usize], current: &[usize], assignments| {
        let select = |all: &[usize]| Vec::from_iter(members.iter().map(|&node| all[node]));
        let some = Vec::from_iter(members.iter().map(|&node| nodes[node]));
        let parts = quotas(&some, &select(current), &select(&capacity), assignments);
        let mut all = vec![0; nodes.len()];
        for (&node, part) in members.iter().zip(parts) {
            all[node] = part;
        }
        all
    };
    // A zone can have one replica of each slot that it does not own. That is the most if there are
    // enough zones for all copies, and the least otherwise.
    let has_enough_zones = zones.len() > per_slot;
    let bound = |zone: &[usize]| {
        let owned = zone.iter().map(|&node| owners.len() - capacity[node]);
        owners.len() - owned.sum::<usize>()
    };
    let (mut open, mut totals) = (Vec::from_iter(zones.into_values()), Vec::new());
    let mut left = per_slot * owners.len();
    loop {
        // The totals ignore the current assignment, so that applying them does not change them.
        let even = divide(&open.concat(), &vec![0; nodes.len()], left);
        let total = |zone: &[usize]| zone.iter().map(|&node| even[node]).sum::<usize>();
        let is_beyond_bound = |zone: &Vec<usize>| {
            let (total, bound) = (total(zone), bound(zone));
            total != bound && (total > bound) == has_enough_zones
        };
        let Some(index) = open.iter().position(is_beyond_bound) else {
            totals.extend(open.into_iter().map(|zone| (total(&zone), zone)));
            break;
        };
        let zone = open.remove(index);
        left -= bound(&zone);
        totals.push((bound(&zone), zone));
    }
    let mut all = vec![0; nodes.len()];
    for (total, zone) in totals {
        let parts = divide(&zone, current, total);
        zone.iter().for_each(|&node| all[node] = parts[node]);
    }
    all
}

/// Returns each node's quota, up to its capacity. Remainders go to nodes that already have one, so
/// recomputing an applied division gives the same result.
///
/// # Panics
/// If the total capacity is too small.
pub(super) fn quotas(
    nodes: &[Candidate],
    current: &[usize],
    capacity: &[usize],
    assignments: usize,
) -> Vec<usize> {
    let mut quotas = capacity.to_vec();
    let (mut left, mut weight) = (assignments, total(nodes.iter()));
    let mut sharing: Vec<usize> = (0..nodes.len()).collect();
    // A node that cannot take its share leaves more for the others, which may fill another node.
    while let Some(full) = sharing
        .iter()
        .position(|&node| capacity[node] * weight <= left * usize::from(nodes[node].weight))
    {
        let node = sharing.swap_remove(full);
        left = left
            .checked_sub(capacity[node])
            .expect("a full node's capacity does not exceed the remainder");
        weight -= usize::from(nodes[node].weight);
    }
    let whole = |node: usize| left * usize::from(nodes[node].weight) / weight;
    let remainder = |node: usize| left * usize::from(nodes[node].weight) % weight;
    sharing.sort_by_key(|&node| {
        let has_it = current[node] > whole(node) && remainder(node) > 0;
        (Reverse(has_it), Reverse(remainder(node)), node)
    });
    let over = left - sharing.iter().map(|&node| whole(node)).sum::<usize>();
    for (rank, &node) in sharing.iter().enumerate() {
        quotas[node] = whole(node) + usize::from(rank < over);
    }
    quotas
}

fn total<'a>(nodes: impl Iterator<Item = &'a Candidate>) -> usize {
    nodes.map(|node| usize::from(node.weight)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_protocol::model::names::NodeId;

    fn nodes(weights: &[u16]) -> Vec<Candidate> {
        let nodes = weights.iter().zip(1..).map(|(&weight, id)| Candidate {
            id: NodeId(id),
            weight,
            zone: 0,
        });
        nodes.collect()
    }

    #[test]
    fn quotas_follow_weights_and_remainders_stay() {
        let three = nodes(&[1, 1, 1]);
        assert_eq!(quotas(&three, &[0; 3], &[16; 3], 16), [6, 5, 5]);
        assert_eq!(quotas(&three, &[0, 0, 6], &[16; 3], 16), [5, 5, 6]);
        assert_eq!(quotas(&nodes(&[4, 2, 1]), &[0; 3], &[70; 3], 70), [40, 20, 10]);
    }

    #[test]
    fn a_full_node_leaves_its_share_to_the_others() {
        assert_eq!(quotas(&nodes(&[8, 1, 1]), &[0; 3], &[10; 3], 20), [10, 5, 5]);
        assert_eq!(quotas(&nodes(&[8, 1, 1]), &[0; 3], &[2, 8, 10], 20), [2, 8, 10]);
    }
}
