//! Applications with real SDKs on a cluster. A drill is a list of steps that [`run`] applies to this fleet.

pub(crate) mod application;
pub(crate) mod cache_files;
pub(crate) mod catalog;
pub(crate) mod checks;
mod report;
pub(crate) mod sdk_sockets;
pub(crate) mod shape;
pub(crate) mod site;
mod warnings;

use std::collections::BTreeSet;
use std::mem;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rollcall_tests::cluster::concurrently;
use rollcall_tests::{ClientKind, program};

use application::Application;
use catalog::{SDKS, Sdk};
use checks::Expectations;
use report::Report;
pub(crate) use report::Violation;
use shape::{Shape, THREE_NODES};
use site::Site;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a change may take to reach every application. HTTP SDKs poll every 10 s, and a lost long poll takes them 45 s.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(50);
/// The Rust SDK repeats its config listeners every minute, and not when it reconnects.
const RUST_LISTENER_TIMEOUT: Duration = Duration::from_secs(70);
/// Go 2.2 repeats its config listeners every five minutes, and not when it reconnects.
pub(crate) const LISTENER_LAG_MAX: Duration = Duration::from_secs(5 * 60 + 30);
/// Outlasts the longest grace period, the Python SDK's, so that a provider that has not registered again leaves the lists.
pub(crate) const LONG_RECOVERY: Duration = Duration::from_secs(90);

