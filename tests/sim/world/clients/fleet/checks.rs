//! What the applications of the fleet must see.
//!
//! - Each call gets one response, about its own service.
//! - No list drops a living instance, and no config listener goes back, or gets a draft or the gray version of others.
//! - A query or a subscription includes the change that its node has just acknowledged.
//! - After a single fault, a deregistered instance leaves with the failover, and does not return.
//! - Soon after a change or a fault, every cache is right.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_cluster::history::{Cause, Change, entries_in};
use rollcall_core::leases::LeaseReply;
use rollcall_core::limits;
use rollcall_core::virtual_connections::{CallResult, Reply};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::CoreId;
use rollcall_protocol::model::version::DatumVersion;

use super::http::POLL_INTERVAL;
use super::lists::InstanceList;
use super::provider::Intent;
use super::{CallKind, OpenCall, SDKS, SERVICES, Sdk, Target};
use crate::world::TICK;
use crate::world::checks::exemption_tally::Exemption;
use crate::world::nodes::SimWorld;
use crate::world::processes::SimProcess;

/// The time within which a change reaches every cache. It covers one repeated call.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(4);
/// How long after a fault an SDK may take to register and subscribe again.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(17);
/// How long after a fault the registrations of lost connections may stay.
pub(super) const GRACE_TIME: Duration = limits::RESTART_GRACE.saturating_add(SETTLE_TIME);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct FleetChecks {
    /// When a node was last down, unready or cut off.
    pub(super) unstable_at: Instant,
    /// When there last was any fault, also of a single link or disk.
    pub(super) disturbed_at: Instant,
    due_at: Instant,
    /// The node that the last fault of a drill has hit.
    pub(super) drilled_node: Option<usize>,
    /// The version of each application's latest entry in the history, and whether it is a removal.
    latest_in_history: BTreeMap<usize, (Option<i64>, bool)>,
}

impl SimWorld {
    pub(in crate::world) fn note_fault(&mut self) {
        self.fleet.checks.disturbed_at = self.now.monotonic;
    }

    pub(super) fn note_disturbances(&mut self) {
        // Grace periods begin when an owner has stopped waiting for a lost copy.
        let is_recovering = self
            .meta
            .table()
            .is_some_and(|it| it.rows().any(|(_, row)| !row.is_complete && !row.is_clean_takeover));
        if is_recovering || !self.is_everyone_ready() || !self.calm && !self.is_stable() {
            self.fleet.checks.unstable_at = self.now.monotonic;
            self.note_fault();
        }
        self.review_excuses();
    }

    pub(super) fn check_response(&mut self, call: OpenCall, list: &InstanceList) {
        if list.service != call.service {
            return self.report(format!("{call:?} gets another service: {list:?}"));
        }
        self.check_step(call.app, call.target, list);
        self.check_first_list(call, list);
        let (now, checks) = (self.now.monotonic, &self.fleet.checks);
        let provider = &self.fleet.apps[call.app].provider;
        if call.kind != CallKind::Verify(provider.revision) || provider.overridden_at.is_some() {
            return;
        }
        let (shown, wanted) =
            (list.healthy(call.app), provider.is_wanted().then_some(provider.revision));
        let is_right = if now.since(checks.disturbed_at) > GRACE_TIME {
            shown == wanted
        } else if wanted.is_none() && self.has_failed_over() {
            !list.instances.contains_key(&call.app)
        } else {
            // An earlier connection or another node may still publish the instance.
            let is_owner_late = now.since(call.sent_at) > limits::READ_BARRIER_TIMEOUT / 2;
            wanted.is_none()
                || list.instances.contains_key(&call.app)
                || is_owner_late
                || now.since(checks.unstable_at) < SETTLE_TIME
        };
        if !is_right {
            self.report(format!(
                "a query misses the acknowledged change of {provider:?}: {list:?}"
            ));
        }
    }

    /// A subscriber may share its first list, but that has the registration that its connection has confirmed.
    fn check_first_list(&mut self, call: OpenCall, list: &InstanceList) {
        let app = &self.fleet.apps[call.app];
        let (grpc, provider) = (&app.grpc, &app.provider);
        let follows_write = matches!(call.kind, CallKind::Subscribe | CallKind::Resubscribe)
            && call.service == provider.service
            && grpc.wire == call.connection.map(|id| (call.target, id))
            && grpc.confirmed >= provider.wanted_from
            && grpc.confirmed_at < call.sent_at;
        if follows_write
            && provider.is_wanted()
            && provider.overridden_at.is_none()
            && self.now.monotonic.since(self.fleet.checks.disturbed_at) > GRACE_TIME
            && list.healthy(call.app) < Some(grpc.confirmed)
            && !self.is_excused(call.app, Duration::ZERO)
        {
            self.report(format!(
                "a first list misses the acknowledged change of {provider:?}: {list:?}"
            ));
        }
    }

