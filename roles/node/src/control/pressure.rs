//! Observes what limits this node, and logs when it begins and ends shedding load.

use std::sync::Arc;

use rollcall_cluster::admission::connections::Admission;
use rollcall_cluster::load::LoadSigns;
use rollcall_cluster::pressure::{NodePressure, PressureTracker};
use rollcall_io::host::cpu_quotas::CpuQuotaReader;
use rollcall_io::http::HttpCapacity;
use rollcall_protocol::machine::Instant;

/// The sources of a node's [`NodePressure`]. It runs in the health check, and needs no timer.
pub(crate) struct PressureWatch {
    connections: Arc<Admission>,
    http_connections: HttpCapacity,
    quotas: CpuQuotaReader,
    tracker: PressureTracker,
}

impl PressureWatch {
    pub(crate) fn new(connections: &Arc<Admission>, http_connections: HttpCapacity) -> Self {
        Self {
            connections: Arc::clone(connections),
            http_connections,
            quotas: CpuQuotaReader::default(),
            tracker: PressureTracker::default(),
        }
    }

    pub(super) fn connections(&self) -> Arc<Admission> {
        Arc::clone(&self.connections)
    }

    /// The current report. A connection limit shows as soon as it is reached.
    pub(super) fn report(&self) -> NodePressure {
        let mut report = self.tracker.report();
        report.reached_connection_limit = self.reached_limit().or(report.reached_connection_limit);
        report
    }

    pub(super) fn check(&mut self, now: Instant, load: LoadSigns) {
        self.tracker.on_connections(now, self.reached_limit());
        if load.is_any() || self.tracker.is_quota_reading_due(now) {
            self.tracker.on_quotas(now, self.quotas.read());
        }
        // Heartbeats bypass admission control, so too many of them show only as input that stays unread.
        let is_shedding = load.is_shedding || load.delays_registrations;
        if !self.tracker.on_shedding(is_shedding) {
            return;
        }
        if is_shedding {
            let cpu_quota = self.tracker.report().cpu_quota;
            tracing::warn!(target: "rollcall::control", cpu_quota, "this node is overloaded and has started shedding load");
        } else {
            tracing::info!(target: "rollcall::control", "this node has stopped shedding load");
        }
    }

    fn reached_limit(&self) -> Option<usize> {
        self.connections.reached_limit().or_else(|| self.http_connections.reached_limit())
    }
}
