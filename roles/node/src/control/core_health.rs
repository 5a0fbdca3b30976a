//! What the control executor knows about the health of the data cores.

use std::collections::BTreeMap;

use rollcall_cluster::load::{LoadSigns, LoadWatch};
use rollcall_meta_core::membership::{CoreWatch, Problem};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::CoreId;

/// The health of the cores. In a cluster, the membership machine probes them instead.
pub(super) struct CoreHealth {
    watch: CoreWatch,
    load: LoadWatch,
    /// Why a standalone node cannot serve.
    problem: Option<Problem>,
    /// The reason for each degraded core.
    degraded: BTreeMap<CoreId, Message>,
}

impl CoreHealth {
    pub(super) fn new(cores: u16) -> Self {
        Self {
            watch: CoreWatch::new(cores),
            load: LoadWatch::default(),
            problem: None,
            degraded: BTreeMap::new(),
        }
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        self.problem.clone()
    }

    pub(super) fn set_degraded(&mut self, core: CoreId, reason: Option<Message>) {
        match reason {
            Some(reason) => self.degraded.insert(core, reason),
            None => self.degraded.remove(&core),
        };
    }

    pub(super) fn degraded_reasons(&self) -> Vec<Message> {
        let mut reasons: Vec<_> = self.degraded.values().cloned().collect();
        // Several cores may report the same reason.
        reasons.dedup();
        reasons
    }

    /// This node's signs of overload.
    pub(super) fn load(&self) -> LoadSigns {
        self.load.own()
    }

    pub(super) fn on_load(&mut self, now: Instant, signs: LoadSigns) {
        self.load.record(now, signs);
    }

    /// Returns the signs that the cores of a standalone node must receive, if those have changed.
    pub(super) fn update_load(&mut self, now: Instant) -> Option<LoadSigns> {
        let load = self.load.update(now, LoadSigns::default())?;
        self.watch.set_timeout_extension(load.timeout_extension());
        Some(load)
    }

    pub(super) fn probe(&mut self, now: Instant) -> Vec<CoreId> {
        self.update(now);
        self.watch.probe(now)
    }

    pub(super) fn on_reply(&mut self, now: Instant, core: CoreId) {
        self.watch.on_reply(core);
        self.update(now);
    }

    fn update(&mut self, now: Instant) {
        let problem = self.watch.stalled(now).map(Problem::CoreStalled);
        match (&self.problem, &problem) {
            (None, Some(why)) => {
                tracing::error!(target: "rollcall::control", %why, "this node is not ready")
            }
            (Some(_), None) => {
                tracing::info!(target: "rollcall::control", "this node can serve again")
            }
            _ => {}
        }
        self.problem = problem;
    }
}
