//! The HTTP/2 server against h2spec, the conformance suite for RFC 7540 and RFC 7541.

use std::net::SocketAddr;

use rollcall_tests::{Options, Rollcall, drivers};

/// The number of cases, including the one that only strict mode runs.
const CASES: usize = 146;

/// Runs all cases with requests for `path`. Returns the names of those that fail or are skipped.
fn failures(server: SocketAddr, path: &str) -> Vec<String> {
    let (host, port) = (server.ip().to_string(), server.port().to_string());
    let mut h2spec = drivers::h2spec();
    // A case that passes never waits for the timeout.
    h2spec.args([
        "--strict",
        "--timeout",
        "60",
        "--host",
        &host,
        "--port",
        &port,
        "--path",
        path,
    ]);
    let output = h2spec.output().expect("h2spec runs");
    let report = String::from_utf8_lossy(&output.stdout);
    println!("{report}");
    let (cases, _) = report.split_once("Failures:").unwrap_or((&report, ""));
    let failed = cases.lines().filter_map(|line| line.split_once("× "));
    let failed: Vec<_> = failed.map(|(_, name)| name.trim().to_owned()).collect();
    let (passed, failures) = (CASES - failed.len(), failed.len());
    assert!(report.contains(&format!(
        "{CASES} tests, {passed} passed, 0 skipped, {failures} failed"
    )));
    failed
}

#[test]
fn the_grpc_port_passes_every_case_of_h2spec() {
    let node = Rollcall::with(Options::cores(1).with_nacos());

    for path in ["/", "/Request/request"] {
        assert_eq!(failures(node.nacos_grpc(), path), [""; 0], "{path}");
    }
}

#[test]
fn the_http_port_passes_every_case_of_h2spec_that_starts_with_the_preface() {
    let node = Rollcall::with(Options::cores(2).with_nacos());

    // This port takes anything but the preface for HTTP/1.1, and answers 400 before it closes.
    let excepted = ["2: Sends invalid connection preface"];
    assert_eq!(failures(node.nacos(), "/"), excepted);
}
