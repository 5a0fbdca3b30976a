//! Java applications that each provide and consume every service, and the check of every list that they see.
//!
//! Instances change in rounds. Between two changes, a list must have exactly the living instances. During a change, it may differ only by
//! the instances that are being registered or deregistered.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rollcall_tests::{ClientKind, Rollcall, SimClient, Text, WAIT_TIMEOUT};
use serde_json::json;

const HTTP_SDK: ClientKind = ClientKind::Nacos("1.4.8");
const GRPC_SDK: ClientKind = ClientKind::Nacos("2.5.1");
/// The SDK of each application.
pub(super) const SDKS: [ClientKind; 3] = [HTTP_SDK, GRPC_SDK, GRPC_SDK];

const LONG_SERVICE: &str = "long";
const SERVICES: [&str; 5] = [LONG_SERVICE, "cart", "orders", "search", "users"];
const LISTENER: &str = "listener";
/// The lookup threads of each application. They read the SDK's cache or query a server.
const THREADS: [&str; 4] = ["cache-1", "cache-2", "query-1", "query-2"];
/// A thread must see a list this often in a row, because an HTTP response from before a change can overwrite the push of that change.
const CONFIRMATIONS: usize = 3;

/// The instances of one service in one application.
#[derive(Clone, Copy)]
struct Provider {
    application: usize,
    service: usize,
}

impl Provider {
    /// No address is used by two providers, or again after its deregistration. Round 0 precedes the first registration.
    fn instances(self, round: usize) -> Vec<String> {
        let Self { application, service } = self;
        if round == 0 {
            return Vec::new();
        }
        let ports = if SERVICES[service] == LONG_SERVICE {
            // The whole list exceeds the initial HTTP/2 window of 64 KiB.
            let count = if SDKS[application] == HTTP_SDK { 10 } else { 200 };
            round..round + count
        } else {
            // An instance lives for three rounds of four. In each round, each application adds one and removes one.
            let step = round + application + service;
            step / 4..step.div_ceil(4)
        };
        let address = |port| format!("127.1.{service}.{application}:{}", 8000 + port);
        ports.map(address).collect()
    }
}

/// The living instances of each service.
fn lists_of(round: usize) -> [BTreeSet<Text>; SERVICES.len()] {
    std::array::from_fn(|service| {
        let providers = (0..SDKS.len()).map(|application| Provider { application, service });
        providers.flat_map(|it| it.instances(round)).map(Text::from).collect()
    })
}

/// What one listener or lookup thread sees of one service.
struct View {
    application: usize,
    service: usize,
    name: String,
    last: BTreeSet<Text>,
    /// How often in a row the last list was seen during the current wait.
    repeats: usize,
}

impl View {
    fn record(&mut self, list: Vec<Text>, before: &BTreeSet<Text>, after: &BTreeSet<Text>) {
        let length = list.len();
        let list = BTreeSet::from_iter(list);
        let duplicates = length - list.len();
        let missing: Vec<_> = before.intersection(after).filter(|it| !list.contains(it)).collect();
        let extra: Vec<_> = list.difference(after).filter(|it| !before.contains(it)).collect();
        assert!(
            missing.is_empty() && extra.is_empty() && duplicates == 0,
            "{} saw a wrong list: {duplicates} duplicates, missing {missing:?}, extra {extra:?}",
            self.label()
        );
        self.repeats = if list == self.last { self.repeats + 1 } else { 1 };
        self.last = list;
    }

    /// Describes why this view has not confirmed the list yet.
    fn lag(&self, wanted: &BTreeSet<Text>) -> Option<String> {
        let is_confirmed = self.name.starts_with(LISTENER) || self.repeats >= CONFIRMATIONS;
        (!is_confirmed || self.last != *wanted).then(|| {
            let wrong: Vec<_> = self.last.symmetric_difference(wanted).collect();
            format!("{} saw {} lists that differ by {wrong:?}", self.label(), self.repeats)
        })
    }

    fn label(&self) -> String {
        let Self { name, application, .. } = self;
        format!("{name} of application {application} ({:?})", SDKS[*application])
    }
}

/// The running applications.
pub(super) struct Applications {
    clients: [SimClient; SDKS.len()],
    views: Vec<View>,
    round: usize,
}

