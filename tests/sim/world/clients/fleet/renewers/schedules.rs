//! Runs one renewer through planned requests and faults.

use std::time::Duration;

use crate::world::network::Traffic;
use crate::world::{OmittedRule, SimWorld};

/// A step of a schedule. Node 0 is the owner at the start, node 1 its first replica, and node 2 the other replica.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LeaseStep {
    /// A node must confirm a change of the provider's value.
    Put(usize),
    /// A node must refuse such a change.
    RefusedPut(usize),
    /// A node must confirm a deregistration.
    End(usize),
    /// Milliseconds pass, in which the provider renews at any node.
    Wait(u64),
    /// The provider sends its next renewal after this many milliseconds.
    Pause(u64),
    /// Cuts nodes off for this many milliseconds.
    CutOff(&'static [usize], u64),
    /// Blocks the data links from one node to another for this many milliseconds.
    Block(usize, usize, u64),
    /// Kills a node, and starts it again after this many milliseconds.
    Kill(usize, u64),
}

/// Runs a schedule for the `/v1` provider with a long TTL, and for a Nacos instance. The clock of each node is
/// 30 s behind that of the one before.
pub(crate) fn run_lease_schedule(
    shape: &str,
    steps: &[LeaseStep],
    omitted: Option<OmittedRule>,
) -> Result<(), String> {
    for (seed, provider) in [(1, 2), (2, 0), (3, 2), (4, 0)] {
        let skew_ms_of = |node| 30_000 * (4 - node as u64);
        let mut world = SimWorld::settled_with_renewers(seed, shape, omitted, skew_ms_of)?;
        let nodes = world.nodes_by_role(provider);
        steps.iter().try_for_each(|&step| world.take_lease_step(provider, &nodes, step))?;
        world.renew_until_stable()?;
        world.renew_for(Duration::from_secs(40))?;
        world.check_renewers_settled();
        world.verdict()?;
    }
    Ok(())
}

impl SimWorld {
    fn take_lease_step(
        &mut self,
        provider: usize,
        nodes: &[usize],
        step: LeaseStep,
    ) -> Result<(), String> {
        let after = |ms| self.now.monotonic + Duration::from_millis(ms);
        match step {
            LeaseStep::Put(node) | LeaseStep::RefusedPut(node) | LeaseStep::End(node) => {
                return self.take_write_step(provider, nodes[node], step);
            }
            LeaseStep::Wait(ms) => return self.renew_for(Duration::from_millis(ms)),
            LeaseStep::Pause(ms) => self.fleet.renewers.all[provider].renews_at = after(ms),
            LeaseStep::CutOff(side, ms) => {
                let side = Vec::from_iter(side.iter().map(|&node| nodes[node]));
                self.fleet.renewers.unheard.clone_from(&side);
                let kind = crate::world::OutageKind::Partition;
                self.begin_group_outage(kind, side, Duration::from_millis(ms));
            }
            LeaseStep::Block(from, to, ms) => {
                self.partition(nodes[from], nodes[to], Traffic::Data, after(ms));
            }
            LeaseStep::Kill(node, ms) => self.kill_until(&[nodes[node]], after(ms)),
        }
        Ok(())
    }

    fn take_write_step(
        &mut self,
        provider: usize,
        node: usize,
        step: LeaseStep,
    ) -> Result<(), String> {
        while self.fleet.renewers.all[provider].awaited.is_some() {
            self.renew_for(Duration::from_millis(1))?;
        }
        self.change_renewer(provider, !matches!(step, LeaseStep::End(_)), Some(node));
        while self.fleet.renewers.all[provider].awaited.is_some() {
            self.tick(crate::world::TICK)?;
        }
        let is_refused = self.fleet.renewers.all[provider].last_failure.is_some();
        if is_refused != matches!(step, LeaseStep::RefusedPut(_)) {
            self.report(format!("{step:?} gets another answer for r{provider}"));
        }
        self.verdict()
    }
}
