//! A background workload of third-party and raw clients that publish and subscribe to every service
//! while a test disrupts the servers. Every received list is checked.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::client::SimClient;
use crate::drivers::ClientKind;
use crate::ledger::{Ledger, Random, SubscriberChecker};
use crate::messages::Registration;
use crate::program::Rollcall;
use crate::raw::RawClient;

/// The interval between two publishes of one process.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(10);

/// The size and client types of a workload.
#[derive(Clone, Copy, Debug)]
pub struct WorkloadOptions<'a> {
    /// The client library that publishes.
    pub publishers: ClientKind,
    /// The number of services. Each has a publisher in every publishing process.
    pub services: usize,
    /// The number of publishing processes.
    pub processes: usize,
    /// The clients that subscribe to every service, in addition to two raw clients.
    pub watchers: &'a [ClientKind],
}

/// A running workload.
#[derive(Debug)]
pub struct Workload {
    /// The record of what was published.
    pub ledger: Arc<Ledger>,
    stop_senders: Vec<Sender<()>>,
    publishers: Vec<JoinHandle<SimClient>>,
    checkers: Vec<JoinHandle<usize>>,
    violations: Receiver<String>,
}

impl Workload {
    /// Distributes the clients over these nodes and starts them.
    pub fn start(nodes: &[Rollcall], options: WorkloadOptions<'_>, random: &mut Random) -> Self {
        let ledger = Ledger::new(options.services, options.processes);
        let mut at = nodes.iter().cycle();
        let mut node = || at.next().expect("a node");
        let mut publishers = Vec::new();
        for publisher in 0..options.processes {
            let mut client = SimClient::connected_to(options.publishers, node());
            for (number, service) in ledger.services().iter().enumerate() {
                client.publish(service, service.as_str(), &[ledger.next_value(number, publisher)]);
            }
            publishers.push(client);
        }
        for client in &mut publishers {
            wait_for_acks(client, &ledger);
        }
        let mut watchers = Vec::new();
        for &kind in options.watchers {
            let mut client = SimClient::connected_to(kind, node());
            for service in ledger.services() {
                client.subscribe(&service, service.as_str(), "global");
            }
            watchers.push(client);
        }

        let (violated, violations) = mpsc::channel();
        let mut checkers = Vec::new();
        for (number, client) in watchers.into_iter().enumerate() {
            let checker =
                SubscriberChecker::new(&format!("{:?} watcher {number}", client.kind), &ledger);
            let violated = violated.clone();
            checkers.push(thread::spawn(move || check_client_lists(client, checker, &violated)));
        }
        let sessions: Arc<[_]> = nodes.iter().map(|node| node.addresses.bolt).collect();
        for scope in ["zone", "global"] {
            let checker = SubscriberChecker::new(&format!("raw watcher of scope {scope}"), &ledger);
            let (sessions, violated) = (Arc::clone(&sessions), violated.clone());
            checkers
                .push(thread::spawn(move || check_raw_lists(&sessions, scope, checker, &violated)));
        }
        let publishing = publishers.into_iter().enumerate();
        let publishing =
            publishing.map(|(number, client)| publish(client, &ledger, number, random));
        let (stop_senders, publishers) = publishing.unzip();
        Self { ledger, stop_senders, publishers, checkers, violations }
    }

    /// Lets the workload run for a while. Panics as soon as a subscriber receives an invalid list.
    pub fn run_for(&self, during: Duration) {
        if let Ok(violation) = self.violations.recv_timeout(during) {
            panic!("{violation}");
        }
    }

    /// Publishes the final values and waits until every subscriber has received them. Returns the
    /// clients, which keep their publishers alive, and the number of lists that each subscriber
    /// checked.
    pub fn finish(self) -> (Vec<SimClient>, Vec<usize>) {
        drop(self.stop_senders);
        let publishers = self.publishers.into_iter();
        let publishers = publishers.map(|it| it.join().expect("the publisher finishes"));
        let publishers = publishers.collect();
        let checkers = self.checkers.into_iter();
        let lists = checkers.map(|it| it.join().expect("the final lists arrive"));
        let lists = lists.collect();
        if let Ok(violation) = self.violations.recv_timeout(Duration::ZERO) {
            panic!("{violation}");
        }
        (publishers, lists)
    }
}

fn wait_for_acks(client: &mut SimClient, ledger: &Ledger) {
    let services = ledger.services();
    services.iter().for_each(|service| client.wait_for_ack(service, service));
}

/// Spawns a thread that publishes changes until the sender is dropped, then the final value of
/// every service. The thread returns the client, which keeps the publishers alive.
fn publish(
    mut client: SimClient,
    ledger: &Arc<Ledger>,
    number: usize,
    random: &mut Random,
) -> (Sender<()>, JoinHandle<SimClient>) {
    let (stop, stopped) = mpsc::channel();
    let ledger = Arc::clone(ledger);
    let mut random = Random::new(random.below(u64::MAX));
    let run = move || {
        let services = ledger.services();
        while stopped.recv_timeout(PUBLISH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let service = random.below(services.len() as u64);
            let service = usize::try_from(service).expect("a small number");
            client.republish(&services[service], &[ledger.next_value(service, number)]);
        }
        for (service, name) in services.iter().enumerate() {
            client.republish(name, &[ledger.final_value(service, number)]);
        }
        wait_for_acks(&mut client, &ledger);
        client
    };
    (stop, thread::spawn(run))
}

/// Checks a third-party client's lists up to the final values. Returns the number of lists.
fn check_client_lists(
    mut client: SimClient,
    mut checker: SubscriberChecker,
    violated: &Sender<String>,
) -> usize {
    while !checker.has_final_values() {
        let (service, seen) = client.any_list();
        report_violation(violated, checker.on_list(&service, None, &seen.strings()));
    }
    checker.lists()
}

/// Checks a raw client's lists and their versions up to the final values. Returns the number of
/// lists.
pub fn check_raw_lists(
    sessions: &[SocketAddr],
    scope: &str,
    mut checker: SubscriberChecker,
    violated: &Sender<String>,
) -> usize {
    while !checker.has_final_values() {
        let mut client = RawClient::reconnect(sessions);
        checker.on_reconnect();
        let mut bytes = Vec::new();
        for service in checker.services() {
            let registration = Registration::new(&service, &format!("{scope} {service}"));
            bytes.extend(client.request(&registration.subscribe(scope)).encode());
        }
        if client.try_send_bytes(&bytes).is_err() {
            continue;
        }
        while !checker.has_final_values()
            && let Some(list) = client.list_or_close()
        {
            let service = list.data_id.to_string();
            report_violation(
                violated,
                checker.on_list(&service, Some(list.version), &list.strings()),
            );
        }
    }
    checker.lists()
}

fn report_violation(violated: &Sender<String>, seen: Result<(), String>) {
    if let Err(violation) = seen {
        // The receiver may be gone, because the first violation fails the test.
        let _ = violated.send(violation);
    }
}
