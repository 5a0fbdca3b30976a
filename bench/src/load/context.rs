//! The state that the threads of a run share.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
};
use std::time::{Duration, Instant};

use super::cluster::Cluster;
use super::findings::Findings;
use super::ledger::Ledger;
use super::list::Scanner;
use super::observer::Observer;
use super::plan::Plan;
use super::ramp::slices::Slices;
use super::tally::Tally;

pub(super) struct Run {
    pub(super) plan: Plan,
    pub(super) cluster: Cluster,
    pub(super) scanner: Scanner,
    ledgers: Vec<RwLock<Ledger>>,
    pub(super) findings: Mutex<Findings>,
    /// Only the run of a fleet has one.
    observer: Option<Mutex<Observer>>,
    /// The Nacos access token, and when to renew it.
    pub(super) token: Mutex<Option<(Arc<str>, Instant)>>,
    /// The first refusal for lack of a permission.
    pub(super) denial: OnceLock<String>,
    /// A consumer has had a wrong list. It becomes a finding when it ends.
    pub(super) has_faults: AtomicBool,
    pub(super) is_cleaning_up: AtomicBool,
    pub(super) has_loop_ended: AtomicBool,
    /// When the setup ended.
    pub(super) measured_from: OnceLock<Instant>,
    /// One for each worker thread.
    pub(super) threads: Vec<ThreadState>,
}

#[derive(Default)]
#[repr(align(128))]
pub(super) struct ThreadState {
    tally: Mutex<Tally>,
    pub(super) slices: Mutex<Slices>,
    /// The numbers of changes, queries, reconnects and first subscriptions that have begun and ended.
    begun: AtomicU64,
    ended: AtomicU64,
}

impl Run {
    pub(super) fn new(plan: Plan, cluster: Cluster, threads: usize) -> Self {
        Self {
            scanner: Scanner::new(&plan),
            ledgers: (0..plan.topics())
                .map(|it| RwLock::new(Ledger::new(plan.providers_of(it))))
                .collect(),
            threads: (0..threads.min(plan.clients.len()).max(1))
                .map(|_| ThreadState::default())
                .collect(),
            plan,
            cluster,
            findings: Mutex::default(),
            observer: None,
            token: Mutex::default(),
            denial: OnceLock::new(),
            measured_from: OnceLock::new(),
            has_faults: AtomicBool::new(false),
            is_cleaning_up: AtomicBool::new(false),
            has_loop_ended: AtomicBool::new(false),
        }
    }

    /// Makes this the run of a fleet.
    pub(super) fn observed(self) -> Self {
        Self { observer: Some(Mutex::default()), ..self }
    }

    pub(super) fn is_observed(&self) -> bool {
        self.observer.is_some()
    }

    pub(super) fn observer(&self) -> Option<MutexGuard<'_, Observer>> {
        self.observer.as_ref().map(lock)
    }

    /// Counts a refusal or a misaddressed push as a fault of a fleet.
    pub(super) fn count_wrong(&self) {
        if let Some(mut observer) = self.observer() {
            observer.faults.wrong += 1;
        }
    }

    pub(super) fn ledger(&self, topic: usize) -> RwLockReadGuard<'_, Ledger> {
        self.ledgers[topic].read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn ledger_mut(&self, topic: usize) -> RwLockWriteGuard<'_, Ledger> {
        self.ledgers[topic].write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn token(&self) -> Option<Arc<str>> {
        self.cluster.key.as_ref()?;
        lock(&self.token).as_ref().map(|(token, _)| Arc::clone(token))
    }

    pub(super) fn tolerance(&self) -> Duration {
        Duration::from_secs_f64(self.plan.workload.tolerance)
    }

    pub(super) fn is_cleaning_up(&self) -> bool {
        self.is_cleaning_up.load(Ordering::Relaxed)
    }

    /// Whether the clients of a closed loop start further operations.
    pub(super) fn is_looping(&self) -> bool {
        !self.has_loop_ended.load(Ordering::Relaxed) && !self.is_cleaning_up()
    }

    /// The time from the end of the setup until `at`.
    pub(super) fn time_of(&self, at: Instant) -> Duration {
        self.measured_from.get().map_or(Duration::ZERO, |&from| at - from)
    }

    /// The number of operations in progress.
    pub(super) fn pending(&self) -> u64 {
        self.threads.iter().map(ThreadState::pending).sum()
    }

    /// Takes what all threads have counted since the last call.
    pub(super) fn take_tally(&self) -> Tally {
        let mut sum = Tally::default();
        for thread in &self.threads {
            let taken = std::mem::take(&mut *thread.tally());
            sum.merge(&taken);
        }
        sum
    }
}

impl ThreadState {
    pub(super) fn tally(&self) -> MutexGuard<'_, Tally> {
        lock(&self.tally)
    }

    pub(super) fn begin(&self) {
        self.begun.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn end(&self) {
        self.ended.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn pending(&self) -> u64 {
        let ended = self.ended.load(Ordering::SeqCst);
        self.begun.load(Ordering::SeqCst) - ended
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
