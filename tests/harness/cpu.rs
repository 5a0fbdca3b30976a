//! Limits the active tests to one per CPU.
//!
//! More tests run at once than there are CPUs (`.cargo/config.toml`), so that those that wait for a timer cost no time. A test claims a CPU when
//! it starts its first node or client: on an overloaded host leases expire and journals fall behind. It releases the CPU before a long wait.
//!
//! A node pins its first data core to the first CPU that it may use, so one-core nodes start with the affinity of their test's CPU. Nodes with
//! several cores, clients and the test's own threads may use every CPU.

use std::cell::RefCell;
use std::num::NonZero;
use std::sync::{Condvar, LazyLock, Mutex};
use std::thread;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::context;

static FREE: LazyLock<Mutex<Vec<usize>>> = LazyLock::new(|| Mutex::new(usable_cpus()));
static RELEASED: Condvar = Condvar::new();

thread_local! {
    /// Each test has its own thread, so the claim is released when the test ends.
    static CLAIM: RefCell<Option<Claim>> = const { RefCell::new(None) };
}

/// The allowed CPUs, but no more than the CPU quota. The order differs between processes, so that they do not all prefer the same CPU.
fn usable_cpus() -> Vec<usize> {
    let allowed = sched_getaffinity(None).expect("a thread has an affinity");
    let mut cpus: Vec<_> = (0..CpuSet::MAX_CPU).filter(|&cpu| allowed.is_set(cpu)).collect();
    let first = std::process::id() as usize % cpus.len();
    cpus.rotate_left(first);
    cpus.truncate(thread::available_parallelism().map_or(1, NonZero::get));
    cpus
}

struct Claim {
    cpu: usize,
}

impl Claim {
    fn wait() -> Self {
        let free = FREE.lock().expect("an unpoisoned lock");
        let free = RELEASED.wait_while(free, |free| free.is_empty());
        let cpu = free.expect("an unpoisoned lock").remove(0);
        context::with(|test| test.cpu = Some(cpu));
        Self { cpu }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        FREE.lock().expect("an unpoisoned lock").push(self.cpu);
        RELEASED.notify_one();
    }
}

/// Waits for a free CPU and keeps it until the test ends. Further calls do nothing.
pub fn claim() {
    // Only a test's own thread has a name. The threads that it spawns share its claim.
    if thread::current().name().is_none() {
        return;
    }
    CLAIM.with_borrow_mut(|claim| {
        claim.get_or_insert_with(Claim::wait);
    });
}

/// Gives the CPU back early, for a test that only waits from here on. Its nodes stay on that CPU, also when they restart.
pub fn release() {
    CLAIM.set(None);
}

/// Runs `spawn` on the test's CPU, so that the process that it starts inherits this affinity.
pub(crate) fn with_affinity<T>(spawn: impl FnOnce() -> T) -> T {
    let Some(cpu) = context::with(|test| test.cpu) else {
        return spawn();
    };
    let allowed = sched_getaffinity(None).expect("a thread has an affinity");
    let mut claimed = CpuSet::new();
    claimed.set(cpu);
    sched_setaffinity(None, &claimed).expect("an allowed CPU");
    let spawned = spawn();
    sched_setaffinity(None, &allowed).expect("the previous affinity");
    spawned
}
