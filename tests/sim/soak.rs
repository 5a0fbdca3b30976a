//! The soak test: runs worlds with consecutive seeds, and reports the rate, every failing
//! seed, and in how many worlds each exemption has applied.

use std::collections::{BTreeMap, BTreeSet};
use std::panic;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::world::{self, Exemption, Scenario};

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
            let mut applied = Vec::new();
            while started.elapsed() < self.time {
                let index = taken.fetch_add(1, Ordering::Relaxed);
                if index >= self.seeds {
                    break;
                }
                match exemptions_if_sound(self.first.wrapping_add(index)) {
                    Some(exemptions) => applied.extend(exemptions),
                    None => _ = failures.fetch_add(1, Ordering::Relaxed),
                }
                if (done.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(REPORT_EVERY) {
                    report();
                }
            }
            applied
        };
        let mut worlds = BTreeMap::<Exemption, u64>::new();
        thread::scope(|scope| {
            let threads = Vec::from_iter((0..self.threads).map(|_| scope.spawn(work)));
            for exemption in
                threads.into_iter().flat_map(|it| it.join().expect("panics are caught"))
            {
                *worlds.entry(exemption).or_default() += 1;
            }
        });
        println!("worlds in which each exemption has applied: {worlds:#?}");
        report();
        failures.into_inner()
    }
}

/// Some seeds also run one of the longer schedules.
fn run(seed: u64) -> Result<BTreeSet<Exemption>, String> {
    let summary = world::run(seed, None)?;
    match seed % 101 {
        0 => world::run_drills(seed, None).map_err(|it| format!("drills of {it}")),
        1..4 if world::is_fit_for_power_losses(Scenario::basic(seed)) => {
            world::run_power_losses(seed, None).map_err(|it| format!("power losses of {it}"))
        }
        4..14 => world::run_lease_faults(seed, None).map_err(|it| format!("leases of {it}")),
        _ => Ok(()),
    }?;
    Ok(summary.exemptions)
}

fn exemptions_if_sound(seed: u64) -> Option<BTreeSet<Exemption>> {
    let ran = panic::catch_unwind(|| run(seed));
    let ran = ran.unwrap_or_else(|_| Err(format!("seed={seed} panicked")));
    let report = |what: &String| println!("{what}\n    in {:?}", Scenario::of(seed));
    ran.inspect_err(report).ok()
}
