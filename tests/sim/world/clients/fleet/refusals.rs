//! gRPC clients on two nodes compete for a short list, with overlapping batches that share addresses.
//! After each round, the list must have the instances of each client's last accepted call, and no others.
//! It must never have had an instance of a refused call.
//! That also holds for batches that keep some instances, while links break and the owner crashes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::digest::ClaimDigest;
use rollcall_core::access::{Caller, Guard, Protocol};
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::Instance;
use rollcall_protocol::refusal::RefusalKind;
use rollcall_protocol::support::tables::Seed;

use super::frontend::{FrontendInput, address_of};
use super::{Delivery, Target};
use crate::world::nodes::SimWorld;
use crate::world::{Scenario, TICK};

const LIST_BYTES_MAX: usize = 64 << 10;
/// The list has room for three instances of this size.
const LARGE_BYTES: usize = 18_000;
const NODE_OF_CLIENT: [usize; 4] = [0, 0, 0, 1];
const ROUNDS: usize = 25;
const CALLS_PER_ROUND: usize = 6;
const ROUND_TIME: Duration = Duration::from_secs(6);

struct Contender {
    target: Target,
    id: ConnectId,
    accepted: Vec<Instance>,
}

/// The host and the weight of each instance.
type Listed = Vec<(String, f64)>;

/// Builds the next batch of the client with this number.
type BatchSource = fn(&mut SimWorld, usize, &Contender) -> Vec<Instance>;

pub(crate) fn run_refusals(seed: u64) -> Result<(), String> {
    run_rounds(seed, |world, number, _| world.random_batch(number))
}

/// Like [`run_refusals`], with batches that repeat accepted instances.
pub(crate) fn run_partial_refusals(seed: u64) -> Result<(), String> {
    run_rounds(seed, SimWorld::partial_batch)
}

/// The clients use the nodes that do not own the service at first. Their batches always fit.
pub(crate) fn run_batch_faults(seed: u64) -> Result<(), String> {
    let mut world = settled_world(seed)?;
    let (owner, _) = world.owner_of(&world.fleet.services[0]).expect("it is up");
    let nodes = NODE_OF_CLIENT.map(|it| (owner + 1 + it) % 3);
    let mut clients = nodes.map(|node| world.open_contender(node));
    for round in 0..6 {
        world.contend(&mut clients, SimWorld::small_batch, |world| match round {
            2 => world.cut(owner, nodes[2]),
            3 => world.cut(owner, nodes[3]),
            4 => world.crash(owner).is_host_up = true,
            _ => {}
        })?;
        // The slot may still be moving.
        if round < 4 {
            world.check_contenders(&clients);
        }
    }
    world.contend(&mut clients, SimWorld::small_batch, |_| {})?;
    world.check_contenders(&clients);
    let before = world.listed_claims();
    world.contend(&mut clients, |_, _, client| client.accepted.clone(), |_| {})?;
    if world.listed_claims() != before {
        world.report("an unchanged batch was stored again".to_owned());
    }
    world.verdict()
}

fn settled_world(seed: u64) -> Result<SimWorld, String> {
    let scenario = Scenario::three_nodes();
    let mut world = SimWorld::empty(scenario, seed, Seed(seed));
    world.list_bytes_max = LIST_BYTES_MAX;
    world.fixed_skews_ms = Some(vec![0; scenario.nodes]);
    world.populate(scenario.nodes);
    world.calm = true;
    (0..750).try_for_each(|_| world.tick(2 * TICK))?;
    Ok(world)
}

fn run_rounds(seed: u64, source: BatchSource) -> Result<(), String> {
    let mut world = settled_world(seed)?;
    let mut clients = NODE_OF_CLIENT.map(|node| world.open_contender(node));
    for _ in 0..ROUNDS {
        world.contend(&mut clients, source, |_| {})?;
        world.check_contenders(&clients);
    }
    world.verdict()
}

impl SimWorld {
    fn open_contender(&mut self, node: usize) -> Contender {
        let (target, peer) = (self.dial_node(node).expect("it is up"), address_of(node, 4_000));
        let id = self.frontend(node, target.core).table.open_grpc(peer, peer);
        Contender { target, id, accepted: Vec::new() }
    }

    /// Runs one round with a fault while its calls are under way, and records the accepted calls.
    fn contend(
        &mut self,
        clients: &mut [Contender],
        source: BatchSource,
        fault: impl FnOnce(&mut Self),
    ) -> Result<(), String> {
        clients.iter().for_each(|it| self.send_to(it.target, FrontendInput::HealthCheck(it.id)));
        let (mut calls, mut ever_listed) = (Vec::new(), Vec::new());
        for _ in 0..CALLS_PER_ROUND {
            let client = self.fleet.random.index(clients.len());
            self.fleet.last_ticket += 1;
            let batch = source(self, client, &clients[client]);
            self.send_batch(&clients[client], &batch);
            calls.push((self.fleet.last_ticket, client, batch));
            if self.fleet.random.chance(300) {
                self.tick_and_watch(&mut ever_listed)?;
            }
        }
        fault(self);
        let ends_at = self.now.monotonic + ROUND_TIME;
        while self.now.monotonic < ends_at {
            self.tick_and_watch(&mut ever_listed)?;
        }
        let results = BTreeMap::from_iter(self.fleet.inbox.drain(..).filter_map(|it| match it {
            Delivery::Response(ticket, result, _) => Some((ticket, result)),
            _ => None,
        }));
        for (ticket, client, batch) in calls {
            let result = results.get(&ticket);
            self.log(|| format!("contender {client} gets {result:?} for {:?}", versions(&batch)));
            match result {
                Some(Ok(_)) => clients[client].accepted = batch,
                Some(Err(it)) if matches!(it.kind, RefusalKind::Busy | RefusalKind::TooLarge) => {
                    let weight = 1_000.0 + ticket as f64;
                    let was_listed =
                        ever_listed.iter().flat_map(|it| &it.1).any(|it| it.1 == weight);
                    if was_listed {
                        self.report(format!("a part of the refused call {ticket} was listed"));
                    }
                }
                _ => self
                    .report(format!("call {ticket} is neither accepted nor refused: {result:?}")),
            }
        }
        Ok(())
    }

