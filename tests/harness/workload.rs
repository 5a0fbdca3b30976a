//! A background workload of third-party and raw clients that publish and subscribe to every service
//! while a test disrupts the servers. Every received list is checked.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::client::Client;
use crate::drivers::Published;
use crate::ledger::{Ledger, Random, Witness};
use crate::messages::Registration;
use crate::program::Rollcall;
use crate::raw::RawClient;

/// The interval between two publishes of one process.
const PACE: Duration = Duration::from_millis(10);

/// The size and client types of a workload.
#[derive(Clone, Copy, Debug)]
pub struct Crowd<'a> {
    /// The client library that publishes.
    pub publishers: Published,
    /// The number of services. Each has a publisher in every publishing process.
    pub services: usize,
    /// The number of publishing processes.
    pub processes: usize,
    /// The clients that subscribe to every service, in addition to two raw clients.
    pub watchers: &'a [Published],
}

/// A running workload.
#[derive(Debug)]
pub struct Workload {
    /// The record of what was published.
    pub ledger: Arc<Ledger>,
    paces: Vec<Sender<()>>,
    publishers: Vec<JoinHandle<Client>>,
    witnesses: Vec<JoinHandle<usize>>,
    violations: Receiver<String>,
}

impl Workload {
    /// Distributes the clients over these nodes and starts them.
    pub fn start(nodes: &[Rollcall], crowd: Crowd<'_>, random: &mut Random) -> Self {
        let ledger = Ledger::new(crowd.services, crowd.processes);
        let mut at = nodes.iter().cycle();
        let mut node = || at.next().expect("a node");
        let mut publishers = Vec::new();
        for publisher in 0..crowd.processes {
            let mut client = Client::of(crowd.publishers, node());
            for (number, service) in ledger.services().iter().enumerate() {
                client.publish(service, service.as_str(), &[ledger.next(number, publisher)]);
            }
            publishers.push(client);
        }
        for client in &mut publishers {
            acknowledged(client, &ledger);
        }
        let mut watchers = Vec::new();
        for &kind in crowd.watchers {
            let mut client = Client::of(kind, node());
            for service in ledger.services() {
                client.subscribe(&service, service.as_str(), "global");
            }
            watchers.push(client);
        }

        let (violated, violations) = mpsc::channel();
        let mut witnesses = Vec::new();
        for (number, client) in watchers.into_iter().enumerate() {
            let witness = Witness::new(&format!("{:?} watcher {number}", client.kind), &ledger);
            let violated = violated.clone();
            witnesses.push(thread::spawn(move || read(client, witness, &violated)));
        }
        let sessions: Arc<[_]> = nodes.iter().map(|node| node.addresses.bolt).collect();
        for scope in ["zone", "global"] {
            let witness = Witness::new(&format!("raw watcher of scope {scope}"), &ledger);
            let (sessions, violated) = (Arc::clone(&sessions), violated.clone());
            witnesses.push(thread::spawn(move || {
                watch(&sessions, scope, witness, &violated)
            }));
        }
        let publishing = publishers.into_iter().enumerate();
        let publishing =
            publishing.map(|(number, client)| publish(client, &ledger, number, random));
        let (paces, publishers) = publishing.unzip();
        Self {
            ledger,
            paces,
            publishers,
            witnesses,
            violations,
        }
    }

    /// Lets the workload run for a while. Panics as soon as a subscriber receives an invalid list.
    pub fn goes_on_for(&self, during: Duration) {
        if let Ok(violation) = self.violations.recv_timeout(during) {
            panic!("{violation}");
        }
    }

    /// Publishes the final values and waits until every subscriber has received them. Returns the
    /// clients, which keep their publishers alive, and the number of lists that each subscriber
    /// checked.
    pub fn end(self) -> (Vec<Client>, Vec<usize>) {
        drop(self.paces);
        let publishers = self.publishers.into_iter();
        let publishers = publishers.map(|it| it.join().expect("it publishes to the end"));
        let publishers = publishers.collect();
        let witnesses = self.witnesses.into_iter();
        let lists = witnesses.map(|it| it.join().expect("it is shown the last of all"));
        let lists = lists.collect();
        if let Ok(violation) = self.violations.recv_timeout(Duration::ZERO) {
            panic!("{violation}");
        }
        (publishers, lists)
    }
}

fn acknowledged(client: &mut Client, ledger: &Ledger) {
    let services = ledger.services();
    services
        .iter()
        .for_each(|service| client.acknowledged(service, service));
}

/// Spawns a thread that publishes changes until the sender is dropped, then the final value of
/// every service. The thread returns the client, which keeps the publishers alive.
fn publish(
    mut client: Client,
    ledger: &Arc<Ledger>,
    number: usize,
    random: &mut Random,
) -> (Sender<()>, JoinHandle<Client>) {
    let (stop, stopped) = mpsc::channel();
    let ledger = Arc::clone(ledger);
    let mut random = Random::new(random.below(u64::MAX));
    let run = move || {
        let services = ledger.services();
        while stopped.recv_timeout(PACE) == Err(RecvTimeoutError::Timeout) {
            let service = random.below(services.len() as u64);
            let service = usize::try_from(service).expect("a small number");
            client.republish(&services[service], &[ledger.next(service, number)]);
        }
        for (service, name) in services.iter().enumerate() {
            client.republish(name, &[ledger.last(service, number)]);
        }
        acknowledged(&mut client, &ledger);
        client
    };
    (stop, thread::spawn(run))
}

/// Checks a third-party client's lists up to the final values. Returns the number of lists.
fn read(mut client: Client, mut witness: Witness, violated: &Sender<String>) -> usize {
    while !witness.has_last() {
        let (service, seen) = client.any_list();
        tell(violated, witness.sees(&service, None, &seen.strings()));
    }
    witness.lists()
}

/// Checks a raw client's lists and their versions up to the final values. Returns the number of
/// lists.
fn watch(
    sessions: &[SocketAddr],
    scope: &str,
    mut witness: Witness,
    violated: &Sender<String>,
) -> usize {
    while !witness.has_last() {
        let mut client = RawClient::reconnect(sessions);
        witness.moves();
        let mut bytes = Vec::new();
        for service in witness.services() {
            let registration = Registration::new(&service, &format!("{scope} {service}"));
            bytes.extend(client.request(&registration.subscribe(scope)).encode());
        }
        if client.try_send_bytes(&bytes).is_err() {
            continue;
        }
        while !witness.has_last()
            && let Some(list) = client.list_or_close()
        {
            let service = list.data_id.to_string();
            tell(
                violated,
                witness.sees(&service, Some(list.version), &list.strings()),
            );
        }
    }
    witness.lists()
}

fn tell(violated: &Sender<String>, seen: Result<(), String>) {
    if let Err(violation) = seen {
        // The receiver may be gone, because the first violation fails the test.
        let _ = violated.send(violation);
    }
}
