//! Tests of the placeholders, by example and over random moves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::{Instance, placeholder};

use super::{ListedInstance, Mirror, hold};
use crate::limits;

const HOST: &str = "10.0.0.1:80";
const UNHEALTHY: &str = "10.0.0.1:80?nacos.healthy=false";
const GRACE: Duration = Duration::from_secs(60);

fn at(seconds: u64) -> Instant {
    Instant::default() + Duration::from_secs(seconds)
}

fn shop() -> DataInfoId {
    DataInfoId::new("shop", "", "")
}

fn listed(is_placeholder: bool) -> ListedInstance {
    let instance = Instance::parse(HOST).unwrap();
    ListedInstance {
        placeholder: is_placeholder.then(|| placeholder::name(&instance, 0)),
        instance,
    }
}

/// Shows the mirror a list of Nacos, and returns the TTL and the health of each request.
fn round(mirror: &mut Mirror, seconds: u64, texts: &[&str]) -> Vec<(u64, bool)> {
    let instances = Vec::from_iter(texts.iter().filter_map(|it| Instance::parse(it)));
    mirror.on_nacos(at(seconds), &BTreeMap::from([(&shop(), &instances[..])]));
    let due = mirror.due(at(seconds));
    due.iter().for_each(|it| mirror.on_sent(at(seconds), it));
    due.iter().map(|it| (it.ttl.as_secs(), it.instance.healthy)).collect()
}

#[test]
fn an_instance_that_leaves_nacos_or_turns_unhealthy_stays_for_the_grace_period() {
    for (later, end, last) in [(&[][..], 49, (1, true)), (&[UNHEALTHY][..], 29, (80, false))] {
        let mut mirror = Mirror::new(GRACE);
        assert_eq!(round(&mut mirror, 0, &[HOST]), [(80, true)]);
        assert_eq!(round(&mut mirror, 1, later), []);
        assert_eq!(round(&mut mirror, end - 1, later), [(80, true)]);
        assert_eq!(round(&mut mirror, end, later), [last]);
    }
}

#[test]
fn a_provider_that_moved_and_stopped_returns_only_by_registering_in_nacos_again() {
    let mut mirror = Mirror::new(GRACE);
    round(&mut mirror, 0, &[HOST]);
    mirror.on_rollcall(at(1), &shop(), &[listed(true), listed(false)]);
    assert_eq!(round(&mut mirror, 1, &[HOST]), [(1, true)]);

    mirror.on_rollcall(at(2), &shop(), &[]);

    assert_eq!(round(&mut mirror, 15, &[HOST]), []);
    assert_eq!(round(&mut mirror, 35, &[UNHEALTHY]), []);
    assert_eq!(round(&mut mirror, 36, &[]), []);
    assert_eq!(round(&mut mirror, 37, &[HOST]), [(80, true)]);
}

#[test]
fn a_provider_that_stays_healthy_in_nacos_gets_its_placeholder_back() {
    let mut mirror = Mirror::new(GRACE);
    round(&mut mirror, 0, &[HOST]);
    mirror.on_stopped(at(1), &shop(), HOST.parse().unwrap());
    assert_eq!(round(&mut mirror, 1, &[HOST]), [(1, true)]);
    assert_eq!(round(&mut mirror, 31, &[HOST]), [(80, true)]);
}

#[test]
fn placeholders_are_adopted_and_a_lost_one_is_sent_again() {
    let mut mirror = Mirror::new(GRACE);
    mirror.adopt(at(0), &shop(), &[listed(true)]);
    assert_eq!(round(&mut mirror, 0, &[]), [(80, true)]);
    mirror.on_rollcall(at(1), &shop(), &[]);
    assert_eq!(round(&mut mirror, 1, &[]), [(80, true)]);
}

#[test]
fn each_ephemeral_instance_of_an_address_has_a_placeholder() {
    let texts = [HOST, "10.0.0.1:80?v=2", "10.0.0.2:80?nacos.ephemeral=false"];
    assert_eq!(round(&mut Mirror::new(GRACE), 0, &texts).len(), 2);
}

