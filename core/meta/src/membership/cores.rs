//! Detects a data core that makes no progress. A standalone node uses it too.
//!
//! A probe takes the same channel as slot tables and admin commands, so a reply also shows that the
//! core has applied those.

use std::time::Duration;

use super::steady_clock::{SteadyClock, SteadyTime};
use crate::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::CoreId;

/// The unanswered probe of each core.
#[derive(Debug)]
pub struct CoreWatch {
    clock: SteadyClock,
    probed_at: Vec<Option<SteadyTime>>,
    timeout: Duration,
}

impl CoreWatch {
    /// Watches this many cores.
    pub fn new(cores: u16) -> Self {
        Self {
            clock: SteadyClock::default(),
            probed_at: vec![None; usize::from(cores)],
            timeout: limits::CORE_STALL_TIMEOUT,
        }
    }

    /// Gives the cores this much more time to reply.
    pub fn set_timeout_extension(&mut self, extension: Duration) {
        self.timeout = limits::CORE_STALL_TIMEOUT + extension;
    }

    /// Returns the cores to probe: those that have answered their last probe. Call it at least once
    /// a second.
    pub fn probe(&mut self, now: Instant) -> Vec<CoreId> {
        let time = self.clock.advance(now);
        let cores = (0..).map(CoreId).zip(&mut self.probed_at);
        let idle = cores.filter(|(_, probed_at)| probed_at.is_none());
        idle.map(|(core, probed_at)| {
            *probed_at = Some(time);
            core
        })
        .collect()
    }

    /// Records a core's reply.
    pub fn on_reply(&mut self, core: CoreId) {
        if let Some(probed_at) = self.probed_at.get_mut(core.index()) {
            *probed_at = None;
        }
    }

    /// The first core whose reply is overdue.
    pub fn stalled(&mut self, now: Instant) -> Option<CoreId> {
        let time = self.clock.advance(now);
        let is_overdue = |at: SteadyTime| time.since(at) >= self.timeout;
        let mut cores = (0..).map(CoreId).zip(&self.probed_at);
        let stalled = cores.find(|(_, probed_at)| probed_at.is_some_and(is_overdue));
        stalled.map(|(core, _)| core)
    }
}
