//! What only the Nacos Python SDK does. It does not notice the end of its stream, and learns of a lost
//! connection from a health check. It registers and subscribes again on a long timer.

use std::time::Duration;

use rollcall_core::sdk_answers;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::nacos::failure::CallType;

use super::{Reach, SDKS, Sdk};
use crate::world::OutageKind;
use crate::world::checks::exemption_tally::Exemption;
use crate::world::faults::omissions::OmittedRule;
use crate::world::nodes::SimWorld;

pub(super) const REDO_INTERVAL: Duration = Duration::from_secs(30);
/// A health check follows the last call within this time.
const CHECK_MS_MAX: u64 = 10_000;
/// A health check and a connect that both time out, and the next redo.
const RECOVERY_TIME: Duration = REDO_INTERVAL.saturating_add(Duration::from_secs(16));

#[derive(Default)]
pub(super) struct PythonState {
    /// The node to which the SDK believes itself connected.
    pub(super) node: Option<usize>,
    checks_at: Option<Instant>,
    /// When the SDK last had something to repeat, and when it last had nothing.
    incomplete_at: Instant,
    complete_at: Instant,
    /// The list of an owner has had its instance.
    has_reached_cluster: bool,
    /// Only an isolated node or a cluster that has been replaced has its instance, and when that was last so.
    is_stranded: bool,
    stranded_at: Option<Instant>,
}

impl SimWorld {
    pub(super) fn run_python(&mut self, app: usize) {
        self.note_stranded(app);
        let (now, one) = (self.now.monotonic, &mut self.fleet.apps[app]);
        if one.grpc.is_complete(one.provider.revision) {
            one.grpc.python.complete_at = now;
            return;
        }
        one.grpc.python.incomplete_at = now;
        // Its time starts again after an outage.
        if self.outage.active_kind() == Some(OutageKind::SessionTierDown) {
            one.grpc.python.complete_at = now;
        }
        // Each further fault can cost it another redo, which no grace period can allow for.
        if !self.scenario.is_drill && now.since(one.grpc.python.complete_at) > 2 * REDO_INTERVAL {
            self.excuse(app, Exemption::PythonRedo);
        }
    }

    fn note_stranded(&mut self, app: usize) {
        let service = self.fleet.apps[app].provider.service;
        let is_listed = self
            .fleet
            .apps
            .iter()
            .filter_map(|it| it.consumer.newest[service].as_ref())
            .any(|list| list.instances.contains_key(&app));
        let one = &mut self.fleet.apps[app];
        let is_complete = one.grpc.is_complete(one.provider.revision);
        let state = &mut one.grpc.python;
        let process = state.node.and_then(|it| self.processes[it].as_ref());
        let is_confirmed = one.grpc.wire.is_some() && one.grpc.confirmed > 0;
        state.has_reached_cluster |= is_listed;
        state.is_stranded = process.is_some_and(|it| it.cluster != self.meta.cluster)
            || is_confirmed
                && !state.has_reached_cluster
                && process.is_some_and(|it| it.degraded.is_some())
            || state.is_stranded && (!is_complete || process.is_none());
        if state.is_stranded {
            state.stranded_at = Some(self.now.monotonic);
        }
    }

    /// Whether the SDK has come from a wiped cluster or an isolated node, and its next redo has yet to reach the
    /// caches. The cluster never had the instance, and no response makes the SDK repeat it before its timer.
    pub(super) fn is_python_new_to_cluster(&self, app: usize, settle_time: Duration) -> bool {
        let stranded_at = self.fleet.apps[app].grpc.python.stranded_at;
        stranded_at.is_some_and(|at| self.now.monotonic.since(at) < settle_time)
    }

    /// Whether the SDK has noticed that it has no connection. Its gRPC library dials the same node
    /// for each health check.
    pub(super) fn has_python_noticed(&mut self, app: usize) -> bool {
        let Some(node) = self.fleet.apps[app].grpc.python.node else {
            return true;
        };
        let (now, delay) = (self.now.monotonic, self.fleet.delay(CHECK_MS_MAX));
        let checks_at = &mut self.fleet.apps[app].grpc.python.checks_at;
        if now < *checks_at.get_or_insert(now + delay) {
            return false;
        }
        *checks_at = None;
        let looks_healthy = (300..400).contains(&sdk_answers::without_stream(CallType::Check).code)
            || self.omitted == Some(OmittedRule::HealthCheckNeedsStream);
        if looks_healthy && self.dial_node(node).is_ok_and(|it| self.reach(it) == Reach::Answers) {
            return false;
        }
        self.fleet.apps[app].grpc.python.node = None;
        true
    }

    /// Whether an application has this SDK, and waits for a redo that is not overdue.
    pub(super) fn awaits_python_redo(
        &self,
        app: usize,
        quiet_for: Duration,
        settle_time: Duration,
    ) -> bool {
        let incomplete_at = self.fleet.apps[app].grpc.python.incomplete_at;
        SDKS[app] == Sdk::Python
            && self.now.monotonic.since(incomplete_at) < settle_time
            && quiet_for < RECOVERY_TIME + settle_time
    }
}
