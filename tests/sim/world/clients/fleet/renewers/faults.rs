//! Takes the renewers through a series of faults that aim at the owners of their services.

use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::tables::Seed;

use super::{Renewer, TTLS, service_of};
use crate::world::network::Traffic;
use crate::world::nodes::node_index;
use crate::world::shape::Shape;
use crate::world::{OmittedRule, OutageKind, Scenario, SimWorld, TICK};

const FAULTS: usize = 3;
/// Outlasts the tombstones.
const LONG_PARTITION: Duration = Duration::from_secs(330);
/// Covers the expiry of a Nacos instance after obstacles.
const SETTLING_TIME: Duration = Duration::from_secs(70);
/// The time in which a write reaches every replica of a healthy cluster.
const REPLICATION_TIME: Duration = Duration::from_millis(200);

/// Runs the renewers on three or five nodes whose clocks differ by up to a minute.
pub(crate) fn run_lease_faults(seed: u64, omitted: Option<OmittedRule>) -> Result<(), String> {
    let shape = if seed.is_multiple_of(4) { "a0 a0 a0" } else { "a0 a0 a0 a0 a0" };
    let skew_ms_of = |node: usize| seed.wrapping_mul(7_919 * (node as u64 + 1)) % 60_000;
    let mut world = SimWorld::settled_with_renewers(seed, shape, omitted, skew_ms_of)?;
    world.fleet.renewers.pace = [2, 10, 50][world.random.index(3)];
    for _ in 0..FAULTS {
        world.renew_for(Duration::from_secs(3))?;
        world.inject_lease_fault()?;
        world.renew_until_stable()?;
    }
    world.fleet.renewers.pace = 0;
    world.renew_for(SETTLING_TIME)?;
    world.check_renewers_settled();
    world.verdict()
}

impl SimWorld {
    pub(super) fn settled_with_renewers(
        seed: u64,
        shape: &str,
        omitted: Option<OmittedRule>,
        skew_ms_of: impl Fn(usize) -> u64,
    ) -> Result<Self, String> {
        let scenario = Scenario { has_fleet: false, ..Scenario::three_nodes() };
        let scenario = scenario.with_shape(Shape::parse(shape));
        let mut world = Self::empty(scenario, seed, Seed(seed));
        world.omitted = omitted;
        world.fixed_skews_ms = Some((0..scenario.nodes).map(skew_ms_of).collect());
        world.populate(scenario.nodes);
        world.clients.clear();
        world.calm = true;
        world.renew_until_stable()?;
        world.calm = false;
        world.fleet.renewers.all.resize_with(TTLS.len(), Renewer::default);
        Ok(world)
    }

    pub(super) fn renew_for(&mut self, time: Duration) -> Result<(), String> {
        let until = self.now.monotonic + time;
        while self.now.monotonic < until {
            self.tick(2 * TICK)?;
            self.run_renewers();
        }
        self.verdict()
    }

    pub(super) fn renew_until_stable(&mut self) -> Result<(), String> {
        let deadline = self.now.monotonic + Duration::from_secs(120);
        while self.outage.is_active() || !self.is_stable() || !self.is_everyone_ready() {
            if self.now.monotonic > deadline {
                self.report("the cluster does not settle".to_owned());
            }
            self.renew_for(Duration::from_millis(500))?;
        }
        // Calls that began in the fault have ended by then.
        self.renew_for(Duration::from_secs(3))?;
        self.fleet.renewers.unheard.clear();
        self.fleet.renewers.unheard_services.clear();
        Ok(())
    }

    /// The owner of a provider's service, its first replica, and then the other nodes, of which the first is a replica too.
    pub(super) fn nodes_by_role(&self, provider: usize) -> Vec<usize> {
        let table = self.meta.table().expect("the cluster has settled");
        let row = table.row(table.slot_of(&service_of(provider)));
        let mut nodes = Vec::from_iter(row.holders().map(node_index));
        nodes.extend(Vec::from_iter((0..self.processes.len()).filter(|it| !nodes.contains(it))));
        nodes
    }

