//! Providers with leases that change often, send each request to any node, and give up on slow ones.
//!
//! The number of a provider's request is its value, so each list of an owner can be checked:
//!
//! - *returned*: a provider is listed from a request that precedes its confirmed deregistration.
//! - *undone*: a confirmed registration has given way to an earlier request.
//! - *dropped*: a provider is missing or unhealthy, although the cluster has confirmed its renewals in time.
//!
//! Neither the clocks nor the length of a partition exempt anything. A confirmation does not count if its node is cut off while
//! others run, or fails together with all replicas that have the write. That of a last node counts if it can know the lease's date.

mod faults;
mod schedules;

use std::time::Duration;

use rollcall_core::access::{Caller, Protocol};
use rollcall_core::leases::{LeaseReply, LeaseRequest};
use rollcall_core::limits;
use rollcall_core::virtual_connections::CallResult;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::Instance;

use super::{FrontendInput, Target};
use crate::world::SimWorld;
use crate::world::nodes::node_index;

pub(crate) use faults::run_lease_faults;
pub(crate) use schedules::{LeaseStep, run_lease_schedule};

pub(super) const FIRST_RENEWER_TICKET: u64 = 1 << 61;
/// The TTL of each `/v1` provider in seconds. The others are Nacos instances.
const TTLS: [Option<u64>; 6] = [None, Some(20), Some(900), None, Some(900), None];
const RENEWAL_INTERVAL: Duration = Duration::from_secs(4);
/// A client that gives up after one of the first two closes its connection. A later close may not arrive.
const TIMEOUTS_MS: [u64; 4] = [100, 700, 3_000, 9_000];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Put,
    End,
    Heartbeat,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    ticket: u64,
    operation: Operation,
    target: Target,
    sent_at: Instant,
    until: Instant,
}

/// A write that a node has confirmed.
#[derive(Clone, Copy, Debug)]
struct Confirmation {
    number: u32,
    operation: Operation,
    node: usize,
    at: Instant,
}

#[derive(Debug, Default)]
struct Renewer {
    /// The number of its latest change.
    number: u32,
    is_alive: bool,
    /// The number of its latest deregistration.
    ended: u32,
    awaited: Option<Attempt>,
    renews_at: Instant,
    /// A heartbeat has found no lease.
    must_register: bool,
    is_light: bool,
    /// The latest confirmations that count.
    confirmed: Vec<Confirmation>,
    /// When the latest renewal that counts was sent.
    renewed_at: Instant,
    /// It has been silent for too long since its registration was last confirmed.
    may_have_expired: bool,
    last_failure: Option<Operation>,
}

/// The providers of a world that tests leases.
#[derive(Debug, Default)]
pub(super) struct Renewers {
    all: Vec<Renewer>,
    last_ticket: u64,
    /// The chance in 1,000 that a provider changes in a tick.
    pace: u64,
    /// The nodes whose confirmations do not count.
    unheard: Vec<usize>,
    /// The services whose latest dates a last node may lack.
    unheard_services: Vec<DataInfoId>,
    /// When each provider has last sent a write.
    written_at: [Instant; TTLS.len()],
}

fn service_of(provider: usize) -> DataInfoId {
    super::service(provider % 2).id()
}

fn instance_of(provider: usize, number: u32) -> Instance {
    let instance = Instance::parse(&format!("10.4.0.{provider}:80")).expect("an address");
    // A change of the cluster must be one write too.
    let cluster = format!("c{}", number % 3).as_str().into();
    Instance { weight: number.into(), cluster, ..instance }
}

/// The silence after which a provider is unhealthy or removed.
fn timeout_of(provider: usize) -> Duration {
    TTLS[provider].map_or(limits::NACOS_HEARTBEAT_TIMEOUT, Duration::from_secs)
}

impl SimWorld {
    /// Lets each provider give up, change or renew, and checks the lists.
    fn run_renewers(&mut self) {
        let now = self.now.monotonic;
        for provider in 0..self.fleet.renewers.all.len() {
            self.give_up_if_due(provider);
            let renewers = &mut self.fleet.renewers;
            let one = &mut renewers.all[provider];
            one.may_have_expired |= now.since(one.renewed_at) >= timeout_of(provider);
            let is_busy = one.awaited.is_some();
            // A client that has given up may change its mind at once.
            let pace = renewers.pace * if one.last_failure.is_some() { 20 } else { 1 };
            if !is_busy && self.fleet.random.chance(pace) {
                let is_put = self.fleet.random.chance(600);
                self.change_renewer(provider, is_put, None);
            } else if !is_busy && one.is_alive && one.renews_at <= now {
                let is_put = one.must_register || TTLS[provider].is_some();
                let operation = if is_put { Operation::Put } else { Operation::Heartbeat };
                self.send_renewal(provider, operation, None);
            }
            self.check_renewer(provider);
        }
    }

