//! Runs every scenario at a small size, to check the server's correctness and not its speed.
//!
//! The load generator fails if a push is wrong or lost, a registration is refused, or a connection
//! is closed.

mod support;

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value as Json;

use support::{Server, binary};

#[test]
fn a_change_reaches_every_subscriber() {
    let rows = run(&[
        "fanout",
        "--subscribers",
        "20,200",
        "--payload",
        "128,65536",
        "--changes",
        "3",
        "--rounds",
        "2",
    ]);

    assert_eq!(rows.len(), 4);
    assert!(rows.iter().all(|row| row["p50_ms"].as_f64() > Some(0.0)), "{rows:?}");
}

#[test]
fn the_yardsticks_of_a_fan_out_are_measured_like_the_server() {
    let rows = run(&[
        "fanout",
        "--subscribers",
        "50",
        "--payload",
        "1024",
        "--changes",
        "3",
        "--rounds",
        "2",
        "--vs",
        "floor,floor+acks",
    ]);

    let servers: Vec<_> = rows.iter().map(|row| &row["server"]).collect();
    assert_eq!(servers, ["rollcall", "floor", "floor+acks"]);
    assert!(rows[1]["time_ratio"].is_number(), "{rows:?}");
}

#[test]
fn dns_queries_are_compared_with_an_echo_server() {
    let rows = run(&["dns", "--outstanding", "1,16", "--round-ms", "100", "--rounds", "2"]);

    let servers: Vec<_> = rows.iter().map(|row| &row["server"]).collect();
    assert_eq!(servers, ["rollcall-dns", "echo", "rollcall-dns", "echo"]);
    assert!(rows.iter().all(|row| row["per_second"].as_f64() > Some(0.0)));
}

#[test]
fn registrations_are_answered_one_at_a_time_and_pipelined() {
    let rows = run(&[
        "publish",
        "--connections",
        "4",
        "--round-ms",
        "100",
        "--rounds",
        "2",
        "--subscriber",
        "--payload",
        "16",
        "--vs",
        "toy",
    ]);

    assert_eq!(rows.len(), 4);
    assert!(rows.iter().all(|row| row["per_second"].as_f64() > Some(0.0)), "{rows:?}");
    assert!(rows[0]["pushes"].as_u64() > Some(0), "{rows:?}");
}

#[test]
fn a_full_server_accounts_for_its_memory_and_keeps_its_publishers_after_a_kill() {
    let result = result(&["box", "--part", "2000", "--rest-ms", "10", "--rounds", "1"]);

    let tables = &result["results"];
    let kinds = tables["box: memory by kind, as the server tells it"].as_array().expect("rows");
    let empty = kinds.iter().filter(|row| row["mib"].as_f64() <= Some(0.0));
    let empty: Vec<_> = empty.map(|row| &row["kind"]).collect();
    // No client disconnects while the server is filled.
    assert_eq!(empty, ["removals"], "{kinds:?}");
    assert!(tables["box: killed, and started again"][0]["publishers"].as_u64() >= Some(5_000));
}

#[test]
fn a_burst_is_answered_without_a_refusal() {
    let rows = run(&["burst", "--connections", "8", "--registrations", "500", "--rounds", "2"]);

    assert!(rows.iter().all(|row| row["refused"] == 0 && row["unanswered"] == 0), "{rows:?}");
}

#[test]
fn clients_that_connect_at_once_are_all_served() {
    let rows =
        run(&["storm", "--clients", "300", "--publishers", "20", "--rounds", "1", "--cores", "2"]);

    assert_eq!(rows[0]["clients"], 300);
    assert_eq!(rows[0]["services"], 15);
    assert!(rows[0]["pushes"].as_u64() >= Some(600), "{rows:?}");
    let times =
        ["served_median_ms", "served_max_ms", "all_served_ms"].map(|it| rows[0][it].as_f64());
    assert!(times[0] > Some(0.0) && times.is_sorted(), "{rows:?}");
}

