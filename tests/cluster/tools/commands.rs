//! What all commands share: how they find a node and a token, JSON output, confirmations, failover and `--while`.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::process::{Child, Command};

use rollcall_tests::program::{signal, wait};
use rollcall_tests::tls::Certificates;
use rollcall_tests::{Cli, Cluster, Options, Rollcall, WAIT_TIMEOUT, cpu, eventually, http};
use serde_json::Value as Json;

const TOKEN: &str = "a-token-nobody-guesses";

fn rollcall(line: &str) -> Command {
    Cli::line(line).piped().command()
}

fn at(line: &str, node: impl ToString) -> Command {
    let mut command = rollcall(line);
    command.env("ROLLCALL_HTTP", node.to_string());
    command
}

#[track_caller]
fn stdout(command: &mut Command) -> String {
    let output = command.output().expect("the binary runs");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[track_caller]
fn assert_fails(command: &mut Command, cause: &str) {
    let output = command.output().expect("the binary runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(cause), "{command:?}: {output:?}");
}

fn lines(stream: Option<impl Read>) -> impl Iterator<Item = String> {
    BufReader::new(stream.expect("piped")).lines().map_while(Result::ok)
}

/// A command that is killed when the test ends.
struct Running(Child);

impl Running {
    fn start(command: &mut Command) -> Self {
        Self(command.spawn().expect("the binary runs"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn is_listed(node: SocketAddr, provider: &str) -> bool {
    http::get(node, "/v1/services/shop").body.contains(provider)
}

#[test]
fn every_reading_command_prints_json_at_every_http_port() {
    let node = Rollcall::with(Options::cores(1).with_nacos().set("admin.token", TOKEN));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (token, large) = (folder.path().join("token"), folder.path().join("large"));
    fs::write(&token, format!("\u{feff}{TOKEN}\r\n")).expect("a writable file");
    fs::write(&large, "a".repeat(900_000)).expect("a writable file");
    let addresses = node.addresses;
    http::request(addresses.session, "PUT", "/v1/services/shop/10.0.0.1:80?ttl=600", None);

    for port in [node.nacos(), addresses.session, addresses.meta, addresses.data] {
        let run = |line: &str| stdout(at(line, port).arg("--token-file").arg(&token));
        run(&format!("config set a --file {}", large.display()));
        run("instance weight shop 10.0.0.1:80 2");
        run("publish other 10.0.0.2:80 --while true");
        for line in [
            "status",
            "ready",
            "backup",
            "last-ref-time",
            "access list",
            "config get a",
            "config list",
            "config listeners a",
            "config gray list",
            "config gray status a",
            "instance list shop",
            "instance overrides",
            "subscribe shop --once",
            "history shop",
            "list",
            "show shop",
            "clients",
            "who 10.0.0.1",
        ] {
            let printed = run(&format!("{line} --json"));

            assert!(serde_json::from_str::<Json>(&printed).is_ok(), "{line} at {port}: {printed}");
        }
    }
}

#[test]
fn a_command_finds_the_node_in_its_configuration_from_any_directory() {
    let certificates = Certificates::new();
    let options = certificates.with_client_tls(Options::cores(1));
    let node = Rollcall::with(options.set("tls.http", "require"));
    let (session, meta) = (node.addresses.session, node.addresses.meta);
    let file = certificates.file("rollcall.toml");
    let text = format!(
        "[session]\nhttp = \"{session}\"\n[meta]\nhttp = \"0.0.0.0:{}\"\n[cluster]\nsecret_file = \"only-for-root\"\n\
         [tls]\ncertificate = \"tls/operator.pem\"\nkey = \"operator.key\"\nauthority = \"nodes-ca.pem\"\nhttp = \"require\"\n",
        meta.port()
    );
    fs::write(&file, text).expect("a writable file");
    let configured = |line| {
        let mut command = rollcall(line);
        command.env("ROLLCALL_CONFIG", &file).current_dir("/");
        command
    };

    stdout(&mut configured("access list"));
    stdout(&mut configured("subscribe shop --once"));
    assert_fails(&mut at("access list", meta), "TLS");
    assert_fails(&mut at("access list", "localhost:port"), "invalid address");
    let missing = certificates.file("missing.pem");
    assert_fails(
        configured("access list").env("ROLLCALL__TLS__AUTHORITY", missing),
        "cannot be read",
    );
    let clients = certificates.file("clients-ca.pem");
    assert_fails(
        configured("access list").env("ROLLCALL__TLS__AUTHORITY", clients),
        "check [tls] authority",
    );
}

#[test]
fn changes_are_confirmed_and_the_shell_clients_outlast_their_node() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let all: Vec<_> = nodes.iter().map(|it| it.addresses.session.to_string()).collect();
    let (all, last) = (all.join(","), nodes[2].addresses.session);
    for (line, confirmation) in [
        ("copies 3", "replicas to 3"),
        ("moves pause", "Paused"),
        ("moves resume", "Resumed"),
        (&format!("center add west {}", nodes[2].addresses.data), "data center west"),
        ("center remove west", "Removed data center west"),
        ("access add-key anonymous --publish * --subscribe * --may read", "anonymous"),
        ("access remove-key anonymous", "Removed access key anonymous"),
        ("access add-key anonymous --publish * --subscribe * --may read", "anonymous"),
    ] {
        let printed = stdout(&mut at(line, &all));
        assert!(printed.contains(confirmation), "{line}: {printed}");
    }
    let mut subscribe = Running::start(&mut at("subscribe shop", &all));
    let mut publish = Running::start(&mut at("publish shop 10.0.0.1:80", &all));
    let mut changes = lines(subscribe.0.stdout.take());
    let mut reports = lines(publish.0.stderr.take());
    assert_eq!(changes.next().as_deref(), Some("+ 10.0.0.1:80"));

    nodes[0].kill();
    cpu::release();

    assert!(reports.any(|line| line.contains("switched to")));
    let path = "/v1/services/shop/10.0.0.2:80?ttl=600";
    eventually("another provider registers", || {
        http::request(last, "PUT", path, None).status == 200
    });
    assert!(changes.any(|line| line == "+ 10.0.0.2:80"));
    eventually("the first provider is listed", || is_listed(last, "10.0.0.1:80"));
    stdout(&mut at("access list", &all));
}

#[test]
fn signals_reach_all_processes_of_the_command_and_its_exit_code_is_returned() {
    let node = Rollcall::start(1);
    let session = node.addresses.session;
    let trapping = "sh -c 'trap \"exit 7\" TERM; trap \"exit 0\" INT; echo up; while sleep 0.1; do :; done'; echo never";
    let pipeline = "sh -c 'echo up; exec sleep 60' | cat";

    for (command, name, code) in [
        (trapping, "TERM", 7),
        (trapping, "INT", 0),
        (pipeline, "TERM", 143),
        (pipeline, "USR1", 138),
    ] {
        let mut publish = at("publish shop 10.0.0.1:80 --while", session);
        let mut publish = Running::start(publish.arg(command));
        let mut printed = lines(publish.0.stdout.take());
        assert_eq!(printed.next().as_deref(), Some("up"));

        signal(publish.0.id(), name);

        assert_eq!(wait(&mut publish.0, WAIT_TIMEOUT).code(), Some(code), "{name} to {command}");
        // The pipe closes only when the last process of the command has ended.
        assert_eq!(printed.next(), None);
        eventually("the provider is removed", || !is_listed(session, "10.0.0.1:80"));
    }
}
