//! The soak test: runs worlds with consecutive seeds, and reports the rate and every failing
//! seed.

use std::panic;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::owners::{self, Scenario};

/// The number of seeds between two progress reports.
const REPORT_EVERY: u64 = 1_000;

/// A soak ends after its seeds or its time, whichever comes first.
pub(crate) struct Soak {
    pub(crate) first: u64,
    pub(crate) seeds: u64,
    pub(crate) time: Duration,
    pub(crate) threads: u64,
}

impl Soak {
    /// Returns the number of failures.
    pub(crate) fn run(&self) -> u64 {
        let started = Instant::now();
        let [taken, done, failures] = [0; 3].map(AtomicU64::new);
        let report = || {
            let seeds = done.load(Ordering::Relaxed);
            let per_second = seeds as f64 / started.elapsed().as_secs_f64();
            let failures = failures.load(Ordering::Relaxed);
            println!(
                "{seeds} seeds from {}, {per_second:.1} a second, {failures} failed",
                self.first
            );
        };
        let work = || {
            while started.elapsed() < self.time {
                let index = taken.fetch_add(1, Ordering::Relaxed);
                if index >= self.seeds {
                    break;
                }
                let has_failed = !is_sound(self.first.wrapping_add(index));
                failures.fetch_add(u64::from(has_failed), Ordering::Relaxed);
                if (done.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(REPORT_EVERY) {
                    report();
                }
            }
        };
        thread::scope(|scope| {
            for _ in 0..self.threads {
                scope.spawn(work);
            }
        });
        report();
        failures.into_inner()
    }
}

/// Some seeds also run one of the longer schedules.
fn run(seed: u64) -> Result<(), String> {
    owners::run(seed, None)?;
    match seed % 101 {
        0 => owners::run_drills(seed, None).map_err(|it| format!("drills of {it}")),
        1..4 if owners::is_fit_for_power_losses(Scenario::basic(seed)) => {
            owners::run_power_losses(seed, None).map_err(|it| format!("power losses of {it}"))
        }
        _ => Ok(()),
    }
}

fn is_sound(seed: u64) -> bool {
    let ran = panic::catch_unwind(|| run(seed));
    let ran = ran.unwrap_or_else(|_| Err(format!("seed={seed} panicked")));
    let report = |what: &String| println!("{what}\n    in {:?}", Scenario::of(seed));
    ran.inspect_err(report).is_ok()
}
