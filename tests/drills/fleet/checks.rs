//! Compares what the applications see with what is true.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::application::{Application, List};
use super::catalog::{self, OPEN_SERVICES, SCRATCH_SERVICE, Sdk};
use super::report::Violation;

/// The providers that live, those that are dead, and the latest change.
pub(super) struct Expectations {
    providers: Vec<&'static Sdk>,
    /// Dead instances, with the time until which they may be listed.
    expiring: BTreeMap<String, Instant>,
    dead: BTreeSet<String>,
    round: u32,
    /// The last round that has changed the settings.
    settings_round: u32,
    /// The requests that the gateway has answered in this round.
    answered_calls: u64,
}

impl Default for Expectations {
    fn default() -> Self {
        Self {
            providers: Vec::new(),
            expiring: BTreeMap::new(),
            dead: catalog::dead_persistent_instances().collect(),
            round: 0,
            settings_round: 0,
            answered_calls: 0,
        }
    }
}

impl Expectations {
    pub(super) fn add_provider(&mut self, sdk: &'static Sdk) {
        self.expiring.remove(&sdk.address());
        self.dead.remove(&sdk.address());
        self.providers.push(sdk);
    }

    pub(super) fn remove_provider(&mut self, name: &str) {
        self.providers.retain(|it| it.name != name);
    }

    pub(super) fn expect_removal(&mut self, address: String, timeout: Duration) {
        self.expiring.insert(address, Instant::now() + timeout);
    }

    pub(super) fn apply_deadlines(&mut self) {
        let expired = self.expiring.iter().filter(|(_, deadline)| **deadline <= Instant::now());
        self.dead.extend(expired.map(|(address, _)| address.clone()));
    }

    /// Returns the number of the next change.
    pub(super) fn begin_round(&mut self) -> u32 {
        self.answered_calls = 0;
        self.round += 1;
        self.round
    }

    pub(super) fn expect_settings(&mut self, round: u32) {
        self.settings_round = round;
    }

    pub(super) fn has_newest_settings(&self, application: &Application) -> bool {
        application.settings == Some(self.settings_round)
    }

    /// Takes an application's events, and checks what must hold at every moment.
    pub(super) fn check_events(&mut self, application: &mut Application) -> Vec<Violation> {
        let sdk = application.sdk;
        let mut violations = Vec::new();
        for (service, list) in application.receive_lists() {
            violations.extend(self.check_list(sdk, service, &list));
        }
        // A list also becomes wrong by not changing.
        for (service, list) in &application.lists {
            violations.extend(self.check_list(sdk, service, list));
        }
        let mut previous = application.settings;
        for settings in application.receive_settings() {
            if settings < previous {
                violations.push(Violation::new(
                    sdk,
                    "got older settings",
                    format!("{settings:?} after {previous:?}"),
                ));
            }
            previous = settings;
        }
        if let Some(calls) = application.receive_calls() {
            self.answered_calls += calls.answered;
            let failures = calls.failures.into_iter();
            violations.extend(
                failures.map(|error| Violation::new(sdk, "failed to route a request", error)),
            );
        }
        violations
    }

    /// Checks that an application has a list of each service, with all living providers.
    pub(super) fn check_providers(&self, application: &Application) -> Vec<Violation> {
        let sdk = application.sdk;
        let check = |service: &&str| match application.lists.get(service) {
            Some(list) => self.check_list(sdk, service, list),
            None => vec![Violation::new(sdk, "has no list", service)],
        };
        sdk.services().iter().flat_map(check).collect()
    }

    /// Checks that an application has the change of this round.
    pub(super) fn check_change(&self, application: &Application) -> Vec<Violation> {
        let sdk = application.sdk;
        let mut violations = Vec::new();
        for (service, list) in &application.lists {
            let markers = (1..=self.round).filter(|&round| list.contains(&catalog::marker(round)));
            let markers: Vec<_> = markers.collect();
            if markers != [self.round] {
                let detail =
                    format!("{service} has the markers {markers:?} in round {}", self.round);
                violations.push(Violation::new(sdk, "missed a change of a list", detail));
            }
        }
        if !self.has_newest_settings(application) && !application.is_listener_excused() {
            let detail = format!("{:?} in round {}", application.settings, self.round);
            violations.push(Violation::new(sdk, "missed a change of the settings", detail));
        }
        if application.is_calling && self.answered_calls == 0 {
            violations.push(Violation::new(
                sdk,
                "routes no request",
                format!("round {}", self.round),
            ));
        }
        violations
    }

    /// A missing provider counts against the provider's SDK, and anything else against the consumer's.
    fn check_list(&self, consumer: &Sdk, service: &str, list: &List) -> Vec<Violation> {
        let providers = self.providers.iter().filter(|it| it.services().contains(&service));
        let missing = providers.filter(|it| !list.contains(&it.address()));
        let mut violations: Vec<_> = missing
            .map(|it| {
                Violation::new(
                    it,
                    "was missing from a list",
                    format!("{service} at {}", consumer.name),
                )
            })
            .collect();
        if OPEN_SERVICES.contains(&service)
            && !list.contains(&catalog::living_persistent_instance())
        {
            violations.push(Violation::new(consumer, "lost a persistent instance", service));
        }
        for address in list.intersection(&self.dead) {
            violations.push(Violation::new(
                consumer,
                "saw a dead instance as healthy",
                format!("{address} of {service}"),
            ));
        }
        violations
    }
}

/// Checks that a Nacos application can register. A SOFARegistry client does not return the result.
pub(crate) fn check_allowed_call(application: &mut Application) -> Option<Violation> {
    let sdk = application.sdk;
    if !sdk.kind.is_nacos() {
        return None;
    }
    let error = application.publish(SCRATCH_SERVICE).err()?;
    Some(Violation::new(sdk, "failed an allowed call", error))
}