    /// A client that registers again loses what its heartbeats lack. Under load, it also adds more.
    pub(super) fn check_lease_is_known(&mut self, call: OpenCall, result: &CallResult) {
        let provider = &self.fleet.apps[call.app].provider;
        if (self.load.has_clients() || self.scenario.is_drill)
            && call.kind == CallKind::Heartbeat
            && provider.is_wanted()
            && (self.load.has_clients() || provider.owner_confirmed >= provider.wanted_from)
            && matches!(result, Ok(Reply::Lease(LeaseReply::Unknown)))
            && !self.is_excused(call.app, Duration::ZERO)
        {
            self.report(format!("a living lease is called unknown: {provider:?} in {call:?}"));
        }
    }

    fn is_spared_by_drill(&self, node: usize) -> bool {
        self.fleet.checks.drilled_node.is_some_and(|it| it != node)
    }

    pub(super) fn note_success(&mut self, call: OpenCall) {
        let is_removed = self.meta.incarnation(self.node_ids[call.target.node]).is_none();
        let is_degraded =
            self.processes[call.target.node].as_ref().is_some_and(|it| it.degraded.is_some());
        let is_healthy = self.is_spared_by_drill(call.target.node);
        let is_cut_off = self.outage.cut_off_since(call.target.node).is_some()
            || !is_healthy && !self.network.is_heard(call.target.node);
        let provider = &mut self.fleet.apps[call.app].provider;
        if let CallKind::Write(revision) = call.kind {
            provider.acknowledged = provider.acknowledged.max(revision);
            if !is_cut_off && !is_degraded {
                provider.owner_confirmed = provider.owner_confirmed.max(revision);
            }
        }
        let is_end = call.kind == CallKind::Write(provider.revision) && !provider.is_wanted();
        let is_write = matches!(call.kind, CallKind::Write(_) | CallKind::Heartbeat);
        if is_write && !is_end && is_cut_off {
            provider.split_at = Some(call.sent_at);
        } else if is_write && !is_end && is_removed {
            provider.split_at = Some(self.now.monotonic);
        }
        // Only clocks order two gRPC requests on different sides of a partition. Within their skew, both orders
        // look the same to all nodes.
        let skew = Duration::from_millis(limits::DEREGISTRATION_SKEW_MS.unsigned_abs());
        let is_ordered = !SDKS[call.app].is_grpc()
            || provider.split_at.is_none_or(|at| call.sent_at.since(at) > skew);
        if is_end && is_healthy && is_ordered {
            provider.ended_at.get_or_insert(self.now.monotonic);
        } else if is_end && is_healthy {
            self.count(Exemption::OrderedByClocks);
        }
    }

    fn check_ended(&mut self, list: &InstanceList) {
        for &app in list.instances.keys() {
            let provider = &self.fleet.apps[app].provider;
            if provider.ended_at.is_some_and(|at| self.now.monotonic.since(at) > 2 * SETTLE_TIME) {
                self.report(format!(
                    "a deregistered {:?} instance is listed: {provider:?} in {list:?}",
                    SDKS[app]
                ));
            }
        }
    }

    /// Whether the last fault of a drill was the end of a process, and all nodes know of it.
    fn has_failed_over(&self) -> bool {
        let is_ready = |it: &SimProcess| {
            it.ready_since.is_some_and(|at| self.now.monotonic.since(at) > SETTLE_TIME)
        };
        self.scenario.is_drill
            && self.exited_at > Instant::default()
            && (2 * SETTLE_TIME..GRACE_TIME).contains(&self.now.monotonic.since(self.exited_at))
            && self.processes.iter().flatten().all(is_ready)
    }