#[test]
fn placeholders_are_renewed_for_as_long_as_their_list_is_unread() {
    let mut mirror = Mirror::new(GRACE);
    mirror.adopt(at(0), &shop(), &[listed(true)]);
    mirror.on_partial_nacos(at(1), &BTreeMap::new(), |_| false);

    assert_eq!(round(&mut mirror, 1_000, &[]), [(80, true)]);
    assert_eq!(round(&mut mirror, 1_048, &[]), [(1, true)]);
}

#[test]
fn a_provider_that_goes_back_to_nacos_has_a_placeholder_at_once() {
    let mut mirror = Mirror::new(GRACE);
    mirror.on_rollcall(at(0), &shop(), &[listed(false)]);
    round(&mut mirror, 1, &[]);
    mirror.on_rollcall(at(100), &shop(), &[]);
    assert_eq!(round(&mut mirror, 100, &[HOST]), [(80, true)]);
    assert_eq!(round(&mut mirror, 101, &[HOST]), []);

    mirror.on_stopped(at(102), &shop(), HOST.parse().unwrap());

    assert_eq!(mirror.due(at(102)), []);
    assert_eq!(round(&mut mirror, 120, &[HOST]), [(80, true)]);
}

#[test]
fn an_address_is_lost_from_the_end_of_its_last_placeholder_until_it_registers() {
    let mut mirror = Mirror::new(GRACE);
    round(&mut mirror, 0, &[HOST, HOST]);
    round(&mut mirror, 1, &[HOST]);
    round(&mut mirror, 60, &[]);
    assert_eq!(mirror.progress().lost, []);

    round(&mut mirror, 120, &[]);
    assert_eq!(mirror.progress().lost, [(shop(), HOST.parse().unwrap())]);

    mirror.on_rollcall(at(121), &shop(), &[listed(false)]);
    assert_eq!(mirror.progress().lost, []);
}

#[test]
fn stops_and_deploys_before_the_switch_are_not_lost() {
    let [stops, old, new] = ["10.0.0.2:80", "10.0.0.3:80", "10.0.0.4:80"];
    for (has_arrival, expected) in [(true, &[new][..]), (false, &[HOST, new][..])] {
        let mut mirror = Mirror::new(GRACE);
        round(&mut mirror, 0, &[HOST, stops, old]);
        round(&mut mirror, 1, &[HOST, old]);
        round(&mut mirror, 60, &[HOST, old]);
        assert_eq!((mirror.placeholder_count(), mirror.progress().lost.len()), (2, 0));
        assert_eq!(mirror.progress().stopped, [(shop(), stops.parse().unwrap())]);

        // The switch follows a deploy at once.
        round(&mut mirror, 61, &[HOST, new]);
        round(&mut mirror, 62, &[]);
        if has_arrival {
            mirror.on_rollcall(at(63), &shop(), &[listed(false)]);
        }
        round(&mut mirror, 120, &[]);

        let lost = mirror.progress().lost;
        assert_eq!(Vec::from_iter(lost.iter().map(|it| it.1.to_string())), expected);
    }
}

#[test]
fn a_new_provider_leaves_those_named_that_have_not_returned() {
    let mut mirror = Mirror::new(GRACE);
    round(&mut mirror, 0, &[HOST]);
    round(&mut mirror, 1, &[]);
    round(&mut mirror, 60, &[]);
    round(&mut mirror, 61, &["10.0.0.2:80"]);
    assert_eq!(mirror.progress().stopped, [(shop(), HOST.parse().unwrap())]);

    mirror.on_rollcall(at(62), &shop(), &[listed(false)]);
    assert_eq!(mirror.progress().stopped, []);
}

#[test]
fn an_instance_of_a_partly_moved_service_is_lost_although_others_run_in_nacos() {
    let mut mirror = Mirror::new(GRACE);
    round(&mut mirror, 0, &[HOST, "10.0.0.2:80"]);
    mirror.on_rollcall(at(1), &shop(), &[listed(false)]);
    for seconds in [1, 60] {
        round(&mut mirror, seconds, &["10.0.0.3:80"]);
    }
    assert_eq!(mirror.progress().lost, [(shop(), "10.0.0.2:80".parse().unwrap())]);
}

#[test]
fn the_placeholder_of_a_stopped_provider_ends_before_that_of_a_moved_one() {
    for stopped in ["10.0.0.1:79", "10.0.0.1:81"] {
        let mut mirror = Mirror::new(GRACE);
        round(&mut mirror, 0, &[HOST, stopped]);
        round(&mut mirror, 1, &[]);
        mirror.on_rollcall(at(50), &shop(), &[listed(false)]);

        let due = mirror.due(at(50));

        assert!(due.len() == 2 && due[0].is_last());
        assert_eq!(due[1].instance.port, 80);
    }
}

