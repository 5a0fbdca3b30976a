//! The threads that run the clients. Client n belongs to thread n modulo their number.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::{mpsc, oneshot};
use tokio::time::MissedTickBehavior;

use super::client::Client;
use super::context::Run;
use super::ledger::Step;
use super::observer::ClientStatus;
use super::schedule::Operation;
use super::stage::{Stage, StagePacer};
use super::tally::Timing;

/// A further operation of a thread is skipped and counted.
const PENDING_MAX: usize = 100_000;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What all clients do.
#[derive(Clone, Copy)]
pub(super) enum Order {
    Check,
    Stall,
    StopConsuming,
    StartLoop,
    /// The clients of a closed loop query topics until those have every change.
    ReadBack,
}

enum Command {
    One { client: usize, operation: Operation, due_at: Instant },
    All(Order, oneshot::Sender<usize>),
    Advance(Stage, oneshot::Sender<usize>),
    Inspect(oneshot::Sender<Vec<ClientStatus>>),
}

/// The threads end when this is dropped.
pub(super) struct Workers {
    run: Arc<Run>,
    queues: Vec<mpsc::Sender<Command>>,
    threads: Vec<JoinHandle<()>>,
}

impl Workers {
    /// Creates the clients. They connect in [`Stage::Register`], or when they join their fleet.
    pub(super) fn start(run: &Arc<Run>) -> io::Result<Self> {
        let mut workers = Self { run: Arc::clone(run), queues: Vec::new(), threads: Vec::new() };
        for thread in 0..run.threads.len() {
            let run = Arc::clone(run);
            let (queue, commands) = mpsc::channel(PENDING_MAX);
            let (failed, failure) = oneshot::channel();
            let work = move || match runtime() {
                Ok(runtime) => {
                    drop(failed);
                    runtime.block_on(serve(&run, thread, commands));
                }
                Err(error) => _ = failed.send(error),
            };
            let builder = std::thread::Builder::new().name(format!("clients-{thread}"));
            workers.threads.push(builder.spawn(work)?);
            workers.queues.push(queue);
            if let Ok(error) = failure.blocking_recv() {
                return Err(error);
            }
        }
        Ok(workers)
    }

    /// Queues an operation, and waits while the queue is full.
    pub(super) fn send(&self, client: usize, operation: Operation, due_at: Instant) {
        let queue = &self.queues[client % self.queues.len()];
        let _ = queue.blocking_send(Command::One { client, operation, due_at });
    }

    /// Returns false if the client's thread has too many operations in progress.
    pub(super) fn submit(&self, client: usize, operation: Operation, due_at: Instant) -> bool {
        let thread = client % self.queues.len();
        self.run.threads[thread].pending() < PENDING_MAX as u64
            && self.queues[thread].try_send(Command::One { client, operation, due_at }).is_ok()
    }

    /// Returns when all clients have begun to carry out the order, with the number of lists that lack a change.
    pub(super) fn order(&self, order: Order) -> usize {
        self.ask(|reply| Command::All(order, reply)).iter().sum()
    }

    /// Lets more clients begin a stage. Returns the number of those that have not finished it.
    pub(super) fn advance(&self, stage: Stage) -> usize {
        self.ask(|reply| Command::Advance(stage, reply)).iter().sum()
    }

    /// The state of all clients, thread by thread.
    pub(super) fn inspect(&self) -> Vec<ClientStatus> {
        self.ask(Command::Inspect).concat()
    }

    fn ask<T>(&self, command: impl Fn(oneshot::Sender<T>) -> Command) -> Vec<T> {
        let send = |queue: &mpsc::Sender<Command>| {
            let (reply, answer) = oneshot::channel();
            let _ = queue.blocking_send(command(reply));
            answer
        };
        let answers = Vec::from_iter(self.queues.iter().map(send));
        answers.into_iter().map(|it| it.blocking_recv().expect("the thread runs")).collect()
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.queues.clear();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// It runs the tasks itself. A `LocalSet` would be a second scheduler, which polls its main future whenever a socket is ready.
pub(super) fn runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread().enable_all().build_local(LocalOptions::default())
}

async fn serve(run: &Arc<Run>, thread: usize, mut commands: mpsc::Receiver<Command>) {
    let threads = run.threads.len();
    let clients = Vec::from_iter(
        (thread..run.plan.clients.len()).step_by(threads).map(|it| Client::start(run, it)),
    );
    let pacer_of = |stage| {
        let pacer = StagePacer::new(stage, 0..clients.len(), threads);
        if run.plan.workload.closed_loop.is_some() { pacer.for_large_clients() } else { pacer }
    };
    let mut pacer = pacer_of(Stage::Register);
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let command = tokio::select! {
            command = commands.recv() => command,
            _ = checks.tick() => {
                carry_out(Order::Check, &clients);
                continue;
            }
        };
        match command {
            Some(Command::One { client, operation, due_at }) => {
                run.threads[thread].tally().record(Timing::GeneratorLag, due_at.elapsed());
                let client = &clients[client / threads];
                match operation {
                    Operation::Change(topic, step) => {
                        client.providers.change(topic, step, Some(due_at))
                    }
                    Operation::TimedChange(topic) => {
                        if let Some(mut observer) = run.observer() {
                            observer.changes.on_send(topic);
                        }
                        client.providers.change(topic, Step::Register, Some(due_at));
                    }
                    Operation::Ping => client.ping(due_at),
                    Operation::Join => client.join(),
                    Operation::Query(topic) => client.query(topic, due_at),
                    Operation::Reconnect => client.reconnect(due_at),
                    Operation::Ramp(count) => {
                        client.ramp_calls.iter().for_each(|it| it.start(count, due_at))
                    }
                }
            }
            Some(Command::All(order, reply)) => _ = reply.send(carry_out(order, &clients)),
            Some(Command::Advance(stage, reply)) => {
                if pacer.stage != stage {
                    pacer = pacer_of(stage);
                }
                for &next in pacer.advance(Instant::now(), |it| clients[it].has_finished(stage)) {
                    clients[next].begin(stage);
                }
                let _ = reply.send(pacer.unfinished());
            }
            Some(Command::Inspect(reply)) => {
                let _ = reply.send(clients.iter().map(|it| it.status()).collect());
            }
            None => return,
        }
    }
}

fn carry_out(order: Order, clients: &[Rc<Client>]) -> usize {
    let (now, mut behind) = (Instant::now(), 0);
    for client in clients {
        match order {
            Order::Check => behind += client.check(now),
            Order::Stall => client.stall(),
            Order::StopConsuming => client.stop_consuming(),
            Order::StartLoop => client.loop_calls.iter().for_each(|it| it.start()),
            Order::ReadBack => client.loop_calls.iter().for_each(|it| it.start_read_back()),
        }
    }
    behind
}