/// A named event, which ends by verifying the fleet.
pub(crate) type Step = (&'static str, fn(&mut Fleet));

/// Runs the steps that `ROLLCALL_DRILL_STEPS` names, or all, on three nodes that balance their clients early.
pub(crate) fn run(steps: &[Step]) {
    run_with(&[("session.balance_after_ms", "30000")], &selected(steps));
}

/// Like [`run`], on nodes of this shape that never balance their clients.
pub(crate) fn run_on(shape: Shape, steps: &[Step]) {
    let steps = selected(steps);
    run_steps(Fleet::start(shape, program::binary(), &[]), &steps);
}

/// Runs the steps on three nodes with these settings. Prints the report, and fails if it has a violation.
pub(crate) fn run_with(settings: &[(&'static str, &str)], steps: &[Step]) {
    run_from(program::binary(), settings, steps);
}

/// Like [`run_with`], on nodes that start with this server.
pub(crate) fn run_from(binary: &Path, settings: &[(&'static str, &str)], steps: &[Step]) {
    run_steps(Fleet::start(THREE_NODES, binary, settings), steps);
}

fn run_steps(mut fleet: Fleet, steps: &[Step]) {
    for &(name, step) in steps {
        fleet.restart_broken_applications();
        fleet.report.begin(name);
        step(&mut fleet);
        fleet.poll();
    }
    fleet.finish();
    assert!(fleet.report.is_clean(), "the drill found violations");
}

fn selected(steps: &[Step]) -> Vec<Step> {
    let Ok(wanted) = std::env::var("ROLLCALL_DRILL_STEPS") else {
        return steps.to_vec();
    };
    let names: Vec<_> = steps.iter().map(|(name, _)| *name).collect();
    let find = |name| match names.iter().position(|it| *it == name) {
        Some(index) => steps[index],
        None => panic!("unknown step {name:?}: the steps are {names:?}"),
    };
    wanted.split(',').map(find).collect()
}

/// The running applications, their cluster, and what they must see.
pub(crate) struct Fleet {
    pub(crate) applications: Vec<Application>,
    pub(crate) site: Site,
    pub(crate) report: Report,
    expected: Expectations,
    /// The applications that had not recovered at the end of the last step.
    broken: BTreeSet<&'static str>,
}

impl Fleet {
    fn start(shape: Shape, binary: &Path, settings: &[(&'static str, &str)]) -> Self {
        // This builds the drivers, which is impossible from inside the virtual network.
        for sdk in &SDKS {
            sdk.kind.command();
        }
        let mut report = Report::new();
        report.begin("start");
        let mut fleet = Self {
            applications: Vec::new(),
            site: Site::start(report.folder(), shape, binary, settings),
            report,
            expected: Expectations::default(),
            broken: BTreeSet::new(),
        };
        fleet.site.register_persistent_instances();
        fleet.site.publish_settings(0);
        fleet.launch(&SDKS);
        fleet.verify();
        fleet
    }

    /// Starts applications, and waits until the whole fleet has the right lists. Until then, a wrong list is no violation.
    pub(crate) fn launch(&mut self, sdks: impl IntoIterator<Item = &'static Sdk>) {
        let (site, folder) = (&self.site, self.report.folder());
        let started = concurrently(sdks, |sdk| Application::start(sdk, site, folder));
        for application in started {
            self.expected.add_provider(application.sdk);
            self.applications.push(application);
        }
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        while !self.wrong_providers().is_empty() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
            for application in &mut self.applications {
                application.receive_lists();
            }
        }
        self.report.add(self.wrong_providers());
        self.applications.iter_mut().for_each(Application::start_calls);
    }

    /// Kills an application. Its instances may stay listed until [`Self::expect_removal`] sets a limit.
    pub(crate) fn kill(&mut self, name: &str) {
        self.applications.retain(|it| it.sdk.name != name);
        self.expected.remove_provider(name);
    }

    /// Requires that no application uses the instances of a killed one once `timeout` has passed.
    pub(crate) fn expect_removal(&mut self, sdk: &Sdk, timeout: Duration) {
        self.expected.expect_removal(sdk.address(), timeout);
    }

    /// Lets the config listener of an SDK lag for this long, where no response of a server can prevent that.
    pub(crate) fn excuse_listener(&mut self, kind: ClientKind, time: Duration) {
        for application in &mut self.applications {
            if application.sdk.kind == kind {
                application.settings_due = Some(Instant::now() + time);
            }
        }
    }

    /// Checks that the excused listeners also end with the newest content.
    fn finish(&mut self) {
        self.report.begin("end");
        let last_due = self.applications.iter().filter_map(|it| it.settings_due).max();
        let timeout =
            last_due.map_or(Duration::ZERO, |due| due.saturating_duration_since(Instant::now()));
        self.watch_until(timeout, |fleet| {
            let mut excused = fleet.applications.iter().filter(|it| it.is_listener_excused());
            excused.all(|it| fleet.expected.has_newest_settings(it))
        });
        self.report.add(self.current_violations());
    }

    /// Keeps the damage of one step out of the results of the next.
    fn restart_broken_applications(&mut self) {
        let broken = mem::take(&mut self.broken);
        if !broken.is_empty() {
            self.report.note(&format!("restarting {broken:?}"));
            broken.iter().for_each(|name| self.kill(name));
            self.launch(SDKS.iter().filter(|sdk| broken.contains(sdk.name)));
        }
    }

    /// Checks everything that the applications have seen since the last poll. Their events queue up in between, so none is missed.
    pub(crate) fn poll(&mut self) {
        for application in &mut self.applications {
            self.report.add(self.expected.check_events(application));
            self.report.add_warnings(application.sdk, application.warnings.take());
        }
        // Only now, because a queued list can be older than a deadline.
        self.expected.apply_deadlines();
    }

    /// Checks the applications for this long.
    pub(crate) fn watch(&mut self, time: Duration) {
        self.watch_until(time, |_| false);
    }

    /// Like [`Self::watch`], and requires that each application keeps the lists that it had at the last poll.
    pub(crate) fn watch_unchanged_lists(&mut self, time: Duration) {
        let kept: Vec<_> = self.applications.iter().map(|it| it.lists.clone()).collect();
        let deadline = Instant::now() + time;
        while Instant::now() < deadline {
            self.watch(POLL_INTERVAL);
            for (application, kept) in self.applications.iter().zip(&kept) {
                let changed = kept.iter().filter(|(name, list)| application.lists[*name] != **list);
                self.report.add(changed.map(|(service, _)| {
                    Violation::new(application.sdk, "did not keep its list", service)
                }));
            }
        }
    }

    /// Checks the applications until a condition holds. Returns false on a timeout.
    pub(crate) fn watch_until(
        &mut self,
        timeout: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> bool {
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
            self.poll();
            if is_done(self) {
                return true;
            }
        }
        false
    }

    /// Changes every service and the settings.
    pub(crate) fn change_everything(&mut self) {
        self.report.note("changing every service and the settings");
        let round = self.expected.begin_round();
        self.site.replace_marker(round);
        self.site.publish_settings(round);
        self.expected.expect_settings(round);
    }

    /// Changes every service and the settings, and checks that each application sees that and can still register.
    pub(crate) fn verify(&mut self) {
        self.change_everything();
        self.check_round();
    }

    /// Like [`Self::verify`], but does not change the settings, which needs a Raft leader.
    pub(crate) fn verify_without_leader(&mut self) {
        self.change_services();
        self.check_round();
    }

    /// Replaces one instance of every service.
    pub(crate) fn change_services(&mut self) {
        self.report.note("changing every service");
        self.site.replace_marker(self.expected.begin_round());
    }

    /// Checks that each application sees the last change, and can still register.
    pub(crate) fn check_round(&mut self) {
        self.watch_until(CHANGE_TIMEOUT, |it| it.current_violations().is_empty());
        if self.is_only_rust_listener_behind() {
            self.watch_until(RUST_LISTENER_TIMEOUT - CHANGE_TIMEOUT, |it| {
                it.current_violations().is_empty()
            });
        }
        let violations = self.current_violations();
        self.broken.extend(violations.iter().map(|it| it.sdk));
        self.report.add(violations);
        // This comes last, because a call can make an SDK notice a lost connection.
        self.check_each(checks::check_allowed_call);
    }

    fn is_only_rust_listener_behind(&self) -> bool {
        let is_behind = |it: &Application| {
            it.sdk.kind == ClientKind::NacosRust && !self.expected.has_newest_settings(it)
        };
        self.current_violations().len() == 1 && self.applications.iter().any(is_behind)
    }

    /// Runs a check in all working applications at once.
    pub(crate) fn check_each(
        &mut self,
        check: impl Fn(&mut Application) -> Option<Violation> + Sync,
    ) {
        let applications = self.applications.iter_mut();
        let working = applications.filter(|it| !self.broken.contains(it.sdk.name));
        self.report.add(concurrently(working, check).into_iter().flatten());
    }

    fn current_violations(&self) -> Vec<Violation> {
        let applications = self.applications.iter();
        let checks = |it| [self.expected.check_providers(it), self.expected.check_change(it)];
        applications.flat_map(checks).flatten().collect()
    }

    fn wrong_providers(&self) -> Vec<Violation> {
        let applications = self.applications.iter();
        applications.flat_map(|it| self.expected.check_providers(it)).collect()
    }
}