#[test]
fn changes_at_a_fixed_rate_all_arrive() {
    let rows = run(&[
        "churn",
        "--publishers",
        "10",
        "--subscribers",
        "5",
        "--rate",
        "200",
        "--seconds",
        "1",
    ]);

    assert_eq!(rows[0]["changes"], 200);
}

#[test]
fn a_rolling_deployment_loses_no_change() {
    let rows = run(&["mixed", "--clients", "200", "--deploys", "50", "--seconds", "1"]);

    assert!(rows[0]["pushes"].as_u64() > Some(0), "{rows:?}");
}

#[test]
fn memory_is_read_with_clients_and_without() {
    let rows = run(&[
        "idle",
        "--connections",
        "100",
        "--publishers",
        "1000",
        "--after-s",
        "0",
        "--rest-ms",
        "100",
    ]);

    assert_eq!(rows.len(), 4);
    assert!(rows.iter().all(|row| row["rss_mib"].as_f64() > Some(0.0)), "{rows:?}");
}

#[test]
fn others_are_answered_while_many_are_pushed_to() {
    let rows = run(&["neighbours", "--subscribers", "200", "--listed", "100", "--load-ms", "400"]);

    assert_eq!(rows.len(), 3);
    assert_eq!(rows[0]["pushes"], 0);
    for loaded in &rows[1..] {
        assert!(loaded["pushes"].as_u64() > Some(0), "{rows:?}");
    }
}

#[test]
fn pushes_go_out_while_others_list_everything() {
    let rows = run(&[
        "curious",
        "--publishers",
        "300",
        "--services",
        "100",
        "--readers",
        "3",
        "--load-ms",
        "1000",
    ]);

    assert_eq!(rows.len(), 2);
    assert_eq!(rows[0]["answers"], 0);
    assert!(rows[1]["answers"].as_u64() > Some(0), "{rows:?}");
}

#[test]
fn subscribers_are_served_while_others_never_read() {
    let rows = run(&[
        "deaf",
        "--subscribers",
        "100",
        "--stalled-percent",
        "5",
        "--changes",
        "3",
        "--rounds",
        "2",
    ]);

    assert_eq!(rows[0]["server"], "5 never read");
    assert!(rows[1]["p99_ratio"].is_number(), "{rows:?}");
}

#[test]
fn stalled_subscribers_are_measured_on_the_baseline_servers_and_over_tls() {
    for (server, payload) in [("floor", "16"), ("floor+acks", "65536"), ("rollcall-tls", "1024")] {
        let command = ["stalled", "--spawn", server, "--payload", payload];
        let sizes = ["--subscribers", "20", "--changes", "3", "--rounds", "1"];

        let rows = run(&[&command[..], &sizes[..]].concat());

        assert_eq!(rows[0]["server"], "1 never read");
        assert!(rows[1]["p99_ratio"].as_f64() > Some(0.0), "{server}: {rows:?}");
    }
}

#[test]
fn two_cores_report_cross_core_messages() {
    let rows = run(&[
        "cores",
        "--connections",
        "8",
        "--outstanding",
        "4",
        "--subscribers",
        "50",
        "--round-ms",
        "100",
        "--rounds",
        "2",
    ]);

    assert_eq!(rows.len(), 4);
    assert!(rows[0]["crossings"].as_u64() > Some(0), "{rows:?}");
    assert_eq!(rows[1]["crossings"], 0, "{rows:?}");
}

#[test]
fn scaling_measures_every_load_and_reports_shared_cpus() {
    let line = "apart --core-counts 2 --connections 8 --round-ms 50 --rounds 1";
    let is_shared = std::thread::available_parallelism().map_or(1, usize::from) < 3;

    let result = result(&Vec::from_iter(line.split(' ')));

    let tables = &result["results"];
    let rows = tables["scaling: peak throughput by data cores"].as_array().expect("rows");
    assert_eq!(rows.len(), 8);
    for row in rows {
        assert!(row["server_us"].is_number() && row["wakeups_each"].is_number(), "{row}");
    }
    assert_eq!(rows[1]["shared_cpus"], is_shared);
    assert_eq!(result["notes"].to_string().contains("share CPUs"), is_shared);
    let two_cores = &tables["apart: two data cores beside one, each on a CPU of its own"];
    assert_eq!(two_cores[1]["rate_ratio"].is_null(), is_shared);
}

