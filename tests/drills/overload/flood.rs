//! An open-loop load that rises until the nodes serve at most half of it, so that it overloads them on any host.
//!
//! One thread visits the connections in turn and sends several requests at each visit, which leaves the CPUs to the applications.
//! The connections of a dead node are not replaced.

use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use rollcall_tests::Rollcall;

use super::bolt_requests::BoltRequests;
use super::connection::{FloodConnection, FloodCounts};
use super::grpc_requests::GrpcRequests;

const CONNECTIONS: usize = 300;
/// One connection in this many uses Bolt.
const BOLT_SHARE: usize = 5;
/// The time in which each connection is visited once.
const SWEEP: Duration = Duration::from_millis(500);
const SWEEPS_PER_SAMPLE: u32 = 10;
const VISITS_PER_SLEEP: usize = 10;
const REQUESTS_PER_VISIT_AT_START: f64 = 3.0;
const RISE_PER_SAMPLE: f64 = 1.25;
/// The low load, as a share of what was served in overload. Overload favors the cheap requests, so it overstates the capacity for the whole mix.
const LOW_LOAD_SHARE: f64 = 0.25;

/// The counts of five seconds.
pub(super) struct FloodSample {
    pub(super) nodes: Vec<FloodCounts>,
}

impl FloodSample {
    /// Whether the nodes serve more than half of the load, or one of them nearly all of its part.
    pub(super) fn is_mostly_served(&self) -> bool {
        self.served_share() > 0.5 || self.nodes.iter().any(|it| 10 * it.served > 9 * it.offered)
    }

    fn served_share(&self) -> f64 {
        let served: usize = self.nodes.iter().map(|it| it.served).sum();
        let offered: usize = self.nodes.iter().map(|it| it.offered).sum();
        served as f64 / offered.max(1) as f64
    }

    fn print(&self, elapsed: Duration, length: Duration) {
        let nodes = self.nodes.iter().enumerate().map(|(index, it)| {
            let rates = [it.offered, it.served, it.refused, it.failed, it.unsent]
                .map(|count| (count as f64 / length.as_secs_f64()).ceil());
            format!("  n{index} {rates:5.0?}")
        });
        println!("flood {:4} s:{}", elapsed.as_secs(), nodes.collect::<String>());
    }
}

enum FloodCommand {
    Lower,
    Stop,
}

/// The running flood. It stops when this is dropped.
pub(super) struct Flood {
    commands: Sender<FloodCommand>,
    samples: Receiver<FloodSample>,
}

impl Flood {
    pub(super) fn start(nodes: &[Rollcall]) -> Self {
        let connections = (0..CONNECTIONS).zip(nodes.iter().cycle()).map(|(client, node)| {
            match client % BOLT_SHARE {
                0 => BoltRequests::connect(node.addresses.bolt, client),
                _ => GrpcRequests::connect(node.nacos_grpc(), client),
            }
        });
        let generator = FloodGenerator {
            connections: connections.map(Some).collect(),
            due: vec![0.0; nodes.len()],
            requests_per_visit: REQUESTS_PER_VISIT_AT_START,
        };
        let (commands, command_receiver) = mpsc::channel();
        let (sample_sender, samples) = mpsc::channel();
        thread::spawn(move || generator.run(&command_receiver, &sample_sender));
        Self { commands, samples }
    }

    /// The samples since the last call.
    pub(super) fn take_samples(&self) -> Vec<FloodSample> {
        self.samples.try_iter().collect()
    }

    /// Continues below the capacity of the nodes, from the next sample on.
    pub(super) fn lower(&self) {
        self.commands.send(FloodCommand::Lower).expect("the flood is running");
    }

    /// Closes the connections after the current sample.
    pub(super) fn stop(&self) {
        self.commands.send(FloodCommand::Stop).expect("the flood is running");
    }
}

struct FloodGenerator {
    /// They go to the nodes in turn. One that has ended is `None`.
    connections: Vec<Option<FloodConnection>>,
    /// For each node, the fraction of a request that is left for the next visit.
    due: Vec<f64>,
    requests_per_visit: f64,
}

impl FloodGenerator {
    fn run(mut self, commands: &Receiver<FloodCommand>, samples: &Sender<FloodSample>) {
        println!("flood: requests per second as [offered, served, refused, failed, unsent]");
        let started_at = Instant::now();
        let mut is_low = false;
        loop {
            let sample_start = Instant::now();
            let mut sample = FloodSample { nodes: vec![FloodCounts::default(); self.due.len()] };
            for sweep in 0..SWEEPS_PER_SAMPLE {
                self.sweep(sample_start + SWEEP * sweep, &mut sample);
            }
            sample.print(started_at.elapsed(), sample_start.elapsed());
            match commands.try_recv() {
                Ok(FloodCommand::Lower) => {
                    is_low = true;
                    self.requests_per_visit *= sample.served_share() * LOW_LOAD_SHARE;
                }
                Ok(FloodCommand::Stop) | Err(TryRecvError::Disconnected) => return,
                Err(TryRecvError::Empty) => {}
            }
            if !is_low && sample.is_mostly_served() {
                self.requests_per_visit *= RISE_PER_SAMPLE;
            }
            if samples.send(sample).is_err() {
                return;
            }
        }
    }

    fn sweep(&mut self, start: Instant, sample: &mut FloodSample) {
        for (index, slot) in self.connections.iter_mut().enumerate() {
            if index.is_multiple_of(VISITS_PER_SLEEP) {
                let due_at = start + SWEEP.mul_f64(index as f64 / CONNECTIONS as f64);
                thread::sleep(due_at.saturating_duration_since(Instant::now()));
            }
            let Some(connection) = slot else { continue };
            let node = index % self.due.len();
            let due = self.due[node] + self.requests_per_visit;
            self.due[node] = due.fract();
            let counts = &mut sample.nodes[node];
            if let Err(error) = connection.exchange(due as usize, counts) {
                if counts.closed == 0 {
                    println!("a connection of the flood to n{node} ended: {error}");
                }
                counts.closed += 1;
                *slot = None;
            }
        }
    }
}
