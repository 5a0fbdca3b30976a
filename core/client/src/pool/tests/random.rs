//! Seeded random runs of a pool: changes in all styles, while connections fail and requests are
//! rejected, delayed, lost, or handled after their connection has closed.

use std::collections::BTreeSet;

use super::*;
use rollcall_protocol::model::names::mix;

const SEEDS: u64 = 200;
const STEPS: usize = 400;

struct Run {
    world: World,
    random: u64,
    /// The string of each publisher that should be listed: its number, and a counter.
    desired: BTreeMap<RegistrationKey, String>,
    last_number: u64,
    /// Requests of closed connections that the registry may still handle.
    late: Vec<Vec<u8>>,
    /// The member of each registration id, and the last version that it sent.
    owners: BTreeMap<String, (usize, i64)>,
    open: BTreeSet<CallId>,
    /// The publisher number and the counter that each call on a publisher must see stored.
    promised: BTreeMap<CallId, (u64, u64)>,
    general_sends: BTreeMap<CallId, usize>,
}

fn parse(text: &str) -> (u64, u64) {
    let (number, counter) = text.split_once(' ').expect("two parts");
    (number.parse().expect("a number"), counter.parse().expect("a number"))
}

impl Run {
    fn new(seed: u64) -> Self {
        let balancers = [
            Balancer::Random,
            Balancer::LocalFirst("a".into()),
            Balancer::RoundRobin,
            Balancer::WeightedRoundRobin,
            Balancer::ConsistentHash,
        ];
        let balancer = balancers[seed as usize % balancers.len()].clone();
        Self {
            world: World::without_servers(1 + seed as usize % 4, balancer),
            random: seed << 32,
            desired: BTreeMap::new(),
            last_number: 0,
            late: Vec::new(),
            owners: BTreeMap::new(),
            open: BTreeSet::new(),
            promised: BTreeMap::new(),
            general_sends: BTreeMap::new(),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random += 1;
        (mix(self.random) % bound as u64) as usize
    }

    fn step(&mut self) {
        let member = self.below(self.world.wires.len());
        match self.below(20) {
            0..=3 => self.change(),
            4 => {
                let delivery = [Acknowledged, Oneway][self.below(2)];
                let call = self.world.submit(delivery, 1).expect("room");
                self.open.insert(call);
                self.general_sends.insert(call, 0);
            }
            5 => {
                if self.world.wires[member].is_none() {
                    self.world.pool.next_server(member);
                }
                let wire = self.world.disconnect(member);
                self.late.extend(wire.into_iter().flat_map(|it| it.requests));
            }
            6 | 7 => self.connect(member),
            8 => {
                let pause = Duration::from_millis(self.below(4_000) as u64);
                self.world.now.monotonic = self.world.now.monotonic + pause;
                self.world.pool.expire_calls(self.world.now.monotonic);
            }
            9 => drop(self.late.pop().and_then(|it| self.world.handle(&it, Answer::Accept))),
            10..=12 => self.transmit(member),
            13 => _ = self.world.serve(member, Answer::Reject),
            14..=16 => _ = self.world.serve(member, Answer::Accept),
            _ => _ = self.world.deliver(member),
        }
        self.check();
    }

    fn connect(&mut self, member: usize) {
        if self.world.wires[member].is_none() && self.world.pool.needs_server(member) {
            self.world.discover();
            self.world.connect(member);
        }
    }

    /// Adds, updates or removes a publisher, in the background, oneway, or with a call.
    fn change(&mut self) {
        let (style, index) = (self.below(3), self.below(self.desired.len() + 2));
        let delivery = if style == 0 { Oneway } else { Acknowledged };
        let existing = self.desired.iter().nth(index).map(|(key, text)| (key.clone(), parse(text)));
        let (key, (number, counter)) = existing.unwrap_or_else(|| {
            self.last_number += 1;
            (publisher(self.below(6) as u64, self.last_number), (self.last_number, 0))
        });
        let now = self.world.now.monotonic;
        if counter > 0 && self.below(3) == 0 {
            self.desired.remove(&key);
            return self.world.pool.unregister(now, &key, delivery);
        }
        let text = format!("{number} {}", counter + 1);
        assert!(self.world.publish(&key, &text, delivery));
        self.desired.insert(key.clone(), text);
        if style == 1 {
            let deadline = (self.below(2) == 0).then_some(now + 5 * SECOND);
            let call = self.world.pool.await_registration(key, deadline);
            self.open.insert(call);
            self.promised.insert(call, (number, counter + 1));
        }
    }

    /// All requests of a registration come from one member, in the order of their versions.
    fn transmit(&mut self, member: usize) {
        for bytes in self.world.transmit(member) {
            let Ok(register) = PublisherRegister::decode(frame(&bytes).0.content) else {
                continue;
            };
            let id = register.base.regist_id.expect("an id").into_owned();
            let version = register.base.version.expect("a version");
            if let Some((owner, last)) = self.owners.insert(id, (member, version)) {
                assert!(owner == member && last <= version);
            }
        }
    }

    fn check(&mut self) {
        let listed: Vec<_> = self.world.listed().into_iter().map(parse).collect();
        let counters: BTreeMap<_, _> = listed.iter().copied().collect();
        assert_eq!(counters.len(), listed.len(), "a publisher is listed twice");
        for key in self.desired.keys() {
            let members = self.world.pool.members.iter();
            assert_eq!(members.filter(|it| it.has_service(key.service())).count(), 1);
        }
        for (call, event) in self.world.pool.take_call_events() {
            let is_start = matches!(event, CallEvent::Started { .. });
            assert_eq!(self.open.insert(call), is_start, "{event:?} outside its call");
            match event {
                CallEvent::Sent { .. } => {
                    if let Some(sends) = self.general_sends.get_mut(&call) {
                        *sends += 1;
                        assert_eq!(*sends, 1, "a general request is repeated");
                    }
                }
                CallEvent::Finished(outcome) => {
                    self.open.remove(&call);
                    if let (Ok(_), Some((number, counter))) = (outcome, self.promised.get(&call)) {
                        assert!(counters.get(number) >= Some(counter), "confirmed too early");
                    }
                }
                _ => {}
            }
        }
    }

    /// Runs without faults until everything is delivered.
    fn settle(&mut self) {
        for _ in 0..6 {
            for member in 0..self.world.wires.len() {
                self.connect(member);
                self.transmit(member);
                while self.world.serve(member, Answer::Accept) || self.world.deliver(member) {
                    self.check();
                }
            }
            self.world.now.monotonic = self.world.now.monotonic + 6 * SECOND;
            self.check();
        }
        for request in std::mem::take(&mut self.late) {
            self.world.handle(&request, Answer::Accept);
        }
    }
}

#[test]
fn the_registry_converges_and_every_call_ends_once() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        run.world.pool.set_traced(seed % 3 > 0);

        (0..STEPS).for_each(|_| run.step());
        run.settle();

        let mut desired: Vec<_> = run.desired.values().map(String::as_str).collect();
        desired.sort_unstable();
        assert_eq!(run.world.listed(), desired);
        assert!(run.open.is_empty() && run.world.pool.calls.is_empty());
        let mut members = run.world.pool.members.iter();
        assert!(members.all(|member| !member.machine.has_pending_removals()));
    }
}
