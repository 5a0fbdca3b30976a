//! The outages that hit a group of nodes at once: one side of a partition, a zone, a tier, or the
//! followers of the leader.

use std::time::Duration;

use rollcall_core::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::tables::Seed;

use crate::world::network::Traffic;
use crate::world::nodes::SimWorld;
use crate::world::scenario::{OutageKind, Scenario};
use crate::world::shape::Shape;
use crate::world::{TICK, converge};

/// Outlasts the longest grace period, and the second time that a node sends its clients away.
const SCRIPTED_DURATION: Duration = Duration::from_secs(95);

/// Runs a cluster of this [shape](Shape::parse) through one long outage, and no other fault. The outage
/// draws the nodes that it hits unless `group` names them.
pub(crate) fn run_group_outage(
    seed: u64,
    shape: &str,
    kind: OutageKind,
    group: Option<&[usize]>,
) -> Result<(), String> {
    let mut world = SimWorld::settled_with_fleet(seed, shape, |_| 0)?;
    let group = group.map_or_else(|| world.draw_group(kind), Vec::from);
    world.begin_group_outage(kind, group, SCRIPTED_DURATION);
    while world.outage.is_active() {
        world.note_fault();
        world.act_in_fleet(25);
        if world.random.chance(20) {
            let client = world.random.index(world.clients.len());
            world.act_as(client);
        }
        world.tick(2 * TICK)?;
    }
    converge(world).map(drop)
}

impl SimWorld {
    /// A healthy cluster whose clients have all registered. No Bolt client leaves a node by itself.
    pub(in crate::world) fn settled_with_fleet(
        seed: u64,
        shape: &str,
        skew_ms_of: impl Fn(usize) -> u64,
    ) -> Result<Self, String> {
        let scenario = Scenario { has_fleet: true, has_long_ttl: true, ..Scenario::three_nodes() };
        let scenario = scenario.with_shape(Shape::parse(shape));
        let mut world = Self::empty(scenario, seed, Seed(seed));
        world.fixed_skews_ms = Some((0..scenario.nodes).map(skew_ms_of).collect());
        world.populate(scenario.nodes);
        world.clients.iter_mut().for_each(|it| it.is_steady = true);
        world.calm = true;
        (0..750).try_for_each(|_| world.tick(2 * TICK))?;
        world.calm = false;
        assert!(world.is_stable(), "seed={seed}: the cluster has not settled");
        Ok(world)
    }

    /// Begins an outage at once, in a world that plans none.
    pub(in crate::world) fn begin_group_outage(
        &mut self,
        kind: OutageKind,
        group: Vec<usize>,
        duration: Duration,
    ) {
        let now = self.now.monotonic;
        self.outage.victim = group[0];
        self.outage.activate(kind, now..now + duration);
        self.hit_group(kind, group, now + duration);
    }

    pub(in crate::world) fn draw_group(&mut self, kind: OutageKind) -> Vec<usize> {
        let (scenario, victim) = (self.scenario, self.outage.victim);
        let nodes = 0..scenario.nodes;
        match kind {
            OutageKind::Partition => {
                let side = 1 + self.random.below((1 << scenario.nodes) - 2);
                nodes.filter(|node| side >> node & 1 == 1).collect()
            }
            OutageKind::LeaderWithoutMajority => {
                let followers = nodes.filter(|&node| Some(node) != self.meta.leader);
                followers.take(scenario.meta_nodes.div_ceil(2)).collect()
            }
            OutageKind::MetaTierDown => (0..scenario.meta_nodes).collect(),
            OutageKind::DataTierDown => nodes.filter(|&it| scenario.roles_of(it).data).collect(),
            OutageKind::SessionTierDown => {
                nodes.filter(|&it| scenario.roles_of(it).session).collect()
            }
            _ => nodes.filter(|&node| self.zone_of(node) == self.zone_of(victim)).collect(),
        }
    }

    pub(in crate::world) fn hit_group(
        &mut self,
        kind: OutageKind,
        mut group: Vec<usize>,
        until: Instant,
    ) {
        self.log(|| format!("{kind:?} hits {:?}", Vec::from_iter(group.iter().map(|it| it + 1))));
        if matches!(kind, OutageKind::Partition | OutageKind::ZoneCutOff) {
            let meta_nodes = self.scenario.meta_nodes;
            if 2 * group.iter().filter(|&&node| node < meta_nodes).count() > meta_nodes {
                group = (0..self.scenario.nodes).filter(|it| !group.contains(it)).collect();
            }
            return self.split(group, until);
        }
        self.kill_until(&group, until);
        if kind == OutageKind::ZoneDown {
            self.down.iter_mut().flatten().for_each(|it| it.is_host_up = false);
        }
    }

    /// Cuts these nodes off from all others.
    pub(in crate::world) fn split(&mut self, side: Vec<usize>, until: Instant) {
        for &node in &side {
            for other in (0..self.processes.len()).filter(|it| !side.contains(it)) {
                self.partition(node, other, Traffic::All, until);
                self.partition(other, node, Traffic::All, until);
            }
            self.mark_faulty(node, until);
        }
        self.outage.cut_off = side;
    }

    /// Kills these nodes. They return one by one after this time.
    pub(in crate::world) fn kill_until(&mut self, nodes: &[usize], until: Instant) {
        for &node in nodes {
            let restarts_at = until + Duration::from_millis(self.random.below(5_000));
            self.mark_faulty(node, restarts_at);
            self.crash(node).restarts_at = restarts_at;
        }
        self.forget_unwritten();
    }

    /// Whether every running session node has had to confirm registrations since this time, in degraded
    /// mode if need be.
    pub(in crate::world) fn must_all_confirm_since(&self, since: Instant) -> bool {
        let is_meant = |it: OutageKind| it.hits_group() || it == OutageKind::LostMajority;
        self.outage.active_kind().is_some_and(is_meant) && self.outage.began_at <= since
    }

    /// No node names a leader that has lost its majority, and the loss of the meta tier makes none unready.
    pub(in crate::world) fn check_group_outage(&self) -> Result<(), String> {
        let Some(kind) = self.outage.active_kind().filter(|_| !self.outage.second.has_struck)
        else {
            return Ok(());
        };
        let is_noticed = self.now.monotonic.since(self.outage.began_at) > limits::ISOLATION_TIMEOUT;
        for process in self.processes.iter().flatten() {
            let (name, membership) = (&process.me().name, &process.control().membership);
            if kind == OutageKind::LeaderWithoutMajority
                && is_noticed
                && membership.leader().is_some()
            {
                return Err(format!("{name} reports a leader that has no majority"));
            }
            if let (OutageKind::MetaTierDown, Some(problem)) = (kind, membership.problem()) {
                return Err(format!("{name} is unready without the meta tier: {problem}"));
            }
        }
        Ok(())
    }
}
