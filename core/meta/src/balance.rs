//! Balances client connections across the session nodes that serve the same clients.
//!
//! A client refreshes its server list every 30 seconds, and picks a random server when its
//! connection closes. Underloaded nodes are therefore advertised to all clients first, each time
//! with one other node as a fallback. Once all clients have the new list, each node closes enough
//! connections for the random choices to even out the load. Nacos clients need no such
//! chance: they are redirected to the nodes that lack clients.
//!
//! With few clients, chance leaves a visible error. Further rounds correct it, and shed only what
//! is above the average, so that they cannot overshoot.
//!
//! Balancing pauses while the clients of the last round are missing from their target nodes.

mod arrivals;
mod transfers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{Incarnation, NodeId};

use arrivals::Arrivals;
pub use arrivals::MovedClients;
pub use transfers::{Transfers, plan_transfers};

/// The maximum interval between rounds. Rounds that fail to even out the load back off, because
/// some clients know only one address.
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long it takes until the counts show the whole effect of a round.
const ROUND_DURATION: Duration = limits::CLIENT_REBALANCE_WINDOW
    .saturating_add(limits::NACOS_PROBE_TIMEOUT)
    .saturating_add(limits::CLIENT_COUNT_INTERVAL.saturating_mul(2));
/// A cluster is small if its nodes have fewer clients than this on average.
const SMALL_AVERAGE: u64 = 20;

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
    /// The lowest imbalance at the start of a round, since the load became uneven.
    lowest_imbalance: Option<u64>,
    /// How many of those rounds achieved little.
    failed_rounds: u32,
    /// Where the clients of this node's last round must arrive, until they have.
    arrivals: Option<Arrivals>,
    is_paused: bool,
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
            lowest_imbalance: None,
            failed_rounds: 0,
            arrivals: None,
            is_paused: false,
        }
    }

    /// Returns the underloaded nodes, which should be advertised first. Empty if the load is even.
    pub fn underloaded(&self) -> &BTreeSet<NodeId> {
        &self.underloaded
    }

    /// Records how many clients the last round has moved.
    pub fn set_moved(&mut self, moved: MovedClients) {
        if let Some(arrivals) = &mut self.arrivals {
            arrivals.moved = moved;
        }
    }

    /// The nodes that moved clients have not reached, while balancing is paused for that reason.
    pub fn unreached(&self) -> Option<&BTreeSet<NodeId>> {
        self.arrivals.as_ref().filter(|_| self.is_paused).map(|it| &it.nodes)
    }

    /// Checks the current load. Returns a round if this node should shed clients.
    pub fn check(&mut self, now: Instant, loads: &SessionLoads) -> Option<ShedRound> {
        // Peers report the counts. The cap keeps the sums below from overflowing.
        let capped = loads.iter().map(|(&id, &(incarnation, clients))| {
            (id, (incarnation, clients.min(u32::MAX.into())))
        });
        let loads: &SessionLoads = &capped.collect();
        let nodes = loads.iter().map(|(&id, &(incarnation, _))| (id, incarnation));
        let nodes: Vec<_> = nodes.collect();
        if nodes != self.nodes {
            self.nodes = nodes;
            self.reset();
        }
        let average = average(loads);
        self.underloaded = underloaded(loads, tolerance(average, self.since.is_some()));
        if self.underloaded.is_empty() {
            self.reset();
            return None;
        }
        let uneven_for = now.since(*self.since.get_or_insert(now));
        if uneven_for >= ROUND_DURATION {
            self.arrivals.take_if(|it| !it.are_missing(loads));
            self.is_paused = self.arrivals.is_some();
        }
        if self.is_paused {
            // New clients should not try those nodes first either.
            self.underloaded.clear();
            return None;
        }
        let imbalance: u64 = loads.values().map(|it| it.1.abs_diff(average)).sum();
        let lowest = self.lowest_imbalance;
        let has_failed = lowest.is_some_and(|lowest| imbalance > lowest * 3 / 4);
        let failed_rounds = self.failed_rounds.saturating_add(has_failed.into());
        if uneven_for < self.interval(failed_rounds) {
            return None;
        }
        (self.since, self.failed_rounds) = (Some(now), failed_rounds);
        self.lowest_imbalance = Some(imbalance.min(lowest.unwrap_or(u64::MAX)));
        let is_small = average < SMALL_AVERAGE;
        let spares_newer_than = if is_small { Duration::ZERO } else { uneven_for };
        let round = self.round(loads, is_small && lowest.is_some(), spares_newer_than)?;
        let targets = self.underloaded.iter().chain(round.transfers.keys());
        let others = targets.copied().filter(|&node| node != self.me);
        self.arrivals = Some(Arrivals::at(others.collect(), loads));
        Some(round)
    }

    fn reset(&mut self) {
        (self.since, self.lowest_imbalance, self.failed_rounds) = (None, None, 0);
        self.arrivals = None;
        self.is_paused = false;
    }

    /// The time until the next round.
    fn interval(&self, failed_rounds: u32) -> Duration {
        if self.lowest_imbalance.is_none() {
            return self.delay;
        }
        let shortest = self.delay.max(ROUND_DURATION);
        let interval = shortest.saturating_mul(4_u32.saturating_pow(failed_rounds));
        interval.min(ROUND_INTERVAL_MAX.max(shortest))
    }

    fn round(
        &self,
        loads: &SessionLoads,
        is_correction: bool,
        spares_newer_than: Duration,
    ) -> Option<ShedRound> {
        let counts = loads.iter().map(|(&id, &(_, clients))| (id, clients));
        let transfers = plan_transfers(&counts.collect(), 0.0).remove(&self.me);
        let (_, clients) = *loads.get(&self.me)?;
        let fraction = match is_correction {
            true => transfers.as_ref()?.values().sum::<u64>() as f64 / clients as f64,
            false => surplus(loads, &self.underloaded, self.me)?,
        };
        Some(ShedRound {
            clients,
            transfers: transfers.unwrap_or_default(),
            fraction,
            spares_newer_than,
        })
    }
}