    /// Records each version of the owner's list.
    fn tick_and_watch(&mut self, lists: &mut Vec<(DatumVersion, Listed)>) -> Result<(), String> {
        self.tick(TICK)?;
        let service = &self.fleet.services[0];
        if let Some(datum) = self.shard_of(service).and_then(|it| it.datum(service))
            && lists.last().is_none_or(|(version, _)| *version != datum.version())
        {
            lists.push((datum.version(), self.listed_instances()));
        }
        Ok(())
    }

    fn partial_batch(&mut self, number: usize, client: &Contender) -> Vec<Instance> {
        let changed = self.random_batch(number);
        self.keep_some(client, changed)
    }

    /// The weight of each instance identifies the call.
    fn random_batch(&mut self, client: usize) -> Vec<Instance> {
        let (random, weight) = (&mut self.fleet.random, 1_000.0 + self.fleet.last_ticket as f64);
        let sizes = BTreeMap::from_iter((0..random.below(4)).map(|_| match random.below(6) {
            0 => ("oversized".to_owned(), LIST_BYTES_MAX),
            number @ 1..3 => (format!("shared-{number}"), 1),
            number => (format!("own-{client}-{number}"), [1, LARGE_BYTES][random.index(2)]),
        }));
        let texts =
            sizes.into_iter().map(|(host, bytes)| format!("{host}:1?k={}", "v".repeat(bytes)));
        texts.map(|it| Instance { weight, ..Instance::parse(&it).expect("an instance") }).collect()
    }

    /// At least two instances, which no other client has. The first never changes.
    fn small_batch(&mut self, number: usize, client: &Contender) -> Vec<Instance> {
        let (other, ticket) = (1 + self.fleet.random.below(4), self.fleet.last_ticket);
        let instances = [(0, 1.0), (other, 1_000.0 + ticket as f64)].map(|(host, weight)| {
            let text = format!("own-{number}-{host}:1");
            Instance { weight, ..Instance::parse(&text).expect("an instance") }
        });
        self.keep_some(client, instances.into())
    }

    /// Adds most of the client's other instances to a batch, unchanged.
    fn keep_some(&mut self, client: &Contender, mut batch: Vec<Instance>) -> Vec<Instance> {
        for kept in &client.accepted {
            if batch.iter().all(|it| it.ip != kept.ip) && self.fleet.random.chance(700) {
                batch.push(kept.clone());
            }
        }
        batch
    }

    /// The digest of the owner's list. It covers the time of each registration.
    fn listed_claims(&self) -> Option<ClaimDigest> {
        let service = &self.fleet.services[0];
        let datum = self.shard_of(service)?.datum(service)?;
        Some(datum.publishers().iter().map(Arc::as_ref).collect())
    }

    fn send_batch(&mut self, client: &Contender, batch: &[Instance]) {
        let Contender { target, id, .. } = *client;
        let caller = Caller::anonymous(address_of(target.node, 4_000), Protocol::NacosGrpc);
        let grant =
            Guard::default().authorize(&caller, Permission::Publish, &self.fleet.services[0]);
        let (now, ticket) = (self.now_at(target.node), self.fleet.last_ticket);
        let table = &mut self.frontend(target.node, target.core).table;
        table.set_time(now);
        table.set_instances(id, &grant.expect("there are no keys"), batch, ticket);
        self.send_to(target, FrontendInput::HealthCheck(id));
    }

    fn listed_instances(&self) -> Listed {
        let service = &self.fleet.services[0];
        let datum = self.shard_of(service).and_then(|it| it.datum(service));
        let publishers = datum.into_iter().flat_map(|it| it.publishers().iter());
        let texts = publishers.flat_map(|it| it.boxes.texts().flatten());
        let listed = Vec::from_iter(texts.filter_map(|it| Instance::parse(&it.to_string_lossy())));
        versions(&listed)
    }

    fn check_contenders(&mut self, clients: &[Contender]) {
        let listed = self.listed_instances();
        let accepted = Vec::from_iter(clients.iter().flat_map(|it| versions(&it.accepted)));
        if listed.iter().any(|it| !accepted.contains(it))
            || accepted.iter().any(|(host, _)| listed.iter().all(|it| it.0 != *host))
        {
            self.report(format!("{listed:?} are listed, but {accepted:?} were accepted"));
        }
    }
}

fn versions(instances: &[Instance]) -> Listed {
    instances.iter().map(|it| (it.ip.clone(), it.weight)).collect()
}
