//! Access keys and connection limits. In a world with keys, the applications have a key that stays.
//! Some *guests* have one that an operator removes or rotates, and restores, at any time, also during faults.
//!
//! The guests are a Bolt client that sends bursts, a gRPC client, and more leases from one address than
//! its limit allows. All register again and again. They must leave the list with their key and return
//! with it, and the checks of all other clients must not notice.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use rollcall_cluster::admission::connections::ConnectionLimits;
use rollcall_core::access::{Caller, Principal, Protocol};
use rollcall_core::leases::LeaseRequest;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::virtual_connections::{CallResult, VirtualConnections};
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, AdminRole, Permission, Proof};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::names::{ConnectId, DataInfoId};
use rollcall_protocol::nacos::{Instance, NacosService};

use super::checks::{GRACE_TIME, SETTLE_TIME};
use super::frontend::{FrontendInput, VirtualSockets};
use super::{Reach, Target};
use crate::world::bolt::BoltPeer;
use crate::world::clients::declared;
use crate::world::nodes::SimWorld;
use crate::world::sockets::request_event;

pub(super) const FLEET_KEY: &str = "fleet";
const GUEST_KEY: &str = "guest";
/// The ticket of every call of a guest.
pub(super) const GUEST_TICKET: u64 = u64::MAX;
pub(super) const ADDRESS: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 3, 0, 1)), 4_000);
/// The limit of that address on each node.
const LEASES_PER_NODE_MAX: usize = 1;
const REGISTRATION_INTERVAL: Duration = Duration::from_secs(5);
const LEASE_TTL: Duration = Duration::from_secs(20);
/// More requests than admission control starts in one turn.
const BURST: usize = 150;

/// The state of all guests.
#[derive(Default)]
pub(super) struct Guests {
    has_key: bool,
    /// The next end of their access replaces their secret, and keeps the key.
    is_rotation_next: bool,
    key_changed_at: Instant,
    key_changes_at: Instant,
    register_at: Instant,
    bolt: Option<(Target, ConnectId)>,
    grpc: Option<(Target, ConnectId)>,
    /// The version of the Bolt client's registration.
    version: i64,
}

/// A registration of a guest at a front end.
pub(in crate::world) enum GuestCall {
    Grpc(ConnectId),
    /// The lease with this number.
    Lease(usize),
}

/// The holder of the key with this name.
pub(super) fn principal(name: &str) -> Principal {
    Principal::key(name, 1).with_proof(Proof::Secret(1))
}

fn key_for(services: &str) -> AccessKey {
    AccessKey::new(vec![services.into()], vec![services.into()], AdminRole::Nothing, 1)
        .with_config(vec!["*".into()], Vec::new())
}

fn guest_service() -> DataInfoId {
    NacosService { name: "guests".to_owned(), ..super::service(0) }.id()
}

impl GuestCall {
    pub(super) fn start(self, table: &mut VirtualConnections<VirtualSockets>) {
        let caller = Caller::new(Some(principal(GUEST_KEY)), ADDRESS, Protocol::V1);
        let service = guest_service();
        match self {
            Self::Lease(number) => {
                let request =
                    LeaseRequest::put_provider(service, &number.to_string(), "lease", LEASE_TTL);
                table.lease(&caller, request, GUEST_TICKET);
            }
            Self::Grpc(id) => {
                let instance = Instance::parse("10.3.0.1:80").expect("an address");
                table.mark_active(id);
                match table.guard().authorize(&caller, Permission::Publish, &service) {
                    Ok(grant) => table.set_instances(id, &grant, &[instance], GUEST_TICKET),
                    Err(_) => table.on_denied(id, &caller, Permission::Publish, &service),
                }
            }
        }
    }
}

impl SimWorld {
    pub(in crate::world) fn connection_limits(&self) -> ConnectionLimits {
        let of_guests =
            self.scenario.has_keys.then(|| (ADDRESS.ip().to_string().into(), LEASES_PER_NODE_MAX));
        ConnectionLimits {
            overrides: of_guests.into_iter().collect(),
            ..ConnectionLimits::default()
        }
    }

    /// Stores the key with this name for the services that match a pattern, or removes it.
    pub(in crate::world) fn set_key(&mut self, name: &str, services: Option<&str>) {
        self.log(|| format!("the key {name} may use {services:?}"));
        let data_info_id = AccessKey::id(name);
        let version = self.next_number().cast_signed();
        let Some(services) = services else {
            return self.commit_setting(MetaCommand::Remove { data_info_id, version });
        };
        let value = key_for(services).value();
        self.commit_setting(MetaCommand::Put { data_info_id, version, value });
    }

    fn rotate_guest_key(&mut self) {
        self.log(|| format!("the key {GUEST_KEY} gets another secret"));
        let mut key = key_for("guests");
        key.rotate(None, 2, 2).expect("it has no previous secret");
        let (data_info_id, version) = (AccessKey::id(GUEST_KEY), self.next_number().cast_signed());
        self.commit_setting(MetaCommand::Put { data_info_id, version, value: key.value() });
    }

    /// Stores the keys at the start of a Raft log. Clients without a key lose their permissions last.
    pub(super) fn store_keys(&mut self) {
        if self.scenario.has_keys {
            self.set_key(ANONYMOUS, Some("*"));
            self.set_key(FLEET_KEY, Some("fleet-*"));
            self.set_guest_key(true);
            self.set_key(ANONYMOUS, Some("service-*"));
        }
    }

