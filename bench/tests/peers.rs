//! Runs a small fan-out against third-party servers. The load generator fails unless every
//! subscriber receives the complete value of every change.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use serde_json::Value as Json;

/// The servers that CI installs, because they are small and start quickly.
const SMALL: [&str; 2] = ["redis", "nats"];

#[test]
fn a_peer_is_measured_like_the_server() {
    require(&SMALL);

    let result = result(&mut fanout(&SMALL.join(",")));

    let rows = result["results"]["fanout: one change until all have it"].as_array();
    let rows = rows.expect("a table");
    let servers: Vec<_> = rows.iter().map(|row| &row["server"]).collect();
    assert_eq!(servers, ["floor", "redis", "nats"]);
    assert!(
        rows.iter()
            .all(|row| row["p50_ms"].as_f64() > Some(0.0) && row["server_us"].as_f64() > Some(0.0)),
        "{rows:?}"
    );
}

#[test]
fn a_peer_that_is_not_installed_is_named_and_left_out() {
    let tools = tempfile::tempdir().expect("a temporary directory");
    // Provide only the tools that the script needs, so that it cannot find the server.
    for tool in ["bash", "dirname"] {
        let found = ["/usr/bin", "/bin"].map(|folder| Path::new(folder).join(tool));
        let found = found.iter().find(|path| path.exists());
        symlink(found.expect("a shell"), tools.path().join(tool)).expect("a new folder");
    }
    let mut command = fanout("redis");
    command.env("PATH", tools.path());

    let result = result(&mut command);

    let peers = &result["results"]["peers: servers of others"];
    assert_eq!(peers[0]["server"], "redis");
    assert_eq!(peers[0]["version"], "missing: run bench/peers/setup redis");
    assert_eq!(peers[0]["installed"], false);
}

#[test]
fn a_scenario_names_the_servers_it_can_measure() {
    let output = bench().args(["publish", "--vs", "redis"]).output();
    let output = output.expect("the bench runs");

    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{stderr}");
    assert!(
        stderr.contains("redis speaks another protocol") && stderr.contains("sofaregistry"),
        "{stderr}"
    );
}

/// Builds a fan-out command that compares a baseline with the given servers.
fn fanout(peers: &str) -> Command {
    let mut command = bench();
    command.args(["fanout", "--spawn", "floor", "--vs", peers]);
    command.args(["--subscribers", "50", "--payload", "65536"]);
    command.args(["--changes", "3", "--rounds", "2", "--check"]);
    command
}

fn bench() -> Command {
    Command::new(env!("CARGO_BIN_EXE_rollcall-bench"))
}

/// Runs a command that must succeed and returns its JSON report.
fn result(command: &mut Command) -> Json {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let json = folder.path().join("result.json");
    let output = command.arg("--json").arg(&json).output();
    let output = output.expect("the bench runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    serde_json::from_slice(&std::fs::read(&json).expect("a result file")).expect("JSON")
}

/// Fails the test unless these servers are installed.
fn require(peers: &[&str]) {
    let is_absent = |peer: &&&str| {
        let script = format!("{}/peers/{peer}.sh", env!("CARGO_MANIFEST_DIR"));
        let output = Command::new(script).arg("check").output();
        !output.is_ok_and(|output| output.status.success())
    };
    let absent: Vec<_> = peers.iter().filter(is_absent).collect();
    assert!(absent.is_empty(), "{absent:?} is not installed: run bench/peers/setup");
}
