//! Pairs the nodes that have too many clients with those that have too few.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rollcall_protocol::model::names::NodeId;

/// How many clients one node hands to each other node.
pub type Transfers = BTreeMap<NodeId, u64>;

/// Returns the transfers of each node that has any. They pair the heaviest node with the lightest,
/// and bring both toward the average. A pair is left alone if neither node is further from the
/// average than the fraction `tolerance`.
pub fn plan_transfers(
    counts: &BTreeMap<NodeId, u64>,
    tolerance: f64,
) -> BTreeMap<NodeId, Transfers> {
    let mut loads = loads_with_goals(counts);
    let total: u64 = loads.iter().map(|load| load.clients).sum();
    let average = total as f64 / loads.len().max(1) as f64;
    let is_tolerable = |load: &Load| (load.clients as f64 - average).abs() <= average * tolerance;
    let mut plan = BTreeMap::<NodeId, Transfers>::new();
    let mut rest = loads.as_mut_slice();
    while let [heavy, .., light] = &mut *rest {
        let surplus = heavy.clients.saturating_sub(heavy.goal);
        let deficit = light.goal.saturating_sub(light.clients);
        let moved = surplus.min(deficit);
        if moved > 0 && !(is_tolerable(heavy) && is_tolerable(light)) {
            plan.entry(heavy.node).or_default().insert(light.node, moved);
            heavy.clients -= moved;
            light.clients += moved;
        }
        let len = rest.len();
        rest = match surplus <= deficit {
            true => &mut rest[1..],
            false => &mut rest[..len - 1],
        };
    }
    plan
}

struct Load {
    node: NodeId,
    clients: u64,
    /// The node's count if the load were even.
    goal: u64,
}

/// The nodes, heaviest first. Those at the front keep the remainder, so that the fewest clients move.
fn loads_with_goals(counts: &BTreeMap<NodeId, u64>) -> Vec<Load> {
    // Peers report the counts. The cap keeps their sum from overflowing.
    let capped = counts.iter();
    let mut nodes: Vec<_> =
        capped.map(|(&node, &clients)| (Reverse(clients.min(u32::MAX.into())), node)).collect();
    nodes.sort_unstable();
    let total: u64 = nodes.iter().map(|(Reverse(clients), _)| clients).sum();
    let count = nodes.len() as u64;
    let load = |(rank, (Reverse(clients), node))| Load {
        node,
        clients,
        goal: total / count + u64::from(rank < total % count),
    };
    (0..count).zip(nodes).map(load).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(clients: &[u64], tolerance: f64) -> BTreeMap<NodeId, Transfers> {
        let counts = (0..).map(NodeId).zip(clients.iter().copied());
        plan_transfers(&counts.collect(), tolerance)
    }

    fn after(clients: &[u64], tolerance: f64) -> Vec<u64> {
        let mut after = clients.to_vec();
        for (from, transfers) in plan(clients, tolerance) {
            for (to, moved) in transfers {
                after[from.0 as usize] -= moved;
                after[to.0 as usize] += moved;
            }
        }
        after
    }

    #[test]
    fn the_heaviest_node_is_paired_with_the_lightest() {
        let one = |to, moved| Transfers::from([(NodeId(to), moved)]);

        let expected = BTreeMap::from([(NodeId(2), one(1, 5)), (NodeId(3), one(0, 10))]);
        assert_eq!(plan(&[0, 5, 15, 20], 0.1), expected);
    }

    #[test]
    fn any_load_becomes_even_and_no_node_both_gives_and_takes() {
        for number in 0..8_u64.pow(4) {
            let clients = [1, 8, 64, 512].map(|digit| number / digit % 8 * 3);

            let (plan, after) = (plan(&clients, 0.0), after(&clients, 0.0));

            let lowest = clients.iter().sum::<u64>() / 4;
            let is_even = after.iter().all(|it| (lowest..=lowest + 1).contains(it));
            assert!(is_even, "{clients:?} became {after:?}");
            let mut targets = plan.values().flat_map(Transfers::keys);
            assert!(targets.all(|to| !plan.contains_key(to)), "{clients:?}");
        }
    }

    #[test]
    fn nodes_within_the_tolerance_keep_their_clients() {
        assert_eq!(after(&[9, 10, 11], 0.1), [9, 10, 11]);
        assert_eq!(after(&[0, 11, 19], 0.1), [9, 11, 10]);
        assert_eq!(after(&[0, 10, 20], 1.0), [0, 10, 20]);
        assert_eq!(after(&[30, 0, 0], 1.0), [20, 0, 10]);
    }

    #[test]
    fn no_nodes_and_absurd_counts_are_no_error() {
        assert!(plan(&[], 0.1).is_empty() && plan(&[7], 0.1).is_empty());
        assert_eq!(plan(&[u64::MAX, u64::MAX, 0], 0.1).len(), 2);
    }
}
