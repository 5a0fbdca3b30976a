//! Measures the extra latency of a change across two single-node data centers.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::workloads::Probe;
use crate::harness::clients::loopback;
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::target::{self, LaunchSettings, Target};
use crate::harness::timeline::{latency_histogram, nanos};
use crate::load::cluster::Cluster;
use crate::load::observer::Receipt;
use crate::report::{Report, quantile_ms, rounded};

/// The title of this step's table.
pub(super) const TITLE: &str = "cluster: one change at a time, published in one data center";
pub(super) const OTHER: &str = "the other one";
const CENTERS: [(&str, u8); 2] = [("west", 200), ("east", 201)];
const SERVICES: usize = 48;

/// Measures the given number of changes.
pub(super) fn run(layout: CpuLayout, changes: usize, report: &mut Report) -> io::Result<()> {
    let folder = target::data_directory()?;
    let start = |(name, last)| start(name, last, folder.path(), layout);
    let [west, east] = CENTERS.map(start);
    let (west, east) = (west?, east?);
    let [(west_name, west_octet), (_, east_octet)] = CENTERS;
    add_remote_center(east_octet, west_name, west_octet)?;
    let probe = Probe {
        services: SERVICES,
        publisher: 0,
        nacos_subscribers: &[],
        bolt_subscribers: &[0, 1],
    };
    let fleet = probe.start(Cluster::with_default_ports([west.address, east.address]))?;
    let mut latencies = [latency_histogram(), latency_histogram()];
    for change in 0..changes {
        let delivery = fleet.change(&[change % SERVICES], Receipt::Content)?.remove(0);
        for (times, time) in latencies.iter_mut().zip(delivery.received.into_values()) {
            times.saturating_record(nanos(time));
        }
    }
    fleet.check()?;
    let near = quantile_ms(&latencies[0], 0.5);
    for (label, times) in ["the same center", OTHER].into_iter().zip(&latencies) {
        let p50 = quantile_ms(times, 0.5);
        report.row(
            TITLE,
            json!({
                "shown_in": label,
                "p50_ms": p50,
                "p99_ms": quantile_ms(times, 0.99),
                "later_ms": rounded(p50 - near),
                "changes": times.len(),
            }),
        );
    }
    Ok(())
}

/// Starts a single-node data center.
fn start(name: &str, last: u8, folder: &Path, layout: CpuLayout) -> io::Result<Target> {
    let address = loopback(last);
    let flags = vec![
        format!("--bind={address}"),
        format!("--data-center={name}"),
        format!("--data-dir={}", folder.join(name).display()),
        "--cores=1".to_owned(),
    ];
    let settings = LaunchSettings { flags, variables: Vec::new() };
    let clients = SocketAddr::from((address, 9600)).into();
    Target::launch(Kind::Rollcall, name, clients, &settings, layout.shared())?.ready()
}

/// Adds data center `name` at loopback octet `last` as a remote of the one at octet `from`.
fn add_remote_center(from: u8, name: &str, last: u8) -> io::Result<()> {
    let (admin_address, other) = (format!("{}:9615", loopback(from)), loopback(last));
    let mut command = Command::new(target::binary()?);
    command.args(["center", "add", name, &other.to_string(), "--http", &admin_address]);
    let output = command.output()?;
    let reason = || io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned());
    output.status.success().then_some(()).ok_or_else(reason)
}
