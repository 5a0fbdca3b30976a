//! The known servers, the server of each member of a pool, and the member for each new piece of work.
//!
//! A member gets its server before it connects, so the balancer can weigh members that are still idle.

use std::time::Duration;

use rollcall_protocol::model::names::mix;
use rollcall_protocol::support::backoff::Backoff;

use super::balance::{self, Balancer};
use super::list::Provider;

/// A server's weight is multiplied by this before its members share it, so that no share rounds to 0.
const WEIGHT_SCALE: u64 = crate::limits::CLIENT_CONNECTIONS_MAX as u64;

#[derive(Debug)]
pub(super) struct Placement {
    /// Each server as `host:port`, with an optional `weight` parameter.
    servers: Vec<Provider>,
    targets: Vec<Target>,
    balancer: Balancer,
    turn: u64,
    random: u64,
}

/// Where one member connects.
#[derive(Clone, Debug, Default)]
struct Target {
    /// The member's current or last server, or the one planned for its first connection.
    server: Option<Provider>,
    /// Whether the member has dialed that server.
    is_tried: bool,
    /// The member has lost or failed to reach its server, and has not connected since.
    is_down: bool,
    /// The last attempt gave no healthy connection.
    has_failed: bool,
    backoff: Backoff,
}

impl Placement {
    pub(super) fn new(members: usize, balancer: Balancer, seed: u64) -> Self {
        Self {
            servers: Vec::new(),
            targets: vec![Target::default(); members],
            balancer,
            turn: 0,
            random: seed,
        }
    }

    pub(super) fn has_servers(&self) -> bool {
        !self.servers.is_empty()
    }

    /// Replaces the servers. Invalid entries are skipped, and an empty list is ignored.
    pub(super) fn replace_servers<'a>(&mut self, servers: impl Iterator<Item = &'a str>) {
        let servers: Vec<_> =
            servers.map(|text| Provider::new(text.trim(), "", "")).filter(is_valid).collect();
        if servers.is_empty() {
            return;
        }
        self.servers = servers;
        for member in 0..self.targets.len() {
            let Target { server, is_tried, .. } = &self.targets[member];
            let address = server.as_ref().map(Provider::address);
            match self.servers.iter().find(|it| Some(it.address()) == address) {
                Some(listed) => self.targets[member].server = Some(listed.clone()),
                None if !is_tried => self.assign(member),
                None => {}
            }
        }
    }

    /// Returns the address that a member dials next: another one than last time, if possible.
    pub(super) fn next_server(&mut self, member: usize) -> Option<&str> {
        if self.targets[member].is_tried {
            self.assign(member);
        }
        let target = &mut self.targets[member];
        target.is_tried = target.server.is_some();
        target.server.as_ref().map(Provider::address)
    }

    fn assign(&mut self, member: usize) {
        let random = self.next_random();
        let target = &self.targets[member];
        let last = target.server.as_ref().map(Provider::address);
        let mut servers = self.servers.clone();
        prefer(&mut servers, |it| Some(it.address()) != last);
        // After a failure any server may be next: the preferred ones may all be down.
        let choice = if target.is_tried && target.has_failed {
            balance::in_turn(&servers, random)
        } else {
            if let Balancer::LocalFirst(host) = &self.balancer {
                prefer(&mut servers, |it| balance::is_on_host(it, host));
            }
            prefer(&mut servers, |it| it.weight() > 0);
            let fewest = servers.iter().map(|it| self.members_on(it).count()).min();
            prefer(&mut servers, |it| Some(self.members_on(it).count()) == fewest);
            balance::random(&servers, random)
        };
        self.targets[member].server = choice.cloned();
    }

    /// The members that are connected to a server, or plan to connect to it.
    fn members_on(&self, server: &Provider) -> impl Iterator<Item = usize> {
        (0..self.targets.len()).filter(move |&member| {
            let target = &self.targets[member];
            !target.is_down
                && target.server.as_ref().is_some_and(|it| it.address() == server.address())
        })
    }

    pub(super) fn on_connected(&mut self, member: usize) {
        self.targets[member].is_down = false;
    }

    /// Returns the delay before the member's next attempt. It grows until a connection is healthy.
    pub(super) fn on_disconnected(&mut self, member: usize, was_healthy: bool) -> Duration {
        let random = self.next_random();
        let target = &mut self.targets[member];
        target.is_down = target.is_tried;
        target.has_failed = !was_healthy;
        if was_healthy {
            target.backoff.reset();
        }
        target.backoff.next_delay(random)
    }

    pub(super) fn is_down(&self, member: usize) -> bool {
        self.targets[member].is_down
    }

    /// Chooses a member that is not down. Returns `None` if all are, or if no server is known.
    pub(super) fn pick(&mut self, key: &str) -> Option<usize> {
        if self.targets.len() == 1 {
            return Some(0);
        }
        let members = (0..self.targets.len()).filter_map(|it| Some((it, self.candidate(it)?)));
        let (members, candidates): (Vec<_>, Vec<_>) = members.unzip();
        let (random, turn) = (self.next_random(), self.turn);
        let picked = match &self.balancer {
            Balancer::Random => balance::random(&candidates, random),
            Balancer::LocalFirst(host) => balance::local(&candidates, host, random),
            Balancer::RoundRobin => balance::in_turn(&candidates, turn),
            Balancer::WeightedRoundRobin => balance::in_turn_by_weight(&candidates, turn),
            Balancer::ConsistentHash => balance::by_key(&candidates, key),
        }?;
        self.turn += 1;
        let position = candidates.iter().position(|it| it == picked)?;
        Some(members[position])
    }

    /// A member as the balancers see it: its server with its share of the server's weight. A suffix
    /// gives each member a hash of its own.
    fn candidate(&self, member: usize) -> Option<Provider> {
        let target = &self.targets[member];
        let server = target.server.as_ref().filter(|_| !target.is_down)?;
        let sharing = match self.balancer {
            // The weight must not depend on other members, or their failure would move these keys.
            Balancer::ConsistentHash => 1,
            _ => self.members_on(server).count() as u64,
        };
        let weight = (u64::from(server.weight()) * WEIGHT_SCALE / sharing).min(u32::MAX.into());
        let text = format!("{}#{member}?weight={weight}", server.address());
        Some(Provider::new(&text, "", ""))
    }

    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.random)
    }
}

