//! Two clusters that follow each other and fail over to each other, and a third that an operator may name by mistake.
//!
//! Each is a world of its own, and all advance in step. Faults come one at a time, while providers come and go.
//! Every list is checked when it arrives, and after each fault all consumers must have the right ones.

mod clients;
mod external;
mod faults;
mod link;

use std::time::Duration;

use rollcall_meta_core::centers::{Center, CenterOptions};
use rollcall_meta_core::cluster::ClusterId;
use rollcall_meta_core::{MetaCommand, time_scale};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::nacos::ServiceSettings;
use rollcall_protocol::nacos::ref_time::TimeScale;
use rollcall_protocol::support::tables::Seed;

use super::TICK;
use super::faults::omissions::OmittedRule;
use super::meta::SimMeta;
use super::nodes::SimWorld;
use super::scenario::Scenario;
use crate::random::Random;
use clients::{SiteConsumer, SiteProvider};
pub(super) use external::{ExternalConnections, Received};
pub(crate) use faults::SiteFault;
use link::SiteLinks;

const NAMES: [&str; 3] = ["east", "west", "test"];
const EAST: usize = 0;
const WEST: usize = 1;
const TEST: usize = 2;
/// The time in which consumers must have a change, if nothing fails.
const PROMPT: Duration = Duration::from_secs(2);
/// Longer than the grace periods, the return period of a rebuilt site, and the retries of a follower.
const RECOVERY: Duration = Duration::from_secs(70);

struct Sites {
    seed: u64,
    random: Random,
    worlds: Vec<SimWorld>,
    links: SiteLinks,
    providers: Vec<SiteProvider>,
    consumers: Vec<SiteConsumer>,
    /// The clusters that have been founded.
    founded: u64,
    /// Until this time an operator keeps the east from using the west.
    diverted_until: Instant,
    lists_received: usize,
}

/// Runs these faults in the sites of a seed. Returns the first violated invariant.
pub(crate) fn run_sites(
    seed: u64,
    faults: &[SiteFault],
    omitted: Option<OmittedRule>,
) -> Result<(), String> {
    let mut sites = Sites::new(seed);
    sites.worlds[EAST].omitted = omitted;
    let ran = sites.start().and_then(|()| {
        faults.iter().try_for_each(|&fault| {
            let ran = sites.inject(fault).and_then(|()| sites.recover());
            ran.map_err(|what| format!("{fault:?}: {what}"))
        })
    });
    ran.map_err(|what| format!("sites of seed={seed} at {:?}: {what}", sites.now()))
}

impl Sites {
    fn new(seed: u64) -> Self {
        let mut sites = Self {
            seed,
            random: Random::new(seed ^ 0x517e),
            worlds: Vec::new(),
            links: SiteLinks::default(),
            providers: SiteProvider::all(),
            consumers: SiteConsumer::all(),
            founded: 0,
            diverted_until: Instant::default(),
            lists_received: 0,
        };
        for site in [EAST, WEST, TEST] {
            let world = sites.found(site);
            sites.worlds.push(world);
        }
        sites
    }

    /// Starts a cluster with empty disks. The clocks of two sites may be half a minute apart.
    fn found(&mut self, site: usize) -> SimWorld {
        self.founded += 1;
        let cluster = Scenario { is_site: true, ..Scenario::three_nodes() };
        let is_standalone = site == TEST || self.random.chance(250);
        let scenario = if is_standalone { cluster.standalone() } else { cluster };
        let seed = self.seed << 8 | self.founded;
        let mut world = SimWorld::empty(scenario, seed, Seed(seed));
        world.now = self.worlds.first().map_or(world.now, |it| it.now);
        world.meta = SimMeta::founded(ClusterId(self.founded), scenario.slots, world.now.monotonic);
        world.data_center = NAMES[site].into();
        let offset_ms = [0, 0, 30_000][self.random.index(3)];
        let skews_ms = (0..scenario.nodes).map(|_| offset_ms + self.random.below(500));
        world.fixed_skews_ms = Some(skews_ms.collect());
        world.populate(scenario.nodes);
        // The checks of these subscribers know only one cluster.
        world.subscribers.clear();
        world
    }

    fn start(&mut self) -> Result<(), String> {
        self.configure(EAST)?;
        self.configure(WEST)?;
        self.run_for(5 * PROMPT)?;
        self.check_settled()
    }

    /// Makes a site that has just been founded follow the other.
    fn configure(&mut self, site: usize) -> Result<(), String> {
        let scale =
            time_scale::command(self.worlds[site].meta.state().settings(), TimeScale::Milliseconds);
        self.commit(site, scale)?;
        let value =
            ServiceSettings { protect_threshold: 0.5, ..ServiceSettings::default() }.value();
        let data_info_id = ServiceSettings::id(&clients::service_id(clients::PROTECTED));
        self.commit(site, MetaCommand::Put { data_info_id, version: 1, value })?;
        self.set_center(site, 1 - site, false)
    }

    /// Stores the other site under its name, with the address of `target` and one that refuses connections.
    fn set_center(&mut self, site: usize, target: usize, is_paused: bool) -> Result<(), String> {
        let options = CenterOptions { failover: vec!["site-*".into()], rank: 1, is_paused };
        let center = Center::new(NAMES[1 - site].into(), vec![NAMES[target].into(), "dead".into()]);
        let (data_info_id, value) =
            (Center::id(&center.name), Center { options, ..center }.value());
        let version = self.setting_version(site);
        self.commit(site, MetaCommand::Put { data_info_id, version, value })
    }

    fn setting_version(&mut self, site: usize) -> i64 {
        self.worlds[site].next_number().cast_signed()
    }

    fn commit(&mut self, site: usize, command: MetaCommand) -> Result<(), String> {
        while self.worlds[site].meta.leader.is_none() {
            self.tick()?;
        }
        self.worlds[site].commit_setting(command);
        self.tick()
    }

    fn now(&self) -> Instant {
        self.worlds[EAST].now.monotonic
    }

    fn tick(&mut self) -> Result<(), String> {
        for (world, name) in self.worlds.iter_mut().zip(NAMES) {
            world.tick(2 * TICK).map_err(|what| format!("{name}: {what}"))?;
        }
        self.links.run(&mut self.worlds)?;
        self.run_providers();
        self.run_consumers()
    }

    fn run_for(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now() + time;
        while self.now() < end {
            self.tick()?;
        }
        Ok(())
    }

    /// Runs while providers come and go.
    fn churn_for(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now() + time;
        while self.now() < end {
            if self.random.chance(15) {
                self.toggle_provider();
            }
            self.tick()?;
        }
        Ok(())
    }

    /// Waits for the end of a fault, and checks that changes are prompt again.
    fn recover(&mut self) -> Result<(), String> {
        self.run_for(RECOVERY)?;
        self.check_settled()?;
        for _ in 0..4 {
            self.toggle_provider();
            self.run_for(PROMPT)?;
            self.check_consumers().map_err(|what| format!("after a change, {what}"))?;
        }
        self.lists_received = 0;
        self.run_for(PROMPT)?;
        match self.lists_received > 2 * self.consumers.len() {
            true => Err(format!("{} lists are pushed without a change", self.lists_received)),
            false => Ok(()),
        }
    }

    fn check_settled(&self) -> Result<(), String> {
        for site in [EAST, WEST] {
            let reports = link::reports(&self.worlds[site]);
            if let Some(report) = reports.iter().find(|it| it.problem.is_some()) {
                return Err(format!("the {} still reports {report:?}", NAMES[site]));
            }
        }
        self.check_consumers()
    }
}