    /// Checks a list against the newest one that the application has had.
    pub(super) fn check_step(&mut self, app: usize, from: Target, list: &InstanceList) {
        self.note_sent_version(list.version, from.process);
        let process = self.processes[from.node].as_ref();
        if process.is_none_or(|it| it.cluster != self.meta.cluster) {
            return;
        }
        if let Err(what) = self.check_degraded_list(from.node, list) {
            self.report(what);
        }
        if list.version.is_degraded() {
            return;
        }
        if self.is_lost_list(&self.fleet.services[list.service], list.version) {
            self.exemptions.lost_versions.insert(list.version);
            return;
        }
        if self.is_spared_by_drill(from.node) {
            self.check_ended(list);
        }
        // A cached list comes without its version, and so cannot be ordered.
        if list.version == DatumVersion::UNKNOWN {
            return;
        }
        let newest = &mut self.fleet.apps[app].consumer.newest[list.service];
        if newest.as_ref().is_some_and(|it| it.version >= list.version) {
            return;
        }
        let previous = newest.replace(list.clone());
        self.note_listed(list);
        let Some(previous) = previous else {
            return;
        };
        for &other in previous.instances.keys() {
            let provider = &self.fleet.apps[other].provider;
            let must_stay = provider.is_wanted()
                && previous.healthy(other) >= Some(provider.wanted_from)
                && provider.overridden_at.is_none();
            if must_stay
                && list.healthy(other).is_none()
                && !self.exempts(
                    Exemption::UnconfirmedInCopy,
                    self.is_unconfirmed_in_copy(other, &previous, list),
                )
                && !self.is_excused(other, Duration::ZERO)
            {
                self.report(format!("a living {:?} instance is dropped: a{other} for a{app}, {previous:?} to {list:?}", SDKS[other]));
            }
        }
    }

    pub(super) fn check_config_step(&mut self, app: usize, content: u64) {
        let held = self.fleet.apps[app].grpc.config.0;
        // The operator writes a lost content again, and the listener returns to it.
        let is_lost = held <= self.fleet.settings.lost_config
            && self.now.monotonic.since(self.fleet.checks.unstable_at) < RECOVERY_TIME;
        if content < held && !self.exempts(Exemption::SettingLost, is_lost) {
            self.report(format!("a config listener goes back: a{app} from {held} to {content}"));
        }
        let releases = &self.fleet.settings.releases;
        self.coverage.reads_by_percentage += u32::from(releases.is_for_percentage(content));
        if releases.is_draft(content) {
            self.report(format!("a config listener gets a draft: a{app} has {content}"));
        } else if !releases.is_meant_for(app, content) {
            self.report(format!(
                "a config listener gets the gray version of others: a{app} has {content}"
            ));
        }
    }

    /// Checks that each removal in a core's history has a possible cause.
    pub(in crate::world) fn check_history(&mut self, node: usize, core: CoreId) {
        let Some(history) = self.process_mut(node).worker(core).engine.data_mut().history() else {
            return;
        };
        let blocks = Vec::from_iter(history.take_blocks());
        for entry in blocks.iter().flat_map(|it| entries_in(it.records())) {
            let Some(app) =
                self.fleet.apps.iter().position(|it| entry.address == it.provider.address())
            else {
                continue;
            };
            let (provider, is_removal) =
                (&self.fleet.apps[app].provider, entry.change == Change::Removed);
            let latest = self.fleet.checks.latest_in_history.entry(app).or_default();
            *latest = (entry.version, is_removal).max(*latest);
            let is_possible = match entry.cause {
                Cause::Deregistered => provider.deregistered_at.is_some(),
                cause => {
                    [Cause::HeartbeatTimeout, Cause::GraceExpired, Cause::Resync].contains(&cause)
                }
            };
            if is_removal && !is_possible {
                self.report(format!("the history has a wrong cause: {entry:?} for {provider:?}"));
            }
        }
    }

    pub(super) fn check_fleet(&mut self) {
        let (now, checks) = (self.now.monotonic, &mut self.fleet.checks);
        let quiet_for = now.since(checks.disturbed_at);
        if checks.due_at <= now && quiet_for > RECOVERY_TIME {
            checks.due_at = now + CHECK_INTERVAL;
            if let Err(what) = self
                .check_calls()
                .and_then(|()| self.check_caches(quiet_for))
                .and_then(|()| self.check_guests(quiet_for))
            {
                self.report(what);
            }
        }
        if let Err(what) = self.check_probed_instances(quiet_for) {
            self.report(what);
        }
    }

    /// Runs until every check has applied.
    pub(in crate::world) fn run_until_fleet_is_checked(&mut self) -> Result<(), String> {
        let deadline = self.now.monotonic + 3 * GRACE_TIME;
        while self.scenario.has_fleet
            && self.now.monotonic.since(self.fleet.checks.disturbed_at)
                < GRACE_TIME + POLL_INTERVAL + 2 * CHECK_INTERVAL
        {
            if self.now.monotonic > deadline {
                self.report("the cluster does not settle".to_owned());
            }
            self.tick(self.quiet_step(Duration::from_millis(100)))?;
        }
        Ok(())
    }