    fn inject_lease_fault(&mut self) -> Result<(), String> {
        let provider = self.random.index(2);
        let (nodes, is_large) = (self.nodes_by_role(provider), self.processes.len() > 3);
        let first = self.random.index(nodes.len());
        let count = 1 + usize::from(is_large && self.random.chance(500));
        let some = Vec::from_iter((first..first + count).map(|it| nodes[it % nodes.len()]));
        let time = Duration::from_millis(8_000 + self.random.below(30_000));
        match self.random.below(16) {
            0..3 => self.cut_off_renewers(some, time),
            3 => self.cut_off_renewers(some, LONG_PARTITION),
            4..6 if is_large => self.cut_off_and_lose_owner(provider, nodes[first], time),
            6..8 if is_large => self.lose_owner_with_first_replica(&nodes, time),
            4..9 => self.lose_for_renewers(&some, REPLICATION_TIME, time),
            9..11 => self.leave_last_node(nodes[first], time),
            11 => {
                self.begin_stop(nodes[0], Duration::ZERO);
                self.renew_for(time)
            }
            12 => {
                self.fleet.renewers.unheard = vec![nodes[first]];
                self.freeze(nodes[first], 12_000);
                self.renew_for(Duration::from_secs(12))
            }
            _ => self.delay_links(&nodes),
        }
    }

    pub(super) fn cut_off_renewers(
        &mut self,
        nodes: Vec<usize>,
        time: Duration,
    ) -> Result<(), String> {
        self.forget_recent_confirmations(&nodes, REPLICATION_TIME);
        self.fleet.renewers.unheard.clone_from(&nodes);
        self.begin_group_outage(OutageKind::Partition, nodes, time);
        self.renew_for(time)
    }

    /// Only the floor of a replica then knows what has been deregistered.
    fn cut_off_and_lose_owner(
        &mut self,
        provider: usize,
        node: usize,
        time: Duration,
    ) -> Result<(), String> {
        self.fleet.renewers.unheard = vec![node];
        self.begin_group_outage(OutageKind::Partition, vec![node], 2 * time);
        self.renew_for(time)?;
        let owner = self.nodes_by_role(provider)[0];
        self.kill_until(&[owner], self.now.monotonic + time);
        self.renew_for(time)
    }

    /// The other replica has missed the last writes.
    fn lose_owner_with_first_replica(
        &mut self,
        nodes: &[usize],
        time: Duration,
    ) -> Result<(), String> {
        let lag = Duration::from_millis(600);
        self.break_direction(nodes[0], nodes[2], Traffic::All, self.now.monotonic + 2 * lag);
        self.renew_for(lag)?;
        self.lose_for_renewers(&nodes[..2], lag + REPLICATION_TIME, time)
    }

    /// Kills nodes. The other replicas may lack their writes of the last `lag`.
    pub(super) fn lose_for_renewers(
        &mut self,
        nodes: &[usize],
        lag: Duration,
        time: Duration,
    ) -> Result<(), String> {
        self.forget_recent_confirmations(nodes, lag);
        self.begin_group_outage(OutageKind::ZoneDown, nodes.to_vec(), time);
        self.renew_for(time)
    }

    /// A write is lost if its session node, the owner and the first replica fail together.
    fn forget_recent_confirmations(&mut self, lost: &[usize], lag: Duration) {
        let since = self.now.monotonic - lag;
        for provider in 0..TTLS.len() {
            if self.nodes_by_role(provider)[..2].iter().all(|node| lost.contains(node)) {
                let one = &mut self.fleet.renewers.all[provider];
                let is_lost = |it: &super::Confirmation| since <= it.at && lost.contains(&it.node);
                if one.confirmed.iter().any(is_lost) {
                    one.confirmed.clear();
                }
            }
        }
    }

    /// Kills all other nodes, whose hosts stay up.
    fn leave_last_node(&mut self, last: usize, time: Duration) -> Result<(), String> {
        // The latest dates reach every node within a second.
        let pace = std::mem::take(&mut self.fleet.renewers.pace);
        let quiet_since = self.now.monotonic;
        self.renew_for(Duration::from_millis(1_500))?;
        let is_recent = |at: Instant| quiet_since + Duration::from_millis(200) < at;
        let recent = (0..TTLS.len()).filter(|&it| is_recent(self.fleet.renewers.written_at[it]));
        let unheard = Vec::from_iter(recent.map(service_of));
        (self.fleet.renewers.unheard_services, self.fleet.renewers.pace) = (unheard, pace);
        let others = (0..self.processes.len()).filter(|&node| node != last).collect();
        self.begin_group_outage(OutageKind::LeaderWithoutMajority, others, time);
        self.down.iter_mut().flatten().for_each(|node| node.is_host_up = true);
        self.renew_for(time)
    }

    /// Holds up the links to and from an owner, one at a time, for less than it takes to detect a failure.
    fn delay_links(&mut self, nodes: &[usize]) -> Result<(), String> {
        for _ in 0..10 {
            let mut ends = [nodes[0], nodes[1 + self.random.index(nodes.len() - 1)]];
            ends.rotate_left(self.random.index(2));
            self.block(ends[0], ends[1], 1_200);
            self.renew_for(Duration::from_secs(2))?;
        }
        Ok(())
    }
}
