//! Kills all meta nodes and checks that the other nodes keep publishing and pushing.

use std::io;
use std::time::Duration;

use serde_json::json;

use super::latency::LatencyProbe;
use super::nodes::Nodes;
use crate::harness::host::CpuLayout;
use crate::report::{Report, quantile_ms, rounded};

/// The title of this step's table.
pub(super) const TITLE: &str = "cluster: no meta node lives";
pub(super) const WITHOUT: &str = "no meta node";
const ROLES: [&str; 6] = ["meta", "meta", "meta", "session,data", "session,data", "session,data"];

/// Starts nodes with separate roles and publishes changes for `length` without meta nodes, after a
/// baseline of a fifth of that time.
pub(super) fn run(layout: CpuLayout, length: Duration, report: &mut Report) -> io::Result<()> {
    let mut nodes = Nodes::start(&ROLES, layout)?;
    let mut probe = LatencyProbe::open(&nodes, &[3, 4, 5])?;
    let mut p50_before = None;
    for (what, length) in [("three meta nodes", length / 5), (WITHOUT, length)] {
        if what == WITHOUT {
            nodes.kill(&[0, 1, 2]);
        }
        probe.run_until(|_, elapsed| Ok(elapsed >= length))?;
        let times = probe.take_push_latencies();
        let p50 = quantile_ms(&times, 0.5);
        report.row(
            TITLE,
            json!({
                "alive": what,
                "seconds": rounded(length.as_secs_f64()),
                "pushes": times.len(),
                "p50_ms": p50,
                "p99_ms": quantile_ms(&times, 0.99),
                "max_ms": quantile_ms(&times, 1.0),
                "p50_by_before": p50_before.map(|before: f64| rounded(p50 / before)),
            }),
        );
        p50_before = Some(p50);
    }
    Ok(())
}
