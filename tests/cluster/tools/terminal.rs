//! The terminal tools: `rollcall top`, shell completion, and how commands and the log print what clients chose.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rollcall_tests::program::{Addresses, signal};
use rollcall_tests::text::Text;
use rollcall_tests::{
    Cli, Cluster, Options, RawClient, Registration, Rollcall, eventually, http, timing,
};
use serde_json::json;

/// A service name with all the usual special characters.
const ECHO: &str = "com.example.Echo:1.0@DEFAULT";

fn publish(client: &mut RawClient, service: &str, version: i64, value: &str) {
    let registration = Registration::new(service, service).version(version);
    client.register_ok(&registration.publish(Some(&[Text::from(value)])));
}

/// Runs `rollcall top`. Returns its output and the cells of each row of the service table.
fn top(at: SocketAddr) -> (String, Vec<Vec<String>>) {
    let text = Cli::line("top --once").at(at).ok();
    let rows = text.lines().skip_while(|line| !line.starts_with("Service "));
    let rows = rows.skip(1).map(|row| {
        let cells = row.split_whitespace();
        cells.map(str::to_owned).collect()
    });
    let rows = rows.collect();
    (text, rows)
}

fn top_lists_the_busiest_service_first_with_its_publisher_and_subscriber_counts(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    for service in ["quiet", "other"] {
        publish(&mut client, service, 1, "10.0.0.1:80");
    }
    client.register_ok(&Registration::new(ECHO, "sees").subscribe("zone"));
    node.client().register_ok(&Registration::new(ECHO, "sees").subscribe("global"));
    let mut other = node.client();
    other.register_ok(&Registration::new(ECHO, "sees, too").subscribe("dataCenter"));

    for version in 1..=50 {
        publish(&mut client, ECHO, version, &format!("10.0.0.{version}:80"));
    }

    let (text, rows) = top(node.addresses.meta);
    assert_eq!(rows.len(), 3, "{text}");
    assert_eq!((&*rows[0][0], &*rows[0][2]), (ECHO, "1"), "{text}");
    assert_ne!(rows[0][1], "0", "{text}");
    assert!(text.contains("standalone node"), "{text}");
    eventually("the closed subscriber is not counted", || top(node.addresses.data).1[0][3] == "2");
}
on_one_and_two_cores!(top_lists_the_busiest_service_first_with_its_publisher_and_subscriber_counts);

#[test]
fn top_on_any_node_shows_the_changes_and_load_of_the_whole_cluster() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all();
    let mut client = nodes[0].client();
    let mut other = nodes[1].client();
    other.register_ok(&Registration::new("shop", "sees").subscribe("global"));
    for version in 1..=20 {
        publish(&mut client, "shop", version, &format!("10.0.0.{version}:80"));
    }

    for node in &nodes {
        let (text, rows) = top(node.addresses.session);

        assert_eq!((&*rows[0][0], &*rows[0][2], &*rows[0][3]), ("shop", "1", "1"), "{text}");
        assert!(text.contains("n2") && text.contains("leader"), "{text}");
        let load = http::get(node.addresses.meta, "/api/load?node=n0").json();
        assert_eq!(load["cores"][0]["requests_publish"], 20, "{load}");
    }
}

#[test]
fn a_silent_node_does_not_make_the_shell_wait() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let at = silent.local_addr().expect("it is bound");
    let completed = |line: &str, word: &str| {
        let told = Cli::new(["--", line, word]).env("ROLLCALL_COMPLETE", "bash").output();
        assert!(told.status.success() && told.stderr.is_empty(), "{told:?}");
        String::from_utf8(told.stdout).expect("text")
    };
    let begun = Instant::now();

    let names = completed(&format!("rollcall drain --http {at} n"), "n");
    let flags = completed(&format!("rollcall drain --http {at} --ca"), "--ca");

    assert_eq!((&*names, &*flags), ("", "--cancel\n"));
    // The ordinary request timeout would take 5 s.
    timing::report("completion with a silent node", begun.elapsed(), Duration::from_secs(4));
}

/// Text that would set the title, forge a line and reverse what follows.
const HOSTILE: &str = "\x1b]0;x\x07\u{9b}\x7f\r\nFORGED\u{2028}\u{202e}";