impl Applications {
    /// Starts the applications, and waits until each sees the instances of all.
    pub(super) fn start(nodes: &[Rollcall]) -> Self {
        let servers: Vec<_> = nodes.iter().map(|it| it.nacos().to_string()).collect();
        let mut clients = SDKS.map(SimClient::start);
        for client in &mut clients {
            client.command("connect", json!({"servers": servers.join(",")}));
        }
        let mut applications = Self { clients, views: Vec::new(), round: 0 };
        applications.publish_next_round();
        (0..SDKS.len()).for_each(|application| applications.start_consumers(application));
        applications.check_lists(0, || None);
        applications
    }

    /// Checks the lists that were seen during a fault. Then changes every service, and waits until every view has the change.
    pub(super) fn change_after<'a>(
        &mut self,
        fault: &str,
        running: impl IntoIterator<Item = &'a Rollcall> + Copy,
    ) {
        println!("checking the lists after {fault}");
        // The SDKs must restore their registrations unaided. A change must also wait for that, because the gRPC SDK can otherwise send
        // the old registration after the new one.
        let living: u64 = lists_of(self.round).iter().map(|it| it.len() as u64).sum();
        self.check_lists(self.round, || {
            let counts = running.into_iter().map(|it| it.metric("rollcall_publishers"));
            let registered: u64 = counts.sum();
            (registered != living)
                .then(|| format!("{registered} publishers for {living} instances"))
        });
        println!("changing the instances after {fault}");
        self.publish_next_round();
        self.check_lists(self.round - 1, || None);
    }

    /// Checks that no list changes for at least this long.
    pub(super) fn check_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.check_lists(self.round, || None);
        }
    }

    fn start_consumers(&mut self, application: usize) {
        let client = &mut self.clients[application];
        let subscribe =
            |it| json!({"do": "subscribe", "name": format!("{LISTENER}/{it}"), "dataId": it});
        client.command("concurrently", json!({"commands": SERVICES.map(subscribe)}));
        let mut services = SERVICES;
        for name in THREADS {
            // Overlapping calls name different services, so that swapped responses are noticed.
            services.rotate_left(1);
            let fields =
                json!({"name": name, "values": services, "cached": name.starts_with("cache")});
            client.command("keep_looking_up", fields);
        }
        for reader in THREADS.into_iter().chain([LISTENER]) {
            self.views.extend((0..SERVICES.len()).map(|service| View {
                application,
                service,
                name: format!("{reader}/{}", SERVICES[service]),
                last: BTreeSet::new(),
                repeats: 0,
            }));
        }
    }

    fn publish_next_round(&mut self) {
        for (application, client) in self.clients.iter_mut().enumerate() {
            let mut commands = Vec::new();
            for (service, name) in SERVICES.into_iter().enumerate() {
                let provider = Provider { application, service };
                let before = provider.instances(self.round);
                let after = provider.instances(self.round + 1);
                if before != after {
                    let verb = if before.is_empty() { "publish" } else { "republish" };
                    commands
                        .push(json!({"do": verb, "name": name, "dataId": name, "values": after}));
                }
            }
            client.command("concurrently", json!({"commands": commands}));
        }
        self.round += 1;
    }

    /// Checks each list against the rounds from `oldest_round` on, until all views have the current round and `obstacle` returns nothing.
    fn check_lists(&mut self, oldest_round: usize, obstacle: impl Fn() -> Option<String>) {
        let (before, after) = (lists_of(oldest_round), lists_of(self.round));
        let deadline = Instant::now() + WAIT_TIMEOUT;
        self.views.iter_mut().for_each(|view| view.repeats = 0);
        let mut errors = BTreeSet::new();
        loop {
            let pending = obstacle();
            for view in &mut self.views {
                let client = &mut self.clients[view.application];
                for list in client.lists_during(&view.name, Duration::ZERO) {
                    view.record(list.strings(), &before[view.service], &after[view.service]);
                }
            }
            // A call may fail during a fault.
            errors.extend(self.clients.iter_mut().flat_map(SimClient::logged_errors));
            let lag = || self.views.iter().find_map(|it| it.lag(&after[it.service]));
            let Some(pending) = pending.or_else(lag) else {
                return;
            };
            assert!(Instant::now() < deadline, "timed out: {pending}; errors: {errors:?}");
            std::thread::sleep(Duration::from_millis(250));
        }
    }
}