    fn change_renewer(&mut self, provider: usize, is_put: bool, node: Option<usize>) {
        let one = &mut self.fleet.renewers.all[provider];
        (one.number, one.is_alive) = (one.number + 1, is_put);
        if !is_put {
            one.ended = one.number;
        }
        self.send_renewal(provider, if is_put { Operation::Put } else { Operation::End }, node);
    }

    /// Without a node, it picks any, and a random timeout.
    fn send_renewal(&mut self, provider: usize, operation: Operation, node: Option<usize>) {
        let (now, random) = (self.now.monotonic, &mut self.fleet.random);
        let timeout_ms = TIMEOUTS_MS[node.map_or_else(|| random.index(TIMEOUTS_MS.len()), |_| 3)];
        let node = node.unwrap_or_else(|| random.index(self.processes.len()));
        let target = self.dial_node(node);
        let renewers = &mut self.fleet.renewers;
        let one = &mut renewers.all[provider];
        (one.renews_at, one.last_failure) = (now + Duration::from_millis(100), Some(operation));
        let Ok(target) = target else {
            return;
        };
        renewers.last_ticket += 1;
        let (ticket, number) = (FIRST_RENEWER_TICKET + renewers.last_ticket, one.number);
        let until = now + Duration::from_millis(timeout_ms);
        one.awaited = Some(Attempt { ticket, operation, target, sent_at: now, until });
        if operation != Operation::Heartbeat {
            renewers.written_at[provider] = now;
        }
        let (service, instance) = (service_of(provider), instance_of(provider, number));
        let name = provider.to_string();
        let request = match (operation, TTLS[provider].map(Duration::from_secs)) {
            (Operation::End, Some(_)) => LeaseRequest::end_provider(service, &name),
            (_, Some(ttl)) => {
                LeaseRequest::put_provider(service, &name, &instance.to_string(), ttl)
            }
            (Operation::End, None) => LeaseRequest::end_instance(service, &instance),
            (Operation::Put, None) => LeaseRequest::put_instance(service, &instance),
            (Operation::Heartbeat, None) => {
                LeaseRequest::renew_instance(service, &instance, !one.is_light)
            }
        };
        self.log(|| {
            format!("r{provider} sends {operation:?} {number} to n{} as {ticket}", node + 1)
        });
        let caller = Caller::anonymous(([10, 4, 0, provider as u8], 0).into(), Protocol::NacosHttp);
        self.send_to(target, FrontendInput::Lease { ticket, caller, request });
    }

    fn give_up_if_due(&mut self, provider: usize) {
        let (now, one) = (self.now.monotonic, &self.fleet.renewers.all[provider]);
        let Some(attempt) = one.awaited.filter(|it| it.until <= now || !self.is_alive(it.target))
        else {
            return;
        };
        self.fleet.renewers.all[provider].awaited = None;
        let waited_ms = now.since(attempt.sent_at).as_millis() as u64;
        let is_seen = waited_ms <= limits::LEASE_RETRY_AGE_MS_MAX || self.fleet.random.chance(500);
        if is_seen && self.is_alive(attempt.target) {
            let Target { node, core, .. } = attempt.target;
            self.frontend(node, core).table.host.abandoned.insert(attempt.ticket);
        }
    }

