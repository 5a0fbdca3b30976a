//! Raw Bolt clients, which are light enough to give every session node a subscriber of all services.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rollcall_tests::ledger::{Ledger, SubscriberChecker};
use rollcall_tests::messages::Registration;
use rollcall_tests::text::Text;
use rollcall_tests::workload::check_raw_lists;
use rollcall_tests::{RawClient, Rollcall, eventually};

/// Enough that every data node owns some.
const SERVICES: usize = 128;
const PUBLISHERS: usize = 4;
/// The interval between two changes of one publisher.
const CHANGE_INTERVAL: Duration = Duration::from_millis(400);

pub(super) struct Clients {
    ledger: Arc<Ledger>,
    /// Where a subscriber goes when its node stops.
    fallback: SocketAddr,
    /// Each publisher makes its final changes when its sender is dropped.
    stops: Vec<Sender<()>>,
    publishers: Vec<JoinHandle<Publisher>>,
    subscribers: Vec<JoinHandle<usize>>,
    violated: Sender<String>,
    violations: Receiver<String>,
}

impl Clients {
    /// Registers the publishers, which then keep changing. These nodes must keep running.
    pub(super) fn publish_at(sessions: &[Rollcall]) -> Self {
        let ledger = Ledger::new(SERVICES, PUBLISHERS);
        let start = |(number, node): (usize, &Rollcall)| {
            let mut publisher = Publisher { client: node.client(), number, version: 0 };
            (0..SERVICES).for_each(|it| publisher.publish(it, ledger.next_value(it, number)));
            let (ledger, (stop, stopped)) = (Arc::clone(&ledger), mpsc::channel());
            (stop, thread::spawn(move || publisher.run(&ledger, &stopped)))
        };
        let (stops, publishers) = (0..PUBLISHERS).zip(sessions.iter().cycle()).map(start).unzip();
        let (fallback, (violated, violations)) = (sessions[0].addresses.bolt, mpsc::channel());
        Self { ledger, fallback, stops, publishers, subscribers: Vec::new(), violated, violations }
    }

    pub(super) fn subscribe_at(&mut self, node: &Rollcall) {
        let name = format!("the subscriber of {}", node.options.name());
        let checker = SubscriberChecker::new(&name, &self.ledger);
        let (sessions, violated) = ([node.addresses.bolt, self.fallback], self.violated.clone());
        let check = move || check_raw_lists(&sessions, "global", checker, &violated);
        self.subscribers.push(thread::spawn(check));
    }

    /// Panics if a list has been wrong.
    pub(super) fn check(&self) {
        assert_eq!(self.violations.try_recv().ok(), None);
    }

    /// Waits until every subscriber has the final changes. Returns the number of checked lists.
    pub(super) fn finish(mut self) -> usize {
        self.stops.clear();
        let publishers = self.publishers.drain(..).map(|it| it.join().expect("it finishes"));
        let _connected = Vec::from_iter(publishers);
        let lists = self.subscribers.drain(..).map(|it| it.join().expect("the lists arrive")).sum();
        self.check();
        lists
    }
}

struct Publisher {
    client: RawClient,
    number: usize,
    version: i64,
}

impl Publisher {
    fn run(mut self, ledger: &Ledger, stopped: &Receiver<()>) -> Self {
        let mut service = self.number * SERVICES / PUBLISHERS;
        while stopped.recv_timeout(CHANGE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            service = (service + 1) % SERVICES;
            self.publish(service, ledger.next_value(service, self.number));
        }
        (0..SERVICES).for_each(|it| self.publish(it, ledger.final_value(it, self.number)));
        self
    }

    /// Repeats a registration that an overloaded node sheds, as the SDKs do.
    fn publish(&mut self, service: usize, value: Text) {
        self.version += 1;
        let id = format!("{} of {service}", self.number);
        let registration = Registration::new(&service.to_string(), &id).version(self.version);
        let (message, client) =
            (registration.publish(Some(&[value])), RefCell::new(&mut self.client));
        eventually("a registration succeeds", || {
            let result = client.borrow_mut().register(&message);
            assert!(!result.refused, "{result:?}");
            result.success
        });
    }
}
