//! A server with the threads that saturate it.

use std::io;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use super::placement::Placement;
use crate::args::{Publish, Scaling, ScalingLoad, TEXT_BYTES};
use crate::harness::meter::{Meter, Window};
use crate::harness::request_load::RequestBench;
use crate::harness::target::Target;
use crate::harness::{host, process};
use crate::peers::nacos::{PeakClients, PeakOperation};
use crate::scenarios::publish::Generator;

/// The default of `--connections`, for each data core.
const CONNECTIONS_PER_CORE: usize = 64;

/// The result of all threads in one round.
pub(super) struct Round {
    pub(super) completed: usize,
    pub(super) wakeups: u64,
    pub(super) window: Window,
}

impl Round {
    pub(super) fn per_second(&self) -> f64 {
        self.completed as f64 / self.window.wall.as_secs_f64()
    }
}

/// One server with its clients.
pub(super) struct LoadedServer {
    target: Target,
    /// The CPU and the clients of each thread.
    threads: Vec<(usize, ThreadClients)>,
}

impl LoadedServer {
    /// Divides the connections among the generator's CPUs.
    pub(super) fn connect(
        target: Target,
        load: ScalingLoad,
        placement: &Placement,
        options: &Scaling,
    ) -> io::Result<Self> {
        let connections = options.connections.unwrap_or(CONNECTIONS_PER_CORE * placement.cores);
        let each = (connections / placement.generator.len()).max(1);
        let mut threads = Vec::new();
        for (index, cpu) in placement.generator.iter().enumerate() {
            let numbers = index * each..(index + 1) * each;
            threads.push((cpu.number, ThreadClients::connect(&target, load, numbers, options)?));
        }
        Ok(Self { target, threads })
    }

    /// Loads the server for `length`, and waits for the remaining responses.
    pub(super) fn round(&mut self, length: Duration) -> io::Result<Round> {
        let wakeups = |target: &Target| target.pid().map_or(0, process::wakeups);
        let (completed_before, wakeups_before) = (self.completed(), wakeups(&self.target));
        let (target, meter) = (&unmetered(&self.target), Meter::start(&self.target));
        let windows = thread::scope(|scope| {
            let threads = self.threads.iter_mut().map(|(cpu, clients)| {
                scope.spawn(move || {
                    host::pin(*cpu)?;
                    clients.round(target, length)
                })
            });
            // Start all threads before joining any.
            let threads: Vec<_> = threads.collect();
            let windows = threads.into_iter().map(|thread| {
                let panicked = |_| Err(io::Error::other("a thread of the load generator panicked"));
                thread.join().unwrap_or_else(panicked)
            });
            windows.collect::<io::Result<Vec<Window>>>()
        })?;
        let whole = meter.stop();
        // The counters of a thread end with it, so only the threads could measure the generator.
        let busiest = windows.iter().max_by(|a, b| a.client_demand().total_cmp(&b.client_demand()));
        Ok(Round {
            completed: self.completed() - completed_before,
            wakeups: wakeups(&self.target).saturating_sub(wakeups_before),
            window: Window { client: busiest.unwrap_or(&whole).client, ..whole },
        })
    }

    fn completed(&self) -> usize {
        self.threads.iter().map(|(_, clients)| clients.completed()).sum()
    }
}

/// The clients of one thread, which have services of their own.
enum ThreadClients {
    Bolt(Box<Generator>),
    Grpc(Box<RequestBench<PeakClients>>),
}

impl ThreadClients {
    fn connect(
        target: &Target,
        load: ScalingLoad,
        numbers: Range<usize>,
        options: &Scaling,
    ) -> io::Result<Self> {
        let connections = numbers.len();
        let operation = match load {
            ScalingLoad::Registrations => PeakOperation::Register,
            ScalingLoad::Queries => PeakOperation::Query,
            ScalingLoad::Pushes => PeakOperation::Push,
            ScalingLoad::Bolt => {
                let publish = Publish {
                    connections,
                    outstanding: vec![options.outstanding],
                    payload: TEXT_BYTES,
                    round_ms: options.round_ms,
                    subscriber: false,
                    spread: true,
                    random: false,
                };
                let generator = Generator::with_own_services(
                    target,
                    &publish,
                    options.outstanding,
                    numbers.start,
                )?;
                return Ok(Self::Bolt(Box::new(generator)));
            }
        };
        let clients = PeakClients::new(operation, numbers);
        Ok(Self::Grpc(Box::new(RequestBench::set_up(clients, unmetered(target), connections)?)))
    }

    fn round(&mut self, target: &Target, length: Duration) -> io::Result<Window> {
        let meter = Meter::start(target);
        match self {
            Self::Bolt(generator) => {
                generator.round(&[target], length)?;
                if let Some(problem) = generator.problem(target) {
                    return Err(io::Error::other(problem));
                }
            }
            Self::Grpc(bench) => bench.round(length)?,
        }
        Ok(meter.stop())
    }

    fn completed(&self) -> usize {
        match self {
            Self::Bolt(generator) => generator.answered(),
            Self::Grpc(bench) => bench.protocol().completed,
        }
    }
}

/// The server without its process id, so that the threads do not all read its counters.
fn unmetered(target: &Target) -> Target {
    Target::running(target.kind, target.address.socket)
}
