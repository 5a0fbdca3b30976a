//! Measures the extra latency of a change across two single-node data centers.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use serde_json::json;

use super::paths::data_ids;
use super::scene::Scene;
use crate::harness::clients::loopback;
use crate::harness::host::Seats;
use crate::harness::kind::Kind;
use crate::harness::target::{self, Target};
use crate::harness::timeline::{nanos, times};
use crate::report::{Report, quantile_ms, rounded};

/// The title of this step's table.
pub(super) const TITLE: &str = "cluster: one change at a time, published in one data center";
pub(super) const OTHER: &str = "the other one";
const CENTERS: [(&str, u8); 2] = [("west", 200), ("east", 201)];
const SERVICES: usize = 48;

/// Measures the given number of changes.
pub(super) fn run(seats: Seats, changes: usize, report: &mut Report) -> io::Result<()> {
    let folder = target::data_directory()?;
    let start = |(name, last)| start(name, last, folder.path(), seats);
    let [west, east] = CENTERS.map(start);
    let (west, east) = (west?, east?);
    let [(west_name, west_octet), (_, east_octet)] = CENTERS;
    see(east_octet, west_name, west_octet)?;
    let services = data_ids("Center", SERVICES);
    let mut scene = Scene::open(
        services.clone(),
        west.address,
        &[west.address, east.address],
    )?;
    let mut shown = [times(), times()];
    for data_id in services.iter().cycle().take(changes) {
        let from = Instant::now();
        scene.change(|changed| changed == data_id)?;
        scene.await_delivery()?;
        for (times, at) in shown.iter_mut().zip(scene.shown(data_id)) {
            let took = at.expect("it was waited for") - from;
            times.saturating_record(nanos(took));
        }
    }
    let near = quantile_ms(&shown[0], 0.5);
    for (place, times) in ["the same center", OTHER].into_iter().zip(&shown) {
        let p50 = quantile_ms(times, 0.5);
        report.row(
            TITLE,
            json!({
                "shown_in": place,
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
fn start(name: &str, last: u8, folder: &Path, seats: Seats) -> io::Result<Target> {
    let address = loopback(last);
    let settings = [
        format!("--bind={address}"),
        format!("--data-center={name}"),
        format!("--data-dir={}", folder.join(name).display()),
        "--cores=1".to_owned(),
    ];
    let clients = SocketAddr::from((address, 9600)).into();
    Target::launch(Kind::Rollcall, name, clients, &settings, seats.shared())?.ready()
}

/// Adds data center `name` at loopback octet `last` as a remote of the one at octet `from`.
fn see(from: u8, name: &str, last: u8) -> io::Result<()> {
    let (door, other) = (format!("{}:9615", loopback(from)), loopback(last));
    let mut command = Command::new(target::binary()?);
    command.args(["center", "add", name, &other.to_string(), "--http", &door]);
    let told = command.output()?;
    let why = || io::Error::other(String::from_utf8_lossy(&told.stderr).into_owned());
    told.status.success().then_some(()).ok_or_else(why)
}
