//! Deploys that take an instance offline around its deregistration. The next instance at its address must be listed.

use std::time::Duration;

use rollcall_meta_core::overrides::{self, Author, Ending, Override, OverrideChange, Registration};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;

use super::checks::{GRACE_TIME, SETTLE_TIME};
use super::http::POLL_INTERVAL;
use super::provider::Intent;
use super::{FIRST_STEADY, OVERRIDDEN};
use crate::world::TICK;
use crate::world::nodes::SimWorld;

const DEPLOYS: usize = 8;

/// Runs a cluster of this shape through deploys, without a fault.
pub(crate) fn run_override_ends(seed: u64, shape: &str) -> Result<(), String> {
    let mut world = SimWorld::settled_with_fleet(seed, shape, |node| 600 * node as u64 % 2_000)?;
    world.run_for(GRACE_TIME)?;
    for _ in 0..DEPLOYS {
        let app = OVERRIDDEN + 1 + world.random.index(FIRST_STEADY - OVERRIDDEN - 2);
        world.deploy(app)?;
    }
    world.verdict()
}

impl SimWorld {
    fn run_for(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now.monotonic + time;
        while self.now.monotonic < end {
            self.tick(2 * TICK)?;
        }
        Ok(())
    }

    /// The request reads the registrations, and is committed a moment later. The deregistration begins at any time in between, or before.
    fn deploy(&mut self, app: usize) -> Result<(), String> {
        let provider = &self.fleet.apps[app].provider;
        let service = self.fleet.services[provider.service].clone();
        let address = provider.address().parse().expect("an address");
        let mut present = self.registrations_at(&service, &address);
        self.fleet.apps[app].provider.change(self.now.monotonic, Intent::Deregistered);
        (0..self.random.below(12)).try_for_each(|_| self.tick(TICK))?;
        if self.random.chance(300) {
            present = self.registrations_at(&service, &address);
        }
        let offline =
            OverrideChange { enabled: Some(false), may_precede: true, ..OverrideChange::default() };
        let author = if self.random.chance(500) { Author::Operator } else { Author::Anonymous };
        self.change_override(&service, &address, |it| {
            it.changed(&author, &offline, &present).expect("an allowed change")
        });
        self.run_for(Duration::from_secs(2))?;
        self.fleet.apps[app].provider.change(self.now.monotonic, Intent::Registered);
        self.run_for(2 * SETTLE_TIME + POLL_INTERVAL)
    }

    pub(super) fn registrations_at(
        &self,
        service: &DataInfoId,
        at: &InstanceAddress,
    ) -> Vec<Registration> {
        let datum = self.shard_of(service).and_then(|it| it.datum(service));
        let publishers = datum.into_iter().flat_map(|it| it.publishers().iter());
        Registration::all_at(at, publishers.map(|it| &**it))
    }

    fn change_override(
        &mut self,
        service: &DataInfoId,
        address: &InstanceAddress,
        change: impl FnOnce(&Override) -> Override,
    ) {
        let (id, settings) =
            (overrides::id(service, address), self.meta.state().settings().clone());
        let next = change(&Override::load(&settings, &id));
        if let Some(command) = overrides::store_command(&settings, &id, &next) {
            self.commit_setting(command);
        }
    }

    /// Commits the end of an override. The instance that the operator takes offline and back never stops.
    pub(in crate::world) fn check_ending(&mut self, ending: &Ending) {
        let steady = self.fleet.apps[OVERRIDDEN].provider.address();
        if ending.address.to_string() == steady {
            return self.report(format!("the override of a living instance ends: {ending:?}"));
        }
        self.change_override(&ending.service, &ending.address, |it| it.ended(ending));
    }
}
