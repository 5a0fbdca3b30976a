//! Balances client connections across the session nodes that serve the same clients.
//!
//! A client refreshes its server list every 30 seconds, and picks a random server when its
//! connection closes. Underloaded nodes are therefore advertised to all clients first, each time
//! with one other node as a fallback. Once all clients have the new list, each node closes enough
//! connections for the random choices to even out the load.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::machine::Instant;
use crate::model::names::{Incarnation, NodeId};

/// The maximum interval between rounds. Rounds that fail to even out the load back off, because
/// some clients know only one address.
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);

/// The incarnation and client count of each session node that serves the same clients.
pub type SessionLoads = BTreeMap<NodeId, (Incarnation, u64)>;

/// The balancing state of one session node.
#[derive(Clone, Debug)]
pub struct ClientBalancer {
    me: NodeId,
    /// How long the load must be uneven before clients are shed. By then all have refreshed their
    /// server list.
    delay: Duration,
    /// The nodes at the last check, to detect membership changes.
    nodes: Vec<(NodeId, Incarnation)>,
    underloaded: BTreeSet<NodeId>,
    /// When the load became uneven, or when the last round started.
    since: Option<Instant>,
    rounds: u32,
}

impl ClientBalancer {
    /// Creates the state for this node, which sheds clients once the load has been uneven for the
    /// given time.
    pub fn new(me: NodeId, delay: Duration) -> Self {
        Self {
            me,
            delay,
            nodes: Vec::new(),
            underloaded: BTreeSet::new(),
            since: None,
            rounds: 0,
        }
    }

    /// Returns the underloaded nodes, which should be advertised first. Empty if the load is even.
    pub fn underloaded(&self) -> &BTreeSet<NodeId> {
        &self.underloaded
    }

    /// Checks the current load. Returns a round if this node should shed clients that connected
    /// before the load became uneven.
    pub fn check(&mut self, now: Instant, loads: &SessionLoads) -> Option<ShedRound> {
        // Peers report the counts. The cap keeps the sums below from overflowing.
        let capped = loads.iter().map(|(&id, &(incarnation, clients))| {
            (id, (incarnation, clients.min(u32::MAX.into())))
        });
        let loads: &SessionLoads = &capped.collect();
        let nodes = loads
            .iter()
            .map(|(&id, &(incarnation, _))| (id, incarnation));
        let nodes: Vec<_> = nodes.collect();
        if nodes != self.nodes {
            (self.nodes, self.since, self.rounds) = (nodes, None, 0);
        }
        self.underloaded = underloaded(loads);
        if self.underloaded.is_empty() {
            (self.since, self.rounds) = (None, 0);
            return None;
        }
        let since = *self.since.get_or_insert(now);
        let delay = self.delay.saturating_mul(4_u32.saturating_pow(self.rounds));
        if now.since(since) < delay.min(ROUND_INTERVAL_MAX.max(self.delay)) {
            return None;
        }
        self.since = Some(now);
        self.rounds = self.rounds.saturating_add(1);
        Some(ShedRound {
            fraction: surplus(loads, &self.underloaded, self.me)?,
            uneven_for: now.since(since),
        })
    }
}

/// A round of shedding clients.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ShedRound {
    /// The fraction of this node's clients to shed, above 0 and at most 1.
    pub fraction: f64,
    /// How long the load has been uneven. Clients that connected since have already moved.
    pub uneven_for: Duration,
}

/// Returns the least loaded nodes, if any node deviates from the average by more than chance
/// explains. It returns as few as possible, since each receives as many clients as the least loaded
/// one lacks.
fn underloaded(loads: &SessionLoads) -> BTreeSet<NodeId> {
    let mut nodes: Vec<_> = loads.iter().map(|(&id, &(_, it))| (it, id)).collect();
    nodes.sort_unstable();
    let all: u64 = nodes.iter().map(|&(clients, _)| clients).sum();
    let average = all / (nodes.len() as u64).max(1);
    let by_chance = (average / 20).max(3 * average.isqrt()).max(10);
    let is_near = |&(clients, _): &(u64, _)| clients.abs_diff(average) <= by_chance;
    if nodes.iter().all(is_near) {
        return BTreeSet::new();
    }
    let lacks = |index: usize| average.saturating_sub(nodes[index].0);
    let are_enough = |&few: &usize| {
        // The other nodes share the same number among them. Whatever they lack beyond that, these
        // nodes receive in excess.
        let share = lacks(0) / (nodes.len() - few) as u64;
        let unserved = |index| lacks(index).saturating_sub(share);
        let too_much = (few..nodes.len()).map(unserved).sum::<u64>() / (few as u64 + 1);
        // Random variation adds to this error, and the sum must not trigger another round.
        unserved(few).max(too_much) <= by_chance / 8
    };
    let few = (1..nodes.len()).find(are_enough).unwrap_or(0);
    nodes[..few].iter().map(|&(_, id)| id).collect()
}