fn is_valid(server: &Provider) -> bool {
    let parts = server.address().rsplit_once(':');
    parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

/// Keeps only the preferred servers, unless there is none.
fn prefer(servers: &mut Vec<Provider>, is_preferred: impl Fn(&Provider) -> bool) {
    if servers.iter().any(&is_preferred) {
        servers.retain(is_preferred);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn placement(members: usize, balancer: Balancer, servers: &str) -> Placement {
        let mut placement = Placement::new(members, balancer, 7);
        placement.replace_servers(servers.split(';'));
        placement
    }

    fn server_of(placement: &Placement, member: usize) -> &str {
        let server = placement.targets[member].server.as_ref();
        server.expect("a server").address()
    }

    /// How often each server gets one of 4,000 keys, in the order of the addresses.
    fn shares(placement: &mut Placement) -> Vec<usize> {
        let mut counts = BTreeMap::<_, usize>::new();
        for key in 0..4_000 {
            let member = placement.pick(&key.to_string()).expect("a member");
            *counts.entry(server_of(placement, member).to_owned()).or_default() += 1;
        }
        counts.into_values().collect()
    }

    #[test]
    fn invalid_servers_are_skipped_and_an_empty_list_is_ignored() {
        let mut placement = placement(1, Balancer::Random, "");
        assert_eq!(placement.next_server(0), None);

        let listed = "10.0.0.1:9600?weight=3;[::1]:9600\n;nonsense;:1;host:port";
        for servers in [listed, "<html>", ""] {
            placement.replace_servers(servers.split(';'));

            let addresses: Vec<_> = placement.servers.iter().map(Provider::address).collect();
            assert_eq!(addresses, ["10.0.0.1:9600", "[::1]:9600"]);
        }
    }

    #[test]
    fn another_server_is_next_unless_there_is_none() {
        let mut placement = placement(1, Balancer::Random, "a:1;b:1;c:1");
        let mut last = None;
        for attempt in 0..20 {
            let next = placement.next_server(0).map(str::to_owned);
            assert_ne!(next, last);
            last = next;
            placement.on_disconnected(0, attempt % 2 == 0);
        }
        placement.replace_servers(["a:1"].into_iter());
        assert_eq!([0, 1].map(|_| placement.next_server(0) == Some("a:1")), [true; 2]);
    }

    #[test]
    fn a_member_leaves_unused_servers_that_are_down_for_a_shared_one() {
        let mut placement = placement(3, Balancer::LocalFirst("a".into()), "a:1;a:2;b:1");

        let reaches_b = (0..50).any(|_| {
            let is_b = placement.next_server(0) == Some("b:1");
            placement.on_disconnected(0, false);
            is_b
        });

        assert!(reaches_b);
    }

    #[test]
    fn each_balancer_gives_the_servers_their_shares() {
        let servers = "a:1?weight=100;b:1?weight=300;c:1?weight=0";
        let of = |members, balancer| shares(&mut placement(members, balancer, servers));

        assert_eq!(of(4, Balancer::RoundRobin), [2_000, 2_000]);
        assert_eq!(of(4, Balancer::LocalFirst("a".into())), [4_000]);
        for shares in [
            of(3, Balancer::WeightedRoundRobin),
            of(3, Balancer::Random),
            of(3, Balancer::LocalFirst("elsewhere".into())),
            of(4, Balancer::ConsistentHash),
        ] {
            assert!(shares.len() == 2 && (850..1_150).contains(&shares[0]), "{shares:?}");
        }
    }

    #[test]
    fn a_member_that_is_down_gets_nothing_and_only_its_keys_move() {
        let mut placement = placement(4, Balancer::ConsistentHash, "a:1;b:1");
        let picks = |placement: &mut Placement| -> Vec<_> {
            (0..200).map(|key| placement.pick(&key.to_string())).collect()
        };
        let before = picks(&mut placement);

        placement.next_server(2);
        placement.on_disconnected(2, true);

        assert!(before.contains(&Some(2)));
        for (before, after) in before.iter().zip(picks(&mut placement)) {
            assert!(after.is_some_and(|it| it != 2));
            assert!(*before == after || *before == Some(2));
        }
        placement.on_connected(2);
        assert_eq!(picks(&mut placement), before);
    }
}