#[test]
fn the_journal_is_measured_and_a_killed_server_finds_all_publishers() {
    let result = result(&[
        "journal",
        "--connections",
        "4",
        "--round-ms",
        "100",
        "--subscribers",
        "20",
        "--publishers",
        "2000",
        "--rounds",
        "2",
    ]);

    let goals = result["goals"].as_array().expect("the numbers");
    assert_eq!(goals.len(), 7);
    assert!(goals.iter().all(|goal| goal["met"] != "missing"), "{goals:#?}");
    let starts = &result["results"]["journal: ready again after a kill"];
    assert_eq!(starts[1]["listed"], 2_000, "{starts}");
    let registrations = &result["results"]["journal: registrations per second with it and without"];
    assert!(registrations[0]["written_bytes_each"].as_f64() > Some(64.0), "{registrations}");
    assert!(registrations[1]["written_bytes_each"].is_null());
}

#[test]
fn every_goal_is_measured_or_reported_as_missing() {
    let result = result(&["goals", "--short", "--rounds", "1", "--vs", "redis"]);

    let goals = result["goals"].as_array().expect("the numbers");
    let met = |goal: &Json| goal["met"].as_str().map(str::to_owned);
    let unmeasured: Vec<_> = goals
        .iter()
        .filter(|goal| {
            ["missing", "not here"].map(str::to_owned).contains(&met(goal).unwrap_or_default())
        })
        .filter_map(|goal| goal["measured"].as_str())
        .collect();
    assert_eq!(goals.len(), 33);
    let excused = [
        "redis is not installed",
        "sofaregistry is not installed",
        "rnacos is not installed",
        "needs ",
    ];
    assert!(
        unmeasured.iter().all(|reason| excused.iter().any(|excuse| reason.starts_with(excuse))),
        "{goals:#?}"
    );
}

#[test]
fn a_config_change_reaches_every_listener_on_one_node_and_on_three() {
    let rows = run(&["config", "--listeners", "30", "--changes", "3"]);

    let nodes: Vec<_> = rows.iter().map(|row| &row["nodes"]).collect();
    assert_eq!(nodes, [1, 3]);
    let is_measured = |row: &Json| row["fetched_ratio"].as_f64() > Some(0.0);
    assert!(rows.iter().all(is_measured), "{rows:?}");
}

#[test]
fn a_fuzzy_watch_and_an_mcp_query_are_measured() {
    let rows =
        run(&["nacos3", "--names", "300", "--watchers", "20", "--queries", "20", "--samples", "2"]);

    let is_measured = |column: &&str| rows[0][column].as_f64() > Some(0.0);
    assert!(["first_sync_ms", "change_ms", "mcp_query_us"].iter().all(is_measured), "{rows:?}");
}

#[test]
fn every_cluster_goal_is_measured_and_clients_see_no_faults() {
    let result = result(&["cluster", "--short", "--rounds", "1"]);

    let goals = result["goals"].as_array().expect("the numbers");
    assert_eq!(goals.len(), 39);
    assert!(goals.iter().all(|goal| goal["met"] != "missing"), "{goals:#?}");
    for title in [
        "cluster: a fourth node joins under load",
        "cluster: a node is killed with its clients",
        "cluster: nodes are restarted one after the other",
        "cluster: all nodes are killed at once",
        "cluster: replicas in zones",
    ] {
        let seen = &result["results"][title][0];
        let faults = ["shorter", "versions_back", "wrong"].map(|fault| &seen[fault]);
        assert_eq!(faults, [0, 0, 0], "{title}: {seen}");
    }
    let failover = &result["results"]["cluster: all services fail over to another data center"][0];
    assert!(failover["first_list_ms"].as_f64() > Some(0.0), "{failover}");
    let limited = &result["results"]["cluster: memory limit"][0];
    assert_eq!(limited["lost"], 0, "{limited}");
}