/// Returns the fraction of its clients that a node sheds. A client goes to each underloaded node,
/// or to the other nodes as a group, with equal probability.
fn surplus(loads: &SessionLoads, underloaded: &BTreeSet<NodeId>, me: NodeId) -> Option<f64> {
    let clients = || loads.values().map(|&(_, clients)| clients);
    let (mine, fewest) = (loads.get(&me)?.1 as f64, clients().min()? as f64);
    let average = clients().sum::<u64>() as f64 / loads.len() as f64;
    let shed = if underloaded.contains(&me) {
        // This node receives as many clients as the least loaded one.
        mine - fewest
    } else {
        mine - average + (average - fewest) / (loads.len() - underloaded.len()) as f64
    };
    (shed > 0.0).then(|| (shed / mine).min(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_secs(30);

    fn loads_of(clients: &[u64]) -> SessionLoads {
        let node = |(id, &clients): (usize, &u64)| (NodeId(id as u64), (Incarnation(7), clients));
        clients.iter().enumerate().map(node).collect()
    }

    fn at(seconds: u64) -> Instant {
        Instant::default() + Duration::from_secs(seconds)
    }

    /// Returns each node's expected client count after one round.
    fn after_a_round(clients: &[u64]) -> Vec<u64> {
        let before = loads_of(clients);
        let underloaded_nodes = underloaded(&before);
        let gives =
            |me: usize| surplus(&before, &underloaded_nodes, NodeId(me as u64)).unwrap_or(0.0);
        let shed: Vec<_> = (0..clients.len())
            .map(|me| gives(me) * clients[me] as f64)
            .collect();
        let all: f64 = shed.iter().sum();
        let (few, others) = (
            underloaded_nodes.len(),
            clients.len() - underloaded_nodes.len(),
        );
        let gets = |me: usize| {
            if underloaded_nodes.contains(&NodeId(me as u64)) {
                all / (few + 1) as f64
            } else {
                all / (few + 1) as f64 / others as f64
            }
        };
        let after = |me: usize| (clients[me] as f64 - shed[me] + gets(me)).round() as u64;
        (0..clients.len()).map(after).collect()
    }

    #[test]
    fn one_round_evens_out_the_load() {
        for clients in [
            &[3_000, 3_000, 0][..],
            &[2_250, 3_750, 0],
            &[10_000, 0],
            &[
                1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 0,
            ],
            &[6_000, 0, 0, 0],
            // One node is slightly below the average, as after a rolling restart.
            &[4_200, 1_800, 0],
            &[1_100, 1_100, 1_100, 1_100, 1_100, 1_100, 1_000, 400, 0],
            // Each of many nodes lacks no more than chance explains, but the total does.
            &[[3_970].as_slice(), &[970; 99]].concat(),
        ] {
            let average = clients.iter().sum::<u64>() / clients.len() as u64;
            let after = after_a_round(clients);
            let is_even = after
                .iter()
                .all(|it| it.abs_diff(average) <= average / 50 + 1);
            assert!(is_even, "{clients:?} became {after:?}");
        }
    }

    #[test]
    fn one_round_makes_it_even_however_four_nodes_share_their_clients() {
        let shares = || (0..=8_000).step_by(250);
        let three =
            shares().flat_map(|a| shares().flat_map(move |b| shares().map(move |c| [a, b, c])));
        for [a, b, c] in three.filter(|it| it.iter().sum::<u64>() <= 8_000) {
            let clients = [a, b, c, 8_000 - a - b - c];

            let after = after_a_round(&clients);

            let is_even = after.iter().all(|it| it.abs_diff(2_000) <= 40);
            assert!(is_even, "{clients:?} became {after:?}");
        }
    }

    #[test]
    fn a_node_below_average_by_chance_is_not_underloaded() {
        let clients = [1_200, 1_200, 1_150, 1_000, 990, 980, 980, 500];

        assert_eq!(
            underloaded(&loads_of(&clients)),
            BTreeSet::from([NodeId(7)])
        );
    }

    #[test]
    fn random_variation_moves_no_client() {
        let mut balance = ClientBalancer::new(NodeId(0), DELAY);
        for clients in [&[0, 0, 0][..], &[2, 0, 1], &[2_100, 2_000, 1_900], &[500]] {
            assert_eq!(balance.check(at(0), &loads_of(clients)), None);
            assert_eq!(balance.check(at(100), &loads_of(clients)), None);
            assert!(balance.underloaded().is_empty());
        }
    }

    #[test]
    fn clients_move_after_the_delay_and_rounds_back_off() {
        let mut balance = ClientBalancer::new(NodeId(0), DELAY);
        let uneven = loads_of(&[3_000, 3_000, 0]);

        assert_eq!(balance.check(at(0), &uneven), None);
        assert_eq!(balance.underloaded(), &BTreeSet::from([NodeId(2)]));
        assert_eq!(balance.check(at(29), &uneven), None);
        let round = balance.check(at(30), &uneven).expect("it was long enough");
        assert_eq!(round.uneven_for, DELAY);
        assert!((0.6..0.7).contains(&round.fraction), "{round:?}");

        // Behave as if no client could move.
        assert_eq!(balance.check(at(149), &uneven), None);
        assert!(balance.check(at(150), &uneven).is_some());
        assert_eq!(balance.check(at(150 + 479), &uneven), None);
        assert!(balance.check(at(150 + 480), &uneven).is_some());
    }

    #[test]
    fn the_least_loaded_node_sheds_nothing() {
        let mut balance = ClientBalancer::new(NodeId(2), DELAY);
        let uneven = loads_of(&[3_000, 3_000, 0]);

        assert_eq!(balance.check(at(0), &uneven), None);
        assert_eq!(balance.check(at(30), &uneven), None);
        assert_eq!(balance.underloaded().len(), 1);
    }

    #[test]
    fn absurd_client_counts_do_not_overflow() {
        let mut balance = ClientBalancer::new(NodeId(0), DELAY);

        balance.check(at(0), &loads_of(&[u64::MAX, u64::MAX, 0]));

        assert_eq!(*balance.underloaded(), BTreeSet::from([NodeId(2)]));
    }
}