#[track_caller]
fn assert_plain(text: &str) {
    let is_control =
        |it: char| (it.is_control() && it != '\n') || ['\u{2028}', '\u{202e}'].contains(&it);
    assert!(!text.contains(is_control) && !text.contains("\nFORGED"), "{text:?}");
    assert!(text.contains("FORGED"), "{text:?}");
}

fn rollcall(node: &Rollcall, words: &[&str]) -> Command {
    Cli::new(words).at(node.addresses.session).command()
}

/// A node on which one client has registered hostile names and values, and a very long value.
fn node_with_hostile_text() -> (Rollcall, RawClient) {
    let node = Rollcall::start(1);
    let mut client = node.client();
    let values =
        [format!("10.0.0.1:80?a={HOSTILE}"), format!("10.0.0.2:80?a={}", "x".repeat(70_000))];
    let values = values.map(|value| Text::from(&*value));
    for service in ["shop", HOSTILE] {
        let registration = Registration::new(service, service).app(HOSTILE).zone(HOSTILE);
        client.register_ok(&registration.publish(Some(&values)));
    }
    (node, client)
}

#[test]
fn no_command_prints_a_clients_control_characters_or_fails_on_a_closed_pipe() {
    let (node, _client) = node_with_hostile_text();
    let setting =
        json!({"dataId": "a", "instanceId": "i", "group": "g", "version": 1, "data": HOSTILE});
    http::post(node.addresses.meta, "/persistentData/put", &setting.to_string());

    for line in [
        "show shop",
        "who 127.0.0.1",
        "clients",
        "list",
        "subscribe shop --once",
        "instance list shop",
        "instance list shop --json",
        "backup",
    ] {
        let words: Vec<_> = line.split(' ').collect();
        let output = rollcall(&node, &words).output().expect("it runs");
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let unread = rollcall(&node, &words).stdout(writer).output().expect("it runs");

        assert!(output.status.success(), "{line}: {output:?}");
        assert_plain(&String::from_utf8_lossy(&output.stdout));
        assert!(unread.status.success() && unread.stderr.is_empty(), "{line}: {unread:?}");
    }
    let json = rollcall(&node, &["instance", "list", "shop", "--json"]).output();
    let json: serde_json::Value =
        serde_json::from_slice(&json.expect("it runs").stdout).expect("JSON");
    assert_eq!(json["instances"][0]["app"], HOSTILE);
    let error = rollcall(&node, &["who", HOSTILE]).output().expect("it runs").stderr;
    let error = String::from_utf8_lossy(&error);
    assert_plain(&error);
    assert_eq!(error.lines().count(), 1, "{error}");
}

#[test]
fn subscribe_prints_one_line_for_each_value() {
    let (node, _client) = node_with_hostile_text();
    let subscribe = rollcall(&node, &["subscribe", "shop"]).stdout(Stdio::piped()).spawn();
    let mut subscribe = subscribe.expect("it runs");

    let lines = BufReader::new(subscribe.stdout.take().expect("piped")).lines();
    let lines: Vec<_> = lines.map_while(Result::ok).take(2).collect();
    subscribe.kill().expect("a child process");
    subscribe.wait().expect("it exits");

    assert_plain(&lines[0]);
    assert!(lines[1].starts_with("+ 10.0.0.2:80?") && lines[1].len() > 70_000);
}

#[test]
fn both_log_formats_escape_control_characters() {
    for format in ["human", "json"] {
        let (addresses, folder) = (Addresses::free(), tempfile::tempdir().expect("a folder"));
        let usual = Options::cores(1).command(&addresses, folder.path());
        let words =
            usual.get_args().map(|word| if word == "json" { format.as_ref() } else { word });
        let mut command = Cli::new(words).command();
        command.envs(usual.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let mut node = command.stderr(Stdio::piped()).spawn().expect("it runs");
        let log = BufReader::new(node.stderr.take().expect("piped")).lines();
        let mut log = log.map_while(Result::ok);
        let is_ready =
            log.any(|line| line.contains("INFO ready") || line.contains(r#""message":"ready""#));

        let add_key = Cli::line("access add-key anonymous --publish").arg(HOSTILE);
        let is_added = add_key.at(addresses.meta).result().is_ok();
        // The node writes its whole log before it exits.
        signal(node.id(), "TERM");
        let lines: Vec<_> = log.collect();
        node.wait().expect("it exits");

        assert!(is_ready && is_added, "{format}");
        let line = lines.iter().find(|line| line.contains("opens the registry"));
        assert_plain(line.expect("a warning"));
    }
}