#[test]
fn an_unknown_cluster_step_is_an_error_that_lists_the_steps() {
    let output = Command::new(env!("CARGO_BIN_EXE_rollcall-bench"))
        .args(["cluster", "--check", "--only", "slow pear"])
        .output()
        .expect("the bench runs");

    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains("; slow peer;"), "{stderr}");
}

#[test]
fn a_running_nacos_server_is_loaded_through_either_of_its_ports() {
    // An address of its own, because the ports must be the usual ones.
    let [.., high, low] = std::process::id().to_be_bytes();
    let ip = format!("127.253.{high}.{}", low.clamp(1, 254));
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut server = Command::new(binary());
    server.args(["--bind", &ip, "--cores", "1", "--log-format", "json", "--data-dir"]);
    server.arg(folder.path()).stderr(Stdio::piped());
    let mut server = Server(server.spawn().expect("the server starts"));
    let mut log = BufReader::new(server.0.stderr.take().expect("it is piped")).lines();
    assert!(log.any(|line| line.expect("text").contains("\"ready\"")));
    std::thread::spawn(move || log.count());

    for port in [8848, 9848] {
        let target = format!("{ip}:{port}");
        let sizes =
            ["--subscribers", "2", "--connections", "4", "--round-ms", "50", "--rounds", "1"];
        let result = result(&[&["nacos", "--target", &target], &sizes[..]].concat());

        let rates = &result["results"]["nacos: answers per second"];
        let is_measured =
            |row: usize| rates[row]["server"] == "nacos" && rates[row]["per_second"].is_number();
        assert!(is_measured(0) && is_measured(1), "{rates}");
    }
}

#[test]
fn an_unfinished_run_is_invalid() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let page = folder.path().join("page.html");

    let output = Command::new(env!("CARGO_BIN_EXE_rollcall-bench"))
        .args(["publish", "--check", "--html"])
        .arg(&page)
        .env("ROLLCALL_BINARY", "/bin/false")
        .output()
        .expect("the bench runs");

    assert!(!output.status.success());
    let page = std::fs::read_to_string(&page).expect("a page");
    assert!(page.contains("Invalid") && page.contains("did not start"), "{page}");
}

/// Runs a scenario and returns the rows of its only table.
fn run(arguments: &[&str]) -> Vec<Json> {
    let result = result(arguments);
    let tables = result["results"].as_object().expect("tables by name");
    let rows = tables.values().next().and_then(Json::as_array).expect("one table");
    rows.clone()
}

/// Runs a scenario, checks its HTML page and returns its JSON report.
fn result(arguments: &[&str]) -> Json {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let json = folder.path().join("result.json");
    let html = folder.path().join("result.html");

    let output = Command::new(env!("CARGO_BIN_EXE_rollcall-bench"))
        .args(arguments)
        .arg("--check")
        .arg("--json")
        .arg(&json)
        .arg("--html")
        .arg(&html)
        .env("ROLLCALL_BINARY", binary())
        // An unoptimized build takes half a minute to balance the usual number of slots.
        .env("ROLLCALL_TEST_SLOTS", "64")
        .output()
        .expect("the bench runs");

    let stderr = String::from_utf8_lossy(&output.stderr);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stderr}\n{printed}");
    let page = std::fs::read_to_string(&html).expect("a page");
    assert!(page.contains("<polyline") && page.ends_with("</html>"), "{page}");
    assert!(!page.contains("<script") && !page.contains("NaN"), "{page}");
    let result: Json =
        serde_json::from_slice(&std::fs::read(&json).expect("a result file")).expect("JSON");
    assert!(result["environment"]["kernel"].is_string(), "{result}");
    assert_eq!(result["valid"], true);
    result
}
