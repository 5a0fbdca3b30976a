//! The faults of the sites and of the link between them, and the mistakes of their operators.

use std::time::Duration;

use rollcall_meta_core::centers::Center;
use rollcall_meta_core::{MetaCommand, Switch};

use super::{EAST, NAMES, PROMPT, Sites, TEST, WEST, link};
use crate::world::NEVER;

/// A follower reports a problem within this time.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SiteFault {
    /// One node of either site crashes, and returns with its disk.
    NodeCrash,
    /// All nodes of either site do.
    SiteRestart,
    /// The link between the sites falls silent.
    CutLink,
    /// Meanwhile one node of the east restarts, and the consumers move to other nodes.
    CutLinkAndCrash,
    /// The same, but all nodes of the east restart.
    CutLinkAndRestart,
    /// The west is lost with some of its providers, and rebuilt with empty disks.
    Rebuild,
    /// The same, but the cluster gets the id of the lost one. The checks must notice that.
    DisguisedRebuild,
    /// The east is given the address of a third cluster, and then the right one.
    WrongAddress,
    /// The east is given its own address.
    OwnAddress,
    /// The west serves connections, but pushes no list.
    StoppedPushes,
    /// The nodes of the east have no memory for longer lists.
    FullMemory,
    /// The east pauses the west, and resumes it.
    Pause,
}

impl SiteFault {
    pub(crate) const ALL: [Self; 11] = [
        Self::NodeCrash,
        Self::SiteRestart,
        Self::CutLink,
        Self::CutLinkAndCrash,
        Self::CutLinkAndRestart,
        Self::Rebuild,
        Self::WrongAddress,
        Self::OwnAddress,
        Self::StoppedPushes,
        Self::FullMemory,
        Self::Pause,
    ];
}

impl Sites {
    /// Runs a fault until its cause has ended.
    pub(super) fn inject(&mut self, fault: SiteFault) -> Result<(), String> {
        self.worlds[EAST].log(|| format!("{fault:?} begins"));
        let (site, now) = (self.random.index(2), self.now());
        let length = NOTICED_WITHIN + Duration::from_millis(self.random.below(30_000));
        match fault {
            SiteFault::NodeCrash if !self.worlds[site].scenario.is_standalone => {
                self.worlds[site].crash(self.random.index(3));
            }
            SiteFault::NodeCrash | SiteFault::SiteRestart => self.worlds[site].storm_at = Some(now),
            SiteFault::CutLink => {
                self.links.is_cut = true;
                self.churn_for(length)?;
                self.check_reported()?;
                self.links.is_cut = false;
            }
            SiteFault::CutLinkAndCrash => {
                return self.restart_while_cut(self.worlds[EAST].scenario.is_standalone, length);
            }
            SiteFault::CutLinkAndRestart => return self.restart_while_cut(true, length),
            SiteFault::Rebuild => return self.rebuild_west(length),
            SiteFault::DisguisedRebuild => {
                self.founded = self.worlds[WEST].meta.cluster.0 - 1;
                return self.rebuild_west(length);
            }
            SiteFault::WrongAddress => self.divert(TEST, false, length)?,
            SiteFault::OwnAddress => self.divert(EAST, false, length)?,
            SiteFault::Pause => self.divert(WEST, true, length)?,
            SiteFault::StoppedPushes => {
                self.stop_pushes(true)?;
                self.churn_for(length)?;
                self.check_reported()?;
                self.stop_pushes(false)?;
            }
            SiteFault::FullMemory => {
                let processes = self.worlds[EAST].processes.iter().flatten();
                let ballast = Vec::from_iter(processes.map(|it| it.memory.exhaust_remote_lists()));
                self.churn_for(length)?;
                ballast.into_iter().for_each(|mut it| it.replace(it.used(), 0));
            }
        }
        self.churn_for(Duration::from_secs(10))
    }

    /// No provider changes meanwhile, because a node that lacks the remote list must still remove a local instance.
    fn restart_while_cut(&mut self, is_whole_site: bool, length: Duration) -> Result<(), String> {
        self.links.is_cut = true;
        self.run_for(length - NOTICED_WITHIN)?;
        // Otherwise the node that restarts may be the only one with the lists.
        self.move_consumers(EAST);
        self.run_for(PROMPT)?;
        if is_whole_site {
            self.worlds[EAST].storm_at = Some(self.now());
        } else {
            self.worlds[EAST].crash(self.random.index(3));
        }
        self.run_for(2 * NOTICED_WITHIN)?;
        self.move_consumers(EAST);
        self.run_for(NOTICED_WITHIN)?;
        if !is_whole_site {
            self.check_remote_lists_received(EAST)?;
        }
        self.links.is_cut = false;
        Ok(())
    }

    fn rebuild_west(&mut self, outage: Duration) -> Result<(), String> {
        self.links.is_cut = true;
        self.lose_clients(WEST, self.now() + outage);
        self.run_for(outage)?;
        self.check_reported()?;
        self.links.on_lost(&mut self.worlds, WEST);
        self.worlds[WEST] = self.found(WEST);
        self.configure(WEST)?;
        // The east may first see the west when only some of its providers have returned.
        let delay = Duration::from_millis(self.random.below(15_000));
        self.run_for(delay)?;
        self.links.is_cut = false;
        Ok(())
    }

    /// Changes the center `west` for a while. Some operators remove it before they correct it.
    fn divert(&mut self, target: usize, is_paused: bool, length: Duration) -> Result<(), String> {
        self.diverted_until = NEVER;
        self.set_center(EAST, target, is_paused)?;
        self.churn_for(length)?;
        if target == EAST {
            self.check_reported()?;
        }
        if self.random.chance(500) {
            let (data_info_id, version) = (Center::id(NAMES[WEST]), self.setting_version(EAST));
            self.commit(EAST, MetaCommand::Remove { data_info_id, version })?;
            let pause = Duration::from_millis(self.random.below(100_000));
            self.churn_for(pause)?;
            // Only the subscribers then remember the versions of the wrong cluster.
            if self.random.chance(500) {
                self.worlds[EAST].storm_at = Some(self.now());
                self.run_for(2 * NOTICED_WITHIN)?;
            }
        }
        self.set_center(EAST, WEST, false)?;
        self.diverted_until = self.now() + NOTICED_WITHIN;
        Ok(())
    }

    fn stop_pushes(&mut self, on: bool) -> Result<(), String> {
        let version = self.setting_version(WEST);
        self.commit(WEST, MetaCommand::SetSwitch { switch: Switch::StopPush, on, version })
    }

    /// Checks that the east reports a problem, and counts no list as current.
    fn check_reported(&self) -> Result<(), String> {
        let reports = link::reports(&self.worlds[EAST]);
        let is_current = reports.iter().any(|it| it.current > 0);
        match reports.iter().any(|it| it.problem.is_some()) && !is_current {
            true => Ok(()),
            false => Err(format!("the east reports {reports:?}")),
        }
    }
}