#[test]
fn the_copy_of_a_persistent_instance_has_not_moved() {
    let (mut mirror, mut copy) = (Mirror::new(GRACE), listed(false));
    copy.instance.ephemeral = false;
    mirror.on_rollcall(at(0), &shop(), &[copy]);
    assert_eq!(mirror.progress().moved, 0);
}

#[test]
fn the_oldest_lost_address_is_forgotten_at_the_limit() {
    let mut mirror = Mirror::new(GRACE);
    round(&mut mirror, 0, &[HOST]);
    round(&mut mirror, 1, &[]);
    round(&mut mirror, 60, &[]);
    for number in 0..limits::IMPORT_LOST_INSTANCES_MAX {
        let id = DataInfoId::new(&number.to_string(), "", "");
        mirror.adopt(at(61), &id, &[listed(true)]);
    }
    for seconds in [61, 120, 121] {
        round(&mut mirror, seconds, &[]);
    }

    let lost = mirror.progress().lost;
    assert_eq!(lost.len(), limits::IMPORT_LOST_INSTANCES_MAX);
    assert!(lost.iter().all(|(id, _)| *id != shop()));
}

#[derive(Clone, Copy, PartialEq)]
enum ProviderPlace {
    Nowhere,
    Nacos,
    Rollcall,
}

/// Providers, told apart by their ports, and what the mirror has been shown of them.
struct RandomMove {
    seed: u64,
    random: u64,
    mirror: Mirror,
    places: BTreeMap<u16, ProviderPlace>,
    /// The second at which the running read of Nacos ends, and its result.
    reading: (u64, Vec<Instance>),
    /// The first of the consecutive lists that lacked a provider.
    missing_since: BTreeMap<u16, Instant>,
    /// The providers that have been in Rollcall since their placeholder was last renewed.
    arrived: BTreeSet<u16>,
    /// The missing providers after which a new one has started in Nacos while none was in Rollcall.
    succeeded: BTreeSet<u16>,
    /// The placeholders that Rollcall has.
    held: BTreeMap<u16, ListedInstance>,
}