    /// The next step of a healthy cluster. Each message takes a step, so `long` ones alone would time out a
    /// lease request of many hops.
    pub(in crate::world) fn quiet_step(&self, long: Duration) -> Duration {
        let is_slow = |it: &OpenCall| {
            let waited = self.now.monotonic.since(it.sent_at);
            it.connection.is_none()
                && (limits::NACOS_FORWARD_TIMEOUT / 2..limits::NACOS_FORWARD_TIMEOUT)
                    .contains(&waited)
        };
        if self.fleet.calls.values().any(is_slow) { TICK } else { long }
    }

    fn check_calls(&self) -> Result<(), String> {
        let is_late = |it: &&OpenCall| {
            self.is_alive(it.target) && self.now.monotonic.since(it.sent_at) > RECOVERY_TIME
        };
        let late = self.fleet.calls.values().find(is_late);
        late.map_or(Ok(()), |call| Err(format!("a call gets no response: {call:?}")))
    }

    fn check_caches(&self, quiet_for: Duration) -> Result<(), String> {
        let settings = &self.fleet.settings;
        let has_config = self.now.monotonic.since(settings.config_changed_at) > SETTLE_TIME;
        for (app, one) in self.fleet.apps.iter().enumerate().filter(|&(app, it)| {
            it.sdk != Sdk::Persistent && !self.awaits_python_redo(app, quiet_for, SETTLE_TIME)
        }) {
            let is_grpc = one.sdk.is_grpc();
            let expected = settings.expected_config(app);
            if is_grpc && has_config && one.grpc.config.0 != expected {
                return Err(format!("a config listener is behind: a{app} lacks {expected}"));
            }
            // Pushes of several nodes may overtake each other. The next poll repairs that.
            let lag = POLL_INTERVAL * u32::from(one.sdk == Sdk::Java1);
            for (other, provider) in self.fleet.apps.iter().map(|it| &it.provider).enumerate() {
                let cached = one.consumer.cache[provider.service].as_ref();
                let is_consumed = is_grpc || provider.service == app % SERVICES;
                let awaits_refresh = self.now.monotonic < one.consumer.stale_until[other];
                if is_consumed
                    && !awaits_refresh
                    && !cached.is_some_and(|it| self.is_right(other, it, quiet_for - lag, lag))
                {
                    let (sdk, of) = (one.sdk, SDKS[other]);
                    return Err(format!(
                        "a {sdk:?} cache is wrong about a {of:?} instance: a{app} has {cached:?} for {provider:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Whether a list that is `lag` old may show an application's instance as it does.
    fn is_right(
        &self,
        app: usize,
        list: &InstanceList,
        quiet_for: Duration,
        lag: Duration,
    ) -> bool {
        let provider = &self.fleet.apps[app].provider;
        let Some(age) =
            self.now.monotonic.since(provider.changed_at).checked_sub(SETTLE_TIME + lag)
        else {
            return true;
        };
        let (shown, is_listed) = (list.healthy(app), list.instances.contains_key(&app));
        if provider.is_offline {
            return !is_listed;
        }
        if quiet_for <= GRACE_TIME || self.awaits_python_redo(app, quiet_for, SETTLE_TIME + lag) {
            let is_new = self.is_python_new_to_cluster(app, SETTLE_TIME + lag);
            return shown.is_some()
                || !provider.is_wanted()
                || quiet_for <= RECOVERY_TIME
                || self.is_excused(app, lag)
                || self.exempts(Exemption::PythonRedo, is_new);
        }
        let is_removed = self.fleet.checks.latest_in_history.get(&app).map(|it| &it.1);
        match (provider.intent, SDKS[app]) {
            (Intent::Registered, _) => {
                shown == Some(provider.revision)
                    && (is_removed == Some(&false) || !self.scenario.is_drill)
            }
            (Intent::Silent, Sdk::V1(ttl)) if age.as_secs() < ttl => true,
            (Intent::Silent, Sdk::Java1) if age < limits::NACOS_HEARTBEAT_EXPIRY => {
                shown.is_none() || age < limits::NACOS_HEARTBEAT_TIMEOUT
            }
            _ => !is_listed && is_removed != Some(&false),
        }
    }
}
