//! The soak test: runs cluster worlds with consecutive seeds on all CPUs, and reports the rate and
//! every failing seed.

use std::num::NonZero;
use std::panic;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::owners;

/// The number of seeds between two progress reports.
const REPORT_EVERY: u64 = 1_000;

/// Runs seeds from `first` until the time is over, and at least one. Returns the number of
/// failures.
pub(crate) fn run(first: u64, time: Duration) -> u64 {
    let (started, next, faults) = (Instant::now(), AtomicU64::new(first), AtomicU64::new(0));
    let report = || {
        let seeds = next.load(Ordering::Relaxed) - first;
        let per_second = seeds as f64 / started.elapsed().as_secs_f64();
        println!(
            "{seeds} seeds, {:.0} an hour, {:.0} times as fast as the clock, {} with a fault",
            per_second * 3_600.0,
            per_second * owners::RUN_DURATION.as_secs_f64(),
            faults.load(Ordering::Relaxed)
        );
    };
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            faults.fetch_add(u64::from(!is_sound(seed)), Ordering::Relaxed);
            if started.elapsed() >= time {
                break;
            }
            if seed % REPORT_EVERY == 0 {
                report();
            }
        }
    };
    let cpus = thread::available_parallelism().map_or(1, NonZero::get);
    thread::scope(|scope| {
        for _ in 0..if time.is_zero() { 1 } else { cpus } {
            scope.spawn(work);
        }
    });
    report();
    faults.into_inner()
}

fn is_sound(seed: u64) -> bool {
    let ran = panic::catch_unwind(|| owners::run(seed, None));
    let ran = ran.unwrap_or_else(|_| Err(format!("seed={seed} panicked")));
    ran.inspect_err(|what| println!("{what}")).is_ok()
}
