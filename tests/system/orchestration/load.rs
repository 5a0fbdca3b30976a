//! Clients that publish and subscribe through whichever node accepts their connection.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rollcall_tests::workload::check_raw_lists;
use rollcall_tests::{Ledger, RawClient, Registration, SubscriberChecker};

const SERVICES: usize = 24;
/// The number of publishing clients, and of subscribing ones.
const CLIENTS: usize = 3;
const PUBLISH_INTERVAL: Duration = Duration::from_millis(30);

#[derive(Default)]
struct Progress {
    /// Publishers send their final values.
    is_ending: AtomicBool,
    /// All subscribers have received them.
    has_ended: AtomicBool,
}

/// A running load. Every list that a subscriber receives is checked.
pub(super) struct Load {
    progress: Arc<Progress>,
    subscribers: Vec<JoinHandle<usize>>,
    violations: mpsc::Receiver<String>,
}

impl Load {
    /// Starts the clients. Client `n` tries the addresses in turn, beginning with the `n`th.
    pub(super) fn start(addresses: &[SocketAddr]) -> Self {
        let (ledger, progress) = (Ledger::new(SERVICES, CLIENTS), Arc::default());
        let from = |first: usize| [&addresses[first..], &addresses[..first]].concat();
        for number in 0..CLIENTS {
            let mut publisher = Publisher {
                ledger: Arc::clone(&ledger),
                progress: Arc::clone(&progress),
                number,
                version: 0,
            };
            let addresses = from(number);
            let mut client = RawClient::reconnect(&addresses);
            for service in 0..SERVICES {
                client.register_ok(&publisher.next_request(service));
            }
            thread::spawn(move || publisher.run(client, &addresses));
        }
        let (violated, violations) = mpsc::channel();
        let subscribe = |number| {
            let checker = SubscriberChecker::new(&format!("subscriber {number}"), &ledger);
            let (addresses, violated) = (from(number), violated.clone());
            let scope = "global";
            thread::spawn(move || check_raw_lists(&addresses, scope, checker, &violated))
        };
        Self { progress, subscribers: (0..CLIENTS).map(subscribe).collect(), violations }
    }

    /// Waits until every subscriber has the final values, and asserts that no list was wrong.
    pub(super) fn finish(self) {
        self.progress.is_ending.store(true, Ordering::SeqCst);
        for subscriber in self.subscribers {
            let lists = subscriber.join().expect("the final values arrive");
            assert!(lists > 4 * SERVICES, "only {lists} lists were checked");
        }
        assert_eq!(self.violations.try_recv().ok(), None);
        self.progress.has_ended.store(true, Ordering::SeqCst);
    }
}

struct Publisher {
    ledger: Arc<Ledger>,
    progress: Arc<Progress>,
    number: usize,
    version: i64,
}

impl Publisher {
    /// Changes one service after the other, so a request that fails is soon made up for.
    fn run(mut self, mut client: RawClient, addresses: &[SocketAddr]) {
        for service in (0..SERVICES).cycle() {
            if self.progress.has_ended.load(Ordering::SeqCst) {
                return;
            }
            let request = client.request(&self.next_request(service)).encode();
            if client.try_send_bytes(&request).is_err() || client.next_frame().is_none() {
                client = RawClient::reconnect(addresses);
            }
            thread::sleep(PUBLISH_INTERVAL);
        }
    }

    fn next_request(&mut self, service: usize) -> rollcall_tests::hessian::Value {
        let value = match self.progress.is_ending.load(Ordering::SeqCst) {
            true => self.ledger.final_value(service, self.number),
            false => self.ledger.next_value(service, self.number),
        };
        self.version += 1;
        let id = format!("publisher {} of {service}", self.number);
        let registration = Registration::new(&service.to_string(), &id).version(self.version);
        registration.publish(Some(&[value]))
    }
}
