//! Upper bounds on wall-clock time, which only the benchmark `bench/latencies` enforces.
//!
//! Tests share their CPUs, so a bound would fail at random there. The benchmark runs the same scenarios one at a time.

use std::time::Duration;

/// Prints a measured time with its limit, and enforces the limit if `ROLLCALL_BENCH_LATENCIES` is set.
#[track_caller]
pub fn report(what: &str, took: Duration, limit: Duration) {
    println!("latency: {what}: {took:.1?} (limit {limit:?})");
    let is_benchmark = std::env::var_os("ROLLCALL_BENCH_LATENCIES").is_some();
    assert!(!is_benchmark || took < limit, "{what} took {took:?}: the limit is {limit:?}");
}