impl RandomMove {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            random: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1,
            mirror: Mirror::new(Duration::from_secs(5 + seed % 26)),
            places: (1..=3).map(|port| (port, ProviderPlace::Nacos)).collect(),
            reading: (0, Vec::new()),
            missing_since: BTreeMap::new(),
            arrived: BTreeSet::new(),
            succeeded: BTreeSet::new(),
            held: BTreeMap::new(),
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random % bound
    }

    fn instances(&self, place: ProviderPlace) -> Vec<Instance> {
        let there = self.places.iter().filter(|(_, it)| **it == place);
        there.map(|(port, _)| Instance::parse(&format!("10.0.0.1:{port}")).unwrap()).collect()
    }

    fn move_provider(&mut self) {
        let place = match self.below(15) {
            0 => ProviderPlace::Nowhere,
            1 => ProviderPlace::Nacos,
            2 => ProviderPlace::Rollcall,
            _ => return,
        };
        let port = 1 + u16::try_from(self.below(3)).unwrap();
        self.places.insert(port, place);
    }

    fn read_rollcall(&mut self, now: Instant) {
        let mut listed = Vec::from_iter(self.held.values().cloned());
        for instance in self.instances(ProviderPlace::Rollcall) {
            self.arrived.insert(instance.port);
            listed.push(ListedInstance { placeholder: None, instance });
        }
        self.mirror.on_rollcall(now, &shop(), &listed);
    }

    fn read_nacos(&mut self, second: u64, has_faults: bool) {
        if has_faults && second < self.reading.0 {
            return;
        }
        let is_slow = self.below(10) == 0;
        let delay = u64::from(is_slow) * self.below(3 * self.mirror.grace.as_secs());
        let next = (second + delay, self.instances(ProviderPlace::Nacos));
        let (_, instances) = std::mem::replace(&mut self.reading, next);
        let (now, id) = (at(second), shop());
        if has_faults && self.below(4) == 0 {
            self.mirror.on_partial_nacos(now, &BTreeMap::new(), |_| false);
            return;
        }
        for &port in self.places.keys() {
            self.missing_since.entry(port).or_insert(now);
        }
        for instance in &instances {
            self.missing_since.remove(&instance.port);
            self.succeeded.remove(&instance.port);
        }
        let before = self.mirror.progress();
        let known = [before.waiting, before.lost, before.stopped].concat();
        let lists = BTreeMap::from([(&id, &instances[..])]);
        let [first, repeated] = [(); 2].map(|()| {
            self.mirror.on_nacos(now, &lists);
            (self.mirror.due(now), self.mirror.progress())
        });
        assert_eq!(first, repeated, "seed {}", self.seed);
        let has_new_provider = first.1.waiting.iter().any(|it| !known.contains(it));
        if has_new_provider && self.instances(ProviderPlace::Rollcall).is_empty() {
            self.succeeded.extend(self.missing_since.keys());
        }
    }

    fn runs_only_in_nacos(&self, due: &[super::PlaceholderLease]) -> bool {
        let waiting = self.mirror.progress().waiting;
        let is_running = |port: &u16| {
            !self.missing_since.contains_key(port)
                && waiting.iter().any(|it| it.1.to_string().ends_with(&format!(":{port}")))
                && !due.iter().any(|it| it.is_last() && it.instance.port == *port)
        };
        self.instances(ProviderPlace::Rollcall).is_empty() && self.places.keys().any(is_running)
    }

    fn send(&mut self, now: Instant, has_faults: bool) {
        let (seed, grace, due) = (self.seed, self.mirror.grace, self.mirror.due(now));
        for (port, &since) in &self.missing_since {
            let ends = due.iter().any(|it| it.is_last() && it.instance.port == *port);
            let is_overdue = self.held.contains_key(port) && now.since(since) >= hold(grace);
            assert!(ends || !is_overdue, "seed {seed}: {port} ends late");
        }
        let runs_only_in_nacos = self.runs_only_in_nacos(&due);
        for lease in due {
            if has_faults && self.below(4) == 0 {
                continue;
            }
            self.mirror.on_sent(now, &lease);
            let port = lease.instance.port;
            let has_arrived = self.arrived.remove(&port);
            if !lease.is_last() {
                assert!(lease.instance.healthy && lease.ttl > grace, "seed {seed}");
                let listed =
                    ListedInstance { placeholder: Some(lease.name), instance: lease.instance };
                self.held.insert(port, listed);
                continue;
            }
            self.held.remove(&port);
            let address = format!("10.0.0.1:{port}").parse().unwrap();
            let (progress, ended) = (self.mirror.progress(), (shop(), address));
            let named = (progress.lost.contains(&ended), progress.stopped.contains(&ended));
            if has_arrived && named == (false, false) {
                continue;
            }
            let is_stop = runs_only_in_nacos || self.succeeded.contains(&port);
            assert_eq!(named, (!is_stop, is_stop), "seed {seed}: {port}");
            let since = self.missing_since.get(&port);
            let is_gone = since.is_some_and(|&it| now.since(it) >= hold(grace));
            assert!(is_gone, "seed {seed}: {port} ends early");
        }
    }
}

#[test]
fn placeholders_follow_the_providers_through_slow_failing_and_repeated_rounds() {
    for seed in 0..500 {
        let mut world = RandomMove::new(seed);
        for second in 0..140 {
            let has_faults = second < 100;
            if has_faults {
                world.move_provider();
            }
            world.read_rollcall(at(second));
            world.read_nacos(second, has_faults);
            world.send(at(second), has_faults);
        }

        let progress = world.mirror.progress();
        let held = Vec::from_iter(world.held.values().map(|it| it.instance.clone()));
        assert_eq!(held, world.instances(ProviderPlace::Nacos), "seed {seed}");
        assert_eq!(progress.waiting.len(), held.len(), "seed {seed}");
        let moved = world.instances(ProviderPlace::Rollcall);
        assert_eq!(progress.moved, moved.len(), "seed {seed}");
        for living in held.iter().chain(&moved).filter_map(super::address_of) {
            assert!(
                progress.lost.iter().chain(&progress.stopped).all(|it| it.1 != living),
                "seed {seed}"
            );
        }
    }
}