    fn set_guest_key(&mut self, has_key: bool) {
        self.fleet.guests.is_rotation_next ^= has_key;
        match has_key {
            false if self.fleet.guests.is_rotation_next => self.rotate_guest_key(),
            _ => self.set_key(GUEST_KEY, has_key.then_some("guests")),
        }
        let lasts = self.fleet.delay(if has_key { 30_000 } else { 12_000 });
        let guests = &mut self.fleet.guests;
        guests.has_key = has_key;
        guests.key_changed_at = self.now.monotonic;
        guests.key_changes_at = self.now.monotonic + lasts;
    }

    pub(super) fn run_guests(&mut self) {
        let now = self.now.monotonic;
        if !self.scenario.has_keys {
            return;
        }
        if self.fleet.guests.key_changes_at <= now && self.meta.leader.is_some() {
            self.set_guest_key(!self.fleet.guests.has_key);
        }
        if now < self.fleet.guests.register_at {
            return;
        }
        let node = self.fleet.random.index(self.processes.len());
        let Some(target) = self.dial_node(node).ok().filter(|&it| self.reach(it) == Reach::Answers)
        else {
            return;
        };
        self.fleet.guests.register_at = now + REGISTRATION_INTERVAL;
        self.register_bolt_guest(target);
        self.register_grpc_guest(target);
        for number in 0..=self.processes.len() * LEASES_PER_NODE_MAX {
            self.send_to(target, FrontendInput::Guest(GuestCall::Lease(number)));
        }
    }

    /// Registers on the guest's connection, or on a new one to `fallback`.
    fn register_bolt_guest(&mut self, fallback: Target) {
        let is_open = |&(at, id): &(Target, ConnectId)| {
            self.is_alive(at) && self.core(at.node, at.core).bolt.ids().any(|it| it == id)
        };
        let (target, id) = self.fleet.guests.bolt.filter(is_open).unwrap_or_else(|| {
            let stamp = self.process(fallback.node).stamps.next(self.now_at(fallback.node).wall_ms);
            let peer = BoltPeer { address: ADDRESS, stamp, principal: Some(principal(GUEST_KEY)) };
            (fallback, self.accept(fallback.node, fallback.core, peer))
        });
        self.fleet.guests.bolt = Some((target, id));
        let service = guest_service();
        let owner = principal(GUEST_KEY).owner();
        let count = if !self.calm && self.fleet.random.chance(150) { BURST } else { 1 };
        for _ in 0..count {
            self.fleet.guests.version += 1;
            let info = declared(&service, "guest", self.fleet.guests.version, self.now.wall_ms);
            let mut request =
                ClientRequest::Publisher { info, boxes: Some(["bolt"].into_iter().collect()) };
            request.scope_id(Some(owner));
            self.enqueue(target.node, target.core, request_event(id, 1, request));
        }
    }

    fn register_grpc_guest(&mut self, fallback: Target) {
        let is_open = |&(at, id): &(Target, ConnectId)| {
            self.is_alive(at) && self.core(at.node, at.core).frontend.table.is_open(id)
        };
        let (target, id) = self.fleet.guests.grpc.filter(is_open).unwrap_or_else(|| {
            (
                fallback,
                self.frontend(fallback.node, fallback.core).table.open_grpc(ADDRESS, ADDRESS),
            )
        });
        self.fleet.guests.grpc = Some((target, id));
        self.send_to(target, FrontendInput::Guest(GuestCall::Grpc(id)));
    }

    pub(super) fn on_guest_response(&mut self, result: &CallResult) {
        self.log(|| format!("a guest gets {result:?}"));
        let is_limited = result.as_ref().is_err_and(|it| it.message.contains("which is the limit"));
        self.coverage.limited_requests += u32::from(is_limited);
    }

    /// Checks the owner's list of the guests, in a cluster that has recovered from its faults.
    pub(super) fn check_guests(&mut self, quiet_for: Duration) -> Result<(), String> {
        let Guests { has_key, key_changed_at, .. } = self.fleet.guests;
        let age = self.now.monotonic.since(key_changed_at);
        // The gRPC client may be disconnected when its key returns, and then needs a second attempt.
        let return_time = 2 * REGISTRATION_INTERVAL * u32::from(has_key);
        if !self.scenario.has_keys || age < SETTLE_TIME + return_time {
            return Ok(());
        }
        let service = guest_service();
        let datum = self.shard_of(&service).and_then(|it| it.datum(&service));
        let listed = Vec::from_iter(datum.into_iter().flat_map(|it| it.publishers().iter()));
        let lease: Boxes = ["lease"].into_iter().collect();
        let leases = listed.iter().filter(|it| it.boxes == lease).count();
        if !has_key && !listed.is_empty() {
            return Err(format!("a guest is listed without its key: {listed:?}"));
        }
        if has_key && (leases == 0 || listed.len() != leases + 2) {
            return Err(format!("a guest is missing although it has its key: {listed:?}"));
        }
        if quiet_for > GRACE_TIME && leases > self.processes.len() * LEASES_PER_NODE_MAX {
            return Err(format!("the guests exceed their limit: {listed:?}"));
        }
        self.coverage.revocations += u32::from(!has_key);
        Ok(())
    }
}
