//! The terminal tools: `rollcall top` and shell completion.

use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::time::{Duration, Instant};

use rollcall_tests::program::binary;
use rollcall_tests::text::Text;
use rollcall_tests::{Cluster, RawClient, Registration, Rollcall, eventually, http, timing};

/// A service name with all the usual special characters.
const ECHO: &str = "com.example.Echo:1.0@DEFAULT";

fn publish(client: &mut RawClient, service: &str, version: i64, value: &str) {
    let registration = Registration::new(service, service).version(version);
    client.register_ok(&registration.publish(Some(&[Text::from(value)])));
}

/// Runs `rollcall top`. Returns its output and the cells of each row of the service table.
fn top(at: SocketAddr) -> (String, Vec<Vec<String>>) {
    let mut command = Command::new(binary());
    command.args(["top", "--once", "--http", &at.to_string()]);
    let told = command.output().expect("it runs");
    assert!(told.status.success(), "{told:?}");
    let text = String::from_utf8(told.stdout).expect("text");
    let rows = text
        .lines()
        .skip_while(|line| !line.starts_with("Service "));
    let rows = rows.skip(1).map(|row| {
        let cells = row.split_whitespace();
        cells.map(str::to_owned).collect()
    });
    let rows = rows.collect();
    (text, rows)
}

on_one_and_two_cores! {
    fn the_service_that_changes_most_is_on_top_with_those_who_publish_and_follow_it(cores: usize) {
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
        eventually("who is gone follows nothing", || top(node.addresses.data).1[0][3] == "2");
    }
}

#[test]
fn any_node_of_a_cluster_tells_what_changes_anywhere_and_how_busy_the_others_are() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all();
    let mut client = nodes[0].client();
    let mut other = nodes[1].client();
    other.register_ok(&Registration::new("shop", "sees").subscribe("global"));
    for version in 1..=20 {
        publish(
            &mut client,
            "shop",
            version,
            &format!("10.0.0.{version}:80"),
        );
    }

    for node in &nodes {
        let (text, rows) = top(node.addresses.session);

        assert_eq!(
            (&*rows[0][0], &*rows[0][2], &*rows[0][3]),
            ("shop", "1", "1"),
            "{text}"
        );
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
        let mut command = Command::new(binary());
        command
            .args(["--", line, word])
            .env("ROLLCALL_COMPLETE", "bash");
        let told = command.output().expect("it runs");
        assert!(told.status.success() && told.stderr.is_empty(), "{told:?}");
        String::from_utf8(told.stdout).expect("text")
    };
    let begun = Instant::now();

    let names = completed(&format!("rollcall drain --http {at} n"), "n");
    let flags = completed(&format!("rollcall drain --http {at} --ca"), "--ca");

    assert_eq!((&*names, &*flags), ("", "--cancel\n"));
    // The ordinary request timeout would take 5 s.
    timing::report(
        "completion with a silent node",
        begun.elapsed(),
        Duration::from_secs(4),
    );
}
