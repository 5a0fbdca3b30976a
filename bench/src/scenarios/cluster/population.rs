//! Services whose publishers never change, and clients that subscribe to all of them. Whatever is
//! sent again after a fault is the cost of that fault.

use std::io;
use std::time::{Duration, Instant};

use rollcall_core::protocol::sofa::Boxes;

use super::latency::data_ids;
use super::nodes::Nodes;
use super::traffic::TrafficMeter;
use crate::harness::clients::{Address, Clients};
use crate::harness::passive_clients::PassiveClients;
use crate::harness::wire::{self, Registration};

/// Registrations sent before the responses are awaited.
const BATCH: usize = 250;
/// The time limit for a condition.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The interval between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The size of a population.
#[derive(Clone, Copy, Debug)]
pub(super) struct PopulationSize {
    pub(super) services: usize,
    pub(super) publishers_each: usize,
    pub(super) value_bytes: usize,
}

impl PopulationSize {
    /// The size of all published values.
    pub(super) fn data_bytes(self) -> f64 {
        (self.services * self.publishers_each * self.value_bytes) as f64
    }
}

/// The clients of a population.
pub(super) struct Population {
    clients: Clients,
    pub(super) passive: PassiveClients,
    pub(super) services: Vec<String>,
    pub(super) subscriptions: usize,
    /// The size of all registrations: their values, names, ids and addresses.
    pub(super) record_bytes: f64,
}

impl Population {
    /// Registers the publishers through one connection to each of `at`, with equal shares.
    pub(super) fn publish(size: PopulationSize, at: &[Address]) -> io::Result<Self> {
        let mut population = Self {
            clients: Clients::new()?,
            passive: PassiveClients::default(),
            services: data_ids("Resident", size.services),
            subscriptions: 0,
            record_bytes: 0.0,
        };
        let publishers = size.services * size.publishers_each;
        for (index, &address) in at.iter().enumerate() {
            let connection = population.clients.connect(address, 1)?;
            let share: Vec<_> = (index..publishers).step_by(at.len()).collect();
            for batch in share.chunks(BATCH) {
                let mut frames = Vec::new();
                for &number in batch {
                    let text = wire::random_text(number as u64, size.value_bytes);
                    let boxes: Boxes = [text.as_str()].into_iter().collect();
                    let registration =
                        population.registration(number / size.publishers_each, 1, number);
                    registration.publish(number as u32, &boxes, &mut frames);
                    population.record_bytes += registration.data_len(&text) as f64;
                }
                let Self { clients, passive, .. } = &mut population;
                passive.register(clients, connection.clone(), 0, |_, out| {
                    out.append(&mut frames);
                    batch.len()
                })?;
            }
        }
        Ok(population)
    }

    /// Subscribes to every service through one connection to each of `at`. Waits for the responses,
    /// but not for the lists.
    pub(super) fn subscribe(&mut self, at: &[Address]) -> io::Result<()> {
        for &address in at {
            let (connection, mut frames) = (self.clients.connect(address, 1)?, Vec::new());
            for service in 0..self.services.len() {
                let registration = self.registration(service, 2, self.subscriptions + service);
                registration.subscribe(service as u32, &mut frames);
            }
            self.subscriptions += self.services.len();
            self.passive.register(&mut self.clients, connection, 0, |_, out| {
                out.append(&mut frames);
                self.services.len()
            })?;
        }
        Ok(())
    }

    /// Waits until there are as many pushes as subscriptions.
    pub(super) fn await_lists(&mut self) -> io::Result<()> {
        let has_all = |passive: &PassiveClients| passive.pushes >= self.subscriptions;
        match self.clients.poll_until(TIMEOUT, &mut self.passive, has_all)? {
            true => Ok(()),
            false => Err(io::Error::other(format!("lists are missing after {TIMEOUT:?}"))),
        }
    }

    /// Acknowledges pushes for this long.
    pub(super) fn run_for(&mut self, time: Duration) -> io::Result<()> {
        self.clients.poll_until(time, &mut self.passive, |_| false)?;
        Ok(())
    }

    /// Acknowledges pushes until a condition holds. `what` describes it for the error.
    pub(super) fn run_until(
        &mut self,
        what: &str,
        mut is_done: impl FnMut() -> io::Result<bool>,
    ) -> io::Result<()> {
        let start = Instant::now();
        while !is_done()? {
            if start.elapsed() > TIMEOUT {
                return Err(io::Error::other(format!("waited {TIMEOUT:?} until {what}")));
            }
            self.run_for(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Acknowledges pushes until the nodes have sent next to nothing for `calm`.
    pub(super) fn run_until_calm(&mut self, nodes: &Nodes, calm: Duration) -> io::Result<()> {
        let start = Instant::now();
        while start.elapsed() < TIMEOUT {
            let (from, meter) = (Instant::now(), TrafficMeter::start(nodes)?);
            self.run_for(calm)?;
            if meter.read(nodes)?.is_calm(nodes, from.elapsed()) {
                return Ok(());
            }
        }
        Err(io::Error::other(format!("the nodes are still busy after {TIMEOUT:?}")))
    }

    /// Fails if a registration was refused or a connection was closed.
    pub(super) fn check(&self) -> io::Result<()> {
        self.passive.problem().map_or(Ok(()), |problem| Err(io::Error::other(problem)))
    }

    fn registration(&self, service: usize, kind: u16, number: usize) -> Registration {
        Registration {
            data_id: self.services[service].clone(),
            register_id: wire::register_id(0x100 + kind, number),
            version: 1,
        }
    }
}