    /// `is_cut_off` if the node refuses renewals.
    pub(super) fn on_renewer_response(
        &mut self,
        ticket: u64,
        result: &CallResult,
        is_cut_off: bool,
    ) {
        let (now, renewers) = (self.now.monotonic, &mut self.fleet.renewers);
        let awaits_it = |one: &Renewer| one.awaited.is_some_and(|it| it.ticket == ticket);
        let Some(provider) = renewers.all.iter().position(awaits_it) else {
            return;
        };
        let one = &mut renewers.all[provider];
        let attempt = one.awaited.take().expect("it was just found");
        let (operation, node) = (attempt.operation, attempt.target.node);
        let reply = match result {
            Ok(rollcall_core::virtual_connections::Reply::Lease(reply)) => Some(*reply),
            _ => None,
        };
        let is_renewal =
            matches!(reply, Some(LeaseReply::Renewed { .. } | LeaseReply::FullHeartbeatDue { .. }));
        let counts = !renewers.unheard.contains(&node)
            && !renewers.unheard_services.contains(&service_of(provider));
        if reply == Some(LeaseReply::Unknown) && operation == Operation::Heartbeat {
            one.must_register = true;
        } else if reply.is_some() && !(is_renewal && is_cut_off) {
            (one.renews_at, one.last_failure) = (now + RENEWAL_INTERVAL, None);
            one.is_light = !matches!(reply, Some(LeaseReply::FullHeartbeatDue { .. }));
            one.must_register &= operation != Operation::Put;
            if counts {
                one.on_confirmed(attempt, now);
            }
        }
        self.log(|| format!("r{provider} gets {result:?} for {ticket}, which counts: {counts}"));
    }

    /// The instance of a provider in the list of its owner. `None` unless that may serve it.
    fn owners_instances(&self, provider: usize) -> Option<Vec<Instance>> {
        let service = service_of(provider);
        let table = self.meta.table()?;
        let row = table.row(self.scenario.slots.slot_of(service.ring_hash()));
        let is_heard = |node| self.is_running(node) && !self.fleet.renewers.unheard.contains(&node);
        if !row.holders().take(2).map(node_index).all(is_heard) || !row.is_complete {
            return None;
        }
        let shard = self.shard_of(&service).filter(|shard| shard.is_complete(&service))?;
        let publishers = shard.datum(&service).into_iter().flat_map(|it| it.publishers().iter());
        let texts = publishers.flat_map(|publisher| publisher.boxes.texts().flatten());
        let instances = texts.filter_map(|text| Instance::parse(&text.to_string_lossy()));
        let ip = instance_of(provider, 0).ip;
        Some(instances.filter(|instance| instance.ip == ip).collect())
    }

    fn check_renewer(&mut self, provider: usize) {
        let Some(instances) = self.owners_instances(provider) else {
            return;
        };
        let one = &self.fleet.renewers.all[provider];
        // An isolated node delivers its writes when the owner can take them.
        let is_due = |it: &&Confirmation| !self.may_hold_writes(it.node);
        let Some(last) = one.confirmed.last().filter(is_due) else {
            return;
        };
        let listed = instances.first();
        let is_earlier = listed.is_some_and(|it| it.weight < last.number.into());
        let must_stay =
            last.operation == Operation::Put && one.ended < last.number && !one.may_have_expired;
        let fault = match last.operation {
            _ if instances.len() > 1 => "is listed twice",
            Operation::End if is_earlier => "has returned",
            _ if is_earlier => "is undone",
            _ if must_stay && !listed.is_some_and(|it| it.healthy) => "is dropped",
            _ => return,
        };
        self.report(format!("a lease {fault}: r{provider} is {instances:?} for {one:?}"));
    }

    fn may_hold_writes(&self, node: usize) -> bool {
        self.processes[node].as_ref().is_some_and(|process| {
            let was_ready = |at| self.now.monotonic.since(at) > Duration::from_secs(2);
            self.fleet.renewers.unheard.is_empty() && !process.ready_since.is_some_and(was_ready)
        })
    }

    /// After the faults, exactly the living providers are listed.
    fn check_renewers_settled(&mut self) {
        for provider in 0..self.fleet.renewers.all.len() {
            let one = &self.fleet.renewers.all[provider];
            let listed = self.owners_instances(provider);
            let may_linger = timeout_of(provider) > Duration::from_secs(60) && !one.is_alive;
            let healthy = listed.as_ref().map(|it| Vec::from_iter(it.iter().map(|it| it.healthy)));
            if healthy != Some(Vec::from_iter(one.is_alive.then_some(true))) && !may_linger {
                self.report(format!("a lease is unsettled: r{provider} is {listed:?} for {one:?}"));
            }
        }
    }
}

impl Renewer {
    fn on_confirmed(&mut self, attempt: Attempt, now: Instant) {
        let Attempt { operation, target, sent_at, .. } = attempt;
        self.renewed_at = sent_at;
        if operation != Operation::Heartbeat {
            self.may_have_expired = false;
            self.confirmed.retain(|it| now.since(it.at) < limits::LEASE_OUTBOX_TIME);
            self.confirmed.push(Confirmation {
                number: self.number,
                operation,
                node: target.node,
                at: now,
            });
        }
    }
}