/// A round of shedding clients.
#[derive(Clone, Debug, PartialEq)]
pub struct ShedRound {
    /// The number of this node's clients.
    pub clients: u64,
    /// How many of them each other node would get if all could be redirected.
    pub transfers: Transfers,
    /// The fraction to shed of those that pick a node at random, above 0 and at most 1.
    pub fraction: f64,
    /// Clients that connected within this time have already moved, and stay.
    pub spares_newer_than: Duration,
}

fn average(loads: &SessionLoads) -> u64 {
    let all: u64 = loads.values().map(|&(_, clients)| clients).sum();
    all / (loads.len() as u64).max(1)
}

/// How far a node may be from the average: what chance explains, up to half of the average. An
/// uneven small cluster must get closer than that, so that it does not stop at the edge.
fn tolerance(average: u64, is_uneven: bool) -> u64 {
    if is_uneven && average < SMALL_AVERAGE {
        return (average / 4).max(2);
    }
    let by_chance = (3 * average.isqrt()).min(average / 2);
    by_chance.max(average / 20).max(4)
}

/// Returns the least loaded nodes, if any node deviates from the average by more than `tolerance`.
/// It returns as few as possible, since each receives as many clients as the least loaded one
/// lacks.
fn underloaded(loads: &SessionLoads, tolerance: u64) -> BTreeSet<NodeId> {
    let mut nodes: Vec<_> = loads.iter().map(|(&id, &(_, it))| (it, id)).collect();
    nodes.sort_unstable();
    let average = average(loads);
    let is_near = |&(clients, _): &(u64, _)| clients.abs_diff(average) <= tolerance;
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
        unserved(few).max(too_much) <= tolerance / 8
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
        let underloaded_nodes = underloaded(&before, tolerance(average(&before), false));
        let gives =
            |me: usize| surplus(&before, &underloaded_nodes, NodeId(me as u64)).unwrap_or(0.0);
        let shed: Vec<_> = (0..clients.len()).map(|me| gives(me) * clients[me] as f64).collect();
        let all: f64 = shed.iter().sum();
        let (few, others) = (underloaded_nodes.len(), clients.len() - underloaded_nodes.len());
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
            &[1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 0],
            &[6_000, 0, 0, 0],
            // One node is slightly below the average, as after a rolling restart.
            &[4_200, 1_800, 0],
            &[1_100, 1_100, 1_100, 1_100, 1_100, 1_100, 1_000, 400, 0],
            // Each of many nodes lacks no more than chance explains, but the total does.
            &[[3_970].as_slice(), &[970; 99]].concat(),
        ] {
            let average = clients.iter().sum::<u64>() / clients.len() as u64;
            let after = after_a_round(clients);
            let is_even = after.iter().all(|it| it.abs_diff(average) <= average / 50 + 1);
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
            underloaded(&loads_of(&clients), tolerance(1_000, false)),
            BTreeSet::from([NodeId(7)])
        );
    }

    #[test]
    fn random_variation_moves_no_client() {
        let mut balance = ClientBalancer::new(NodeId(0), DELAY);
        for clients in [&[0, 0, 0][..], &[6, 0, 0], &[6, 10, 14], &[2_100, 2_000, 1_900], &[500]] {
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
        assert_eq!(round.spares_newer_than, DELAY);
        assert!((0.6..0.7).contains(&round.fraction), "{round:?}");

        // Behave as if no client could move.
        assert_eq!(balance.check(at(149), &uneven), None);
        assert!(balance.check(at(150), &uneven).is_some());
        assert_eq!(balance.check(at(150 + 479), &uneven), None);
        assert!(balance.check(at(150 + 480), &uneven).is_some());
    }

    #[test]
    fn balancing_pauses_until_clients_reach_the_node_that_they_were_moved_to() {
        let mut balance = ClientBalancer::new(NodeId(0), DELAY);
        let uneven = loads_of(&[30, 30, 0]);
        balance.check(at(0), &uneven);
        assert!(balance.check(at(30), &uneven).is_some());
        balance.set_moved(MovedClients { redirected: 10, closed: 0 });

        balance.check(at(35), &uneven);
        assert_eq!(balance.unreached(), None, "they may still be on their way");
        for seconds in [50, 150, 1_000_000] {
            assert_eq!(balance.check(at(seconds), &uneven), None);
            assert_eq!(balance.unreached(), Some(&BTreeSet::from([NodeId(2)])));
            assert!(balance.underloaded().is_empty());
        }

        assert!(balance.check(at(1_000_001), &loads_of(&[30, 30, 3])).is_some());
        assert_eq!(balance.unreached(), None);
    }

    /// Runs the balancers of all nodes for a day. Shed clients pick a server at random from the
    /// advertised ones. Returns the counts after each round that moved a client.
    fn simulate(clients: &[u64], mut seed: u64) -> Vec<Vec<u64>> {
        let mut random = |below: usize| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) as usize % below
        };
        let nodes = (0..clients.len() as u64).map(NodeId);
        let balancers = nodes.clone().map(|me| ClientBalancer::new(me, DELAY));
        let mut balancers: Vec<_> = balancers.collect();
        let mut history = vec![clients.to_vec()];
        for now in (0..120).chain((1..24).map(|hour| hour * 120)).map(|step| at(step * 30)) {
            let mut clients = history[history.len() - 1].clone();
            let loads = loads_of(&clients);
            let mut has_moved = false;
            for (me, balancer) in balancers.iter_mut().enumerate() {
                let round = balancer.check(now, &loads);
                let shed = round.map_or(0.0, |it| (it.fraction * it.clients as f64).round());
                let is_preferred = |node: &NodeId| balancer.underloaded().contains(node);
                let (preferred, others): (Vec<_>, Vec<_>) = nodes.clone().partition(is_preferred);
                for _ in 0..shed as u64 {
                    let fallback = others[random(others.len())];
                    let to = preferred.get(random(preferred.len() + 1));
                    clients[me] -= 1;
                    clients[to.unwrap_or(&fallback).0 as usize] += 1;
                    has_moved = true;
                }
            }
            history.extend(has_moved.then_some(clients));
        }
        history.split_off(1)
    }

    #[test]
    fn small_clusters_become_even_in_a_few_rounds_and_stay_so() {
        for clients in [&[0, 10, 20][..], &[0, 5, 10], &[0, 0, 12], &[0, 14], &[0, 10, 10, 10, 20]]
        {
            let average = average(&loads_of(clients));
            for seed in 0..20 {
                let history = simulate(clients, seed);

                let last = history.last().expect("clients have moved");
                let is_even = last.iter().all(|it| it.abs_diff(average) <= 2);
                assert!(is_even && history.len() <= 6, "{clients:?}: {history:?}");
            }
        }
    }

    #[test]
    fn a_correction_sheds_only_what_is_above_the_average() {
        let mut balancers = [1, 2].map(|me| ClientBalancer::new(NodeId(me), DELAY));
        let mut check = |seconds, clients: [u64; 3]| {
            let loads = loads_of(&clients);
            balancers.each_mut().map(|it| it.check(at(seconds), &loads))
        };
        check(0, [0, 10, 20]);

        let first = check(30, [0, 10, 20]).map(|it| it.expect("both nodes shed"));
        let [at_average, above] = check(60, [6, 10, 14]);

        assert!(first[0].transfers.is_empty());
        assert_eq!(first[1].transfers, Transfers::from([(NodeId(0), 10)]));
        assert_eq!(at_average, None);
        assert_eq!(above.map(|it| (it.fraction * 14.0).round() as u64), Some(4));
        assert_eq!(check(3_600, [8, 10, 12]), [None, None]);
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
