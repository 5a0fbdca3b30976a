//! No command exits 0, or writes to standard output, after a refusal: every command against a mock on loopback and against a real node.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rollcall_tests::program::signal;
use rollcall_tests::{Cli, Options, Rollcall};
use serde_json::json;

const TOKEN: &str = "a-token-nobody-guesses";
const TOKEN_VARIABLE: &str = "ROLLCALL__ADMIN__TOKEN";

/// Every command that uses the admin API. `SELF` stands for the address of the server under test, and other words in capitals for the files that `run` writes.
const ADMIN_COMMANDS: [&str; 79] = [
    "status",
    "status --json",
    "status --wait 0",
    "top",
    "top --once",
    "drain n1",
    "drain n1 --cancel",
    "forget n1",
    "copies 2",
    "meta add n1",
    "meta remove n1",
    "meta replace n1 n2",
    "meta recover",
    "meta recover --yes",
    "moves pause",
    "moves resume",
    "emergency stop-pushes",
    "emergency resume-pushes",
    "emergency disable-client 127.0.0.9",
    "emergency enable-client 127.0.0.9",
    "emergency disabled-clients",
    "last-ref-time",
    "last-ref-time legacy",
    "center add west SELF",
    "center add west SELF --failover orders",
    "center list",
    "center list --json",
    "center pause west",
    "center resume west",
    "center remove west",
    "backup",
    "restore BACKUP",
    "restore BACKUP --dry-run",
    "restore EMPTY",
    "access add-key orders",
    "access rotate-key orders --overlap 1h",
    "access remove-key orders",
    "access accept-nacos-tokens --key-file KEY --until 1h",
    "access refuse-nacos-tokens",
    "access list",
    "access list-roles",
    "access add-user ann --password-file KEY",
    "access reset-password ann --password-file KEY",
    "access remove-user ann",
    "access add-role shop",
    "access remove-role shop",
    "access bind ann shop",
    "access unbind ann shop",
    "instance overrides",
    "config get a",
    "config set a 1",
    "config delete a",
    "config list",
    "config history",
    "config diff a",
    "config rollback a",
    "config purge a",
    "config listeners a",
    "config gray start a 1 --ips 127.0.0.1",
    "config gray status a",
    "config gray list",
    "config gray get a --beta",
    "config gray diff a --tag t",
    "config gray widen a --ips 127.0.0.1",
    "config gray promote a",
    "config gray stop a --beta",
    "config gray start a 1 --percent 10",
    "config gray widen a --percent 50",
    "config draft propose a 1",
    "config draft list",
    "config draft show a",
    "config draft get a --author b",
    "config draft approve a --revision 0000000000000000000000000000000000000000",
    "config draft reject a --author b --revision 0000000000000000000000000000000000000000 --comment c",
    "config draft withdraw a",
    "config export a.zip",
    "config import EXPORT",
    "config sync --from SELF --namespace prod",
    "watch configs --once --state state.json",
];
/// Every command that inspects a session.
const SESSION_COMMANDS: [&str; 3] = ["show shop", "clients", "who 127.0.0.1"];
/// Every command that uses the `/v1` API.
const CLIENT_COMMANDS: [&str; 5] = [
    "publish shop 127.0.0.1:80",
    "publish shop 127.0.0.1:80 --while pwd",
    "subscribe shop",
    "subscribe shop --once",
    "list",
];
/// Every command that uses whichever of the two APIs admits it.
const INSTANCE_COMMANDS: [&str; 7] = [
    "history shop",
    "instance list shop",
    "instance offline shop 127.0.0.1:80",
    "instance online shop 127.0.0.1:80",
    "instance weight shop 127.0.0.1:80 2",
    "instance metadata shop 127.0.0.1:80 a=b",
    "instance lift shop 127.0.0.1:80",
];
/// The commands that send no request to a Rollcall node.
const LOCAL_COMMANDS: [&str; 10] = [
    "version",
    "export-sofaregistry",
    "serve",
    "check-config",
    "journal",
    "tls",
    "demo",
    "completions",
    "man",
    "help",
];
const FILES: [(&str, &str); 4] = [
    ("KEY", "a-signing-key-of-more-than-thirty-two-bytes"),
    (
        "BACKUP",
        r#"{"values":[{"dataId":"a","instanceId":"i","group":"g","data":"1"},{"dataId":"b","instanceId":"i","group":"g","data":"2"}]}"#,
    ),
    ("EMPTY", r#"{"values":[],"clientsOff":[]}"#),
    ("ERROR", r#"{"success":false,"message":"no"}"#),
];

const SUCCESS: &str = r#"{"success":true}"#;
const FAILURE: &str = r#"{"success":false,"message":"the reason"}"#;
const PREVIEW: &str = r#"{"changes":[],"warnings":[]}"#;
const STATUS: &str = r#"{"cluster":null,"ready":true,"troubles":[],"healthy":true,"faults":[],"runtime":"epoll","warnings":[],"nodes":[]}"#;
const LOAD: &str = r#"{"upMs":1,"residentBytes":1,"cores":[]}"#;
const BUSIEST: &str = r#"{"services":[],"silent":[]}"#;
const SERVICES: &str =
    r#"{"services":[],"totals":{"services":0,"publishers":0,"subscribers":0},"silent":[]}"#;
const LIST: &str = r#"{"version":"1","providers":[{"value":"127.0.0.1:80"}]}"#;

fn every_command() -> impl Iterator<Item = &'static str> {
    ADMIN_COMMANDS
        .into_iter()
        .chain(SESSION_COMMANDS)
        .chain(CLIENT_COMMANDS)
        .chain(INSTANCE_COMMANDS)
        .chain(["import-nacos SELF"])
}

/// A server that sends scripted responses in order, and repeats the last.
struct Mock {
    address: SocketAddr,
    is_over: Arc<AtomicBool>,
}

impl Mock {
    fn start(responses: Vec<Vec<u8>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let is_over = Arc::new(AtomicBool::new(false));
        let is_dropped = Arc::clone(&is_over);
        thread::spawn(move || {
            let streams = listener.incoming().map_while(Result::ok);
            let streams = streams.take_while(|_| !is_dropped.load(Ordering::SeqCst));
            for (number, mut stream) in streams.enumerate() {
                read_request(&stream);
                // The command may have exited.
                let _ = stream.write_all(&responses[number.min(responses.len() - 1)]);
            }
        });
        Self { address, is_over }
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::SeqCst);
        // Wakes the thread from `accept`.
        let _ = TcpStream::connect(self.address);
    }
}

fn read_request(stream: &TcpStream) {
    let mut reader = BufReader::new(stream);
    let head = reader.by_ref().lines().map_while(Result::ok);
    let head = head.take_while(|line| !line.is_empty());
    let lengths = head.filter_map(|line| {
        line.to_lowercase().strip_prefix("content-length: ")?.parse::<u64>().ok()
    });
    let length = lengths.sum();
    let _ = reader.take(length).read_to_end(&mut Vec::new());
}

fn response(status: u16, body: &str) -> Vec<u8> {
    let length = body.len();
    format!("HTTP/1.0 {status} X\r\nLocation: /elsewhere\r\nContent-Length: {length}\r\n\r\n{body}")
        .into_bytes()
}

fn ok(body: &str) -> Vec<u8> {
    response(200, body)
}

fn command(line: &str, at: SocketAddr) -> Command {
    let line = line.replace("SELF", &at.to_string());
    Cli::line(&line).at(at).piped().command()
}

fn run(line: &str, at: SocketAddr, token: Option<&str>) -> Output {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (name, text) in FILES {
        std::fs::write(directory.path().join(name), text).expect("a writable file");
    }
    if line.contains("EXPORT") {
        let export = crate::config_entries::config_store_admin::zipped(&[("G/a", b"1")]);
        std::fs::write(directory.path().join("EXPORT"), export).expect("a writable file");
    }
    let mut command = command(line, at);
    command.current_dir(directory.path());
    command.envs(token.map(|token| (TOKEN_VARIABLE, token)));
    command.output().expect("the binary runs")
}

#[track_caller]
fn assert_refused(line: &str, output: &Output, printed_before: &str, error: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), printed_before, "{line}");
    assert!(stderr.starts_with("rollcall: "), "{line}: {stderr}");
    assert!(stderr.contains(error), "{line}: expected {error:?} in {stderr:?}");
}

fn assert_all_refused(cases: Vec<(Vec<u8>, &str)>) {
    for (response, error) in cases {
        let mock = Mock::start(vec![response]);
        for line in every_command() {
            let output = run(line, mock.address, None);

            assert_refused(line, &output, "", error);
            let controls = output.stderr.iter().filter(|it| it.is_ascii_control());
            assert_eq!(controls.count(), 1, "{line}: one plain line: {output:?}");
        }
    }
}

#[test]
fn the_tables_name_every_command() {
    let subcommands = |words: &[&str]| -> Vec<String> {
        let help = Cli::new(words).arg("--help").ok();
        let rows = help.split("ommands:\n").skip(1);
        let rows = rows.flat_map(|group| group.lines().take_while(|row| !row.is_empty()));
        let names = rows.map_while(|row| row.split_whitespace().next());
        let names = names.filter(|name| !LOCAL_COMMANDS.contains(name));
        names.map(str::to_owned).collect()
    };
    // `ready` takes no JSON and no credentials, and has its own test.
    let is_covered =
        |start: &str| every_command().chain(["ready"]).any(|line| line.starts_with(start));

    let names = subcommands(&[]);

    assert!(names.len() > 10, "{names:?}");
    for name in names {
        assert!(is_covered(&name), "{name}");
        for inner in subcommands(&[&name]) {
            assert!(is_covered(&format!("{name} {inner}")), "{name} {inner}");
        }
    }
    for group in ["gray", "draft"] {
        for name in subcommands(&["config", group]) {
            assert!(is_covered(&format!("config {group} {name}")), "config {group} {name}");
        }
    }
}

#[test]
fn an_error_status_fails_every_command() {
    assert_all_refused(vec![
        (response(400, FAILURE), "the reason"),
        (response(401, FAILURE), "authentication required: set ROLLCALL__ADMIN__TOKEN"),
        (response(403, FAILURE), "permission denied"),
        (response(404, "<html>\n</html>"), "use --http"),
        (response(429, FAILURE), "HTTP 429: the reason"),
        (response(500, SUCCESS), "HTTP 500"),
        (response(502, "[]"), "HTTP 502"),
        (response(503, STATUS), "retry"),
        (response(302, ""), "redirects are not followed"),
        (response(304, ""), "HTTP 304"),
        (response(204, ""), "HTTP 204"),
    ]);
}

#[test]
fn a_failure_with_status_200_fails_every_command() {
    let with_results = r#"{"success":false,"message":7,"ready":true,"troubles":[],"healthy":true,"faults":[],"runtime":"epoll","warnings":[],
        "nodes":[],"version":"1","providers":[]}"#;

    assert_all_refused(vec![
        (ok(FAILURE), "the reason"),
        (ok(r#"{"success":false}"#), "refused the request"),
        (ok(with_results), "refused the request"),
        (ok(r#"{"success":false,"message":"a\nb\u001b"}"#), r"a\nb\u{1b}"),
    ]);
}

#[test]
fn a_response_that_no_node_sends_fails_every_command() {
    let bodies = ["", "ok", "null", "[1]", r#"{"other":[]}"#, r#"{"values":[],"cl"#];
    let mut responses = Vec::from(bodies.map(ok));
    responses.push(b"SSH-2.0-mock\r\n".to_vec());
    responses.push(b"HTTP/1.0 200 OK\r\n\r\n\xff".to_vec());

    assert_all_refused(responses.into_iter().map(|it| (it, "unexpected response from")).collect());
}

#[test]
fn a_truncated_response_fails_every_command() {
    let short =
        |body: &str| format!("HTTP/1.0 200 OK\r\ncontent-length: 999\r\n\r\n{body}").into_bytes();

    assert_all_refused(vec![
        (Vec::new(), "connection closed without a response"),
        (b"HTTP/1.0 200 OK\r\n".to_vec(), "incomplete response"),
        (short("[]"), "incomplete response"),
        (short(SUCCESS), "incomplete response"),
    ]);
}

#[test]
fn a_confirmation_without_its_result_is_an_error() {
    for body in [SUCCESS, r#"{"success":true,"data":{}}"#] {
        let mock = Mock::start(vec![ok(body)]);
        for line in ["access add-key orders", "meta recover --yes", "backup", "show shop"] {
            assert_refused(line, &run(line, mock.address, None), "", "unexpected response");
        }
    }
}

#[test]
fn a_review_whose_response_is_lost_is_not_reported_as_refused() {
    let mock = Mock::start(vec![Vec::new(), ok(SUCCESS)]);
    let line = format!("config draft approve a --author b --revision {:040}", 0);

    assert_refused(&line, &run(&line, mock.address, None), "", "the change may have been applied");
}

#[test]
fn a_refusal_after_the_first_step_fails_the_command() {
    let draining = r#"{"cluster":"c","ready":true,"troubles":[],"healthy":true,"faults":[],"runtime":"epoll","warnings":[],
        "nodes":[{"name":"n1","state":"up","roles":"data","version":"1","slots":{"owned":2,"copied":3,"leaving":true}}]}"#;
    let unsettled = r#"{"cluster":null,"ready":false,"troubles":["starting"],"healthy":false,"faults":["starting"],
        "runtime":"epoll","warnings":[],"nodes":[]}"#;
    let cases: [(&str, &[&str], &str, &str); 10] = [
        ("restore BACKUP", &[PREVIEW, SUCCESS], "", "restored only 1 of 2 settings"),
        ("meta replace n1 n2", &[SUCCESS], "", "`rollcall meta remove n1`"),
        ("drain n1", &[SUCCESS], "", "progress is unknown"),
        ("drain n1", &[SUCCESS, draining], "n1: 5 slots left\n", "progress is unknown"),
        ("status --json --wait 100", &[unsettled], "", "the reason"),
        ("top --once", &[STATUS, LOAD], "", "the reason"),
        ("top --once", &[STATUS, LOAD, BUSIEST, STATUS, LOAD], "", "the reason"),
        ("who 127.0.0.1", &[r#"{"registrations":[],"silent":[]}"#], "", "the reason"),
        ("subscribe shop", &[LIST], "+ 127.0.0.1:80\n", "the reason"),
        ("publish shop 127.0.0.1:80 --while true", &[SUCCESS], "", "was not deregistered"),
    ];

    for (line, accepted, printed, error) in cases {
        for status in [200, 401, 500] {
            let responses = accepted.iter().map(|body| ok(body));
            let mock = Mock::start(responses.chain([response(status, FAILURE)]).collect());

            assert_refused(line, &run(line, mock.address, None), printed, error);
        }
    }
}

#[test]
fn subscribe_retries_an_unavailable_node_until_it_is_refused() {
    let empty = r#"{"version":"2","providers":[]}"#;
    let mock = Mock::start(vec![
        ok(LIST),
        response(503, FAILURE),
        response(304, ""),
        ok(empty),
        response(403, FAILURE),
    ]);

    let output = run("subscribe shop", mock.address, None);

    let printed = "+ 127.0.0.1:80\n- 127.0.0.1:80\n";
    assert_refused("subscribe", &output, printed, "permission denied");
}

#[test]
fn publish_reports_a_failed_renewal_at_once_and_exits_with_1_if_it_was_refused() {
    for (status, code) in [(403, 1), (503, 0)] {
        let mock = Mock::start(vec![ok(SUCCESS), response(status, FAILURE), ok(SUCCESS)]);
        let publish = command("publish shop 127.0.0.1:80", mock.address).spawn();
        let mut publish = publish.expect("the binary runs");
        let mut errors = BufReader::new(publish.stderr.take().expect("piped")).lines();

        let confirmation = errors.next().expect("a line").expect("text");
        let first = errors.next().expect("a line").expect("text");
        signal(publish.id(), "TERM");
        let output = publish.wait_with_output().expect("it exits");

        assert!(confirmation.contains("registered 127.0.0.1:80 for shop"), "{confirmation}");
        assert!(first.contains("cannot renew the registration"), "{first}");
        assert_eq!((output.status.code(), output.stdout.len()), (Some(code), 0));
    }
}

#[test]
fn publish_succeeds_if_its_provider_is_already_gone() {
    let mock = Mock::start(vec![ok(SUCCESS), response(404, FAILURE)]);

    let output = run("publish shop 127.0.0.1:80 --while true", mock.address, None);

    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

#[test]
fn a_backup_replaces_its_file_with_a_private_one_unless_it_fails() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("backup.json");
    std::fs::write(&file, "previous").expect("a writable file");
    let mock = Mock::start(vec![response(503, FAILURE), ok(r#"{"values":[]}"#)]);
    let back_up = |line| {
        let output = Cli::line(line).arg(&file).at(mock.address).output();
        (output.status.code(), std::fs::read_to_string(&file).expect("it exists"))
    };

    assert_eq!(back_up("backup --output"), (Some(1), "previous".into()));
    assert_eq!(back_up("backup"), (Some(0), "{\"values\":[]}\n".into()));

    assert_eq!(file.metadata().expect("it exists").mode() & 0o777, 0o600);
    assert_eq!(folder.path().read_dir().expect("it exists").count(), 1);
}

#[test]
fn a_dry_run_stops_if_its_preview_is_refused() {
    let mock = Mock::start(vec![response(404, FAILURE), ok(SUCCESS)]);

    let output = run("restore BACKUP --dry-run", mock.address, None);

    assert_refused("restore", &output, "", "does not serve this command");
}

#[test]
fn a_saved_error_is_not_restored() {
    let mock = Mock::start(vec![ok(SUCCESS)]);

    let output = run("restore ERROR", mock.address, None);

    assert_refused("restore", &output, "", "the file is not a backup");
}

#[test]
fn extreme_values_in_a_response_are_printed() {
    let (huge, most) = (format!("\u{202e}\x1b{}", "x".repeat(70_000)), u64::MAX);
    let status = json!({"cluster": huge, "ready": true, "troubles": [], "healthy": true, "faults": [],
        "runtime": "epoll", "warnings": [], "nodes": [
        {"name": huge, "state": "up", "roles": "data", "version": "1", "slots": {"owned": most, "copied": most, "leaving": false}}]});
    let busiest = json!({"silent": [], "services": [
        {"dataInfoId": huge, "changesPerSecond": 1e300, "changedMsAgo": most, "publishers": most, "subscribers": most}]});
    let digest = json!({"PUB": [
        {"dataId": "shop", "group": "g", "sourceAddress": {"addressString": "127.0.0.1:1"}, "dataList": [{"object": huge}]}]});
    let [status, busiest, digest] = [status, busiest, digest].map(|it| ok(&it.to_string()));
    let look = vec![status.clone(), ok(LOAD), busiest];

    for (line, responses) in [
        ("status --wait 0", vec![status]),
        ("show shop", vec![ok(SERVICES), digest]),
        ("top --once", [look.clone(), look].concat()),
    ] {
        let mock = Mock::start(responses);

        let output = run(line, mock.address, None);

        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{line}: {stderr}");
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.contains("xxxxxxxx"), "{line}");
        assert!(!printed.contains(['\u{202e}', '\x1b']), "{line}");
    }
}

/// A node that serves nothing without the token or an access key.
fn protected_node() -> Rollcall {
    let node = Rollcall::with(Options::cores(1).with_nacos().set("admin.token", TOKEN));
    let added = run("access add-key orders", node.addresses.meta, Some(TOKEN));
    assert!(added.status.success(), "{added:?}");
    node
}

#[test]
fn a_node_refuses_every_command_without_valid_credentials() {
    let node = protected_node();
    let at = node.addresses.session;
    let backup = run("backup", at, Some(TOKEN));
    assert!(backup.status.success() && backup.stdout.starts_with(b"{\"values\":[{"), "{backup:?}");

    for line in ADMIN_COMMANDS.into_iter().chain(SESSION_COMMANDS) {
        let error = "authentication required: set ROLLCALL__ADMIN__TOKEN";
        assert_refused(line, &run(line, at, None), "", error);
    }
    // Listing service names needs no key.
    for line in CLIENT_COMMANDS.into_iter().filter(|line| *line != "list") {
        assert_refused(line, &run(line, at, None), "", TOKEN_VARIABLE);
    }
    for line in INSTANCE_COMMANDS {
        assert_refused(line, &run(line, at, None), "", TOKEN_VARIABLE);
    }
    let wrong = run("backup", at, Some("another-token-of-some-length"));
    assert_refused("backup", &wrong, "", "authentication failed");

    let (publish, subscribe) = ("publish shop 127.0.0.1:80 --while true", "subscribe shop --once");
    let (wrong_key, unmatched) = ("orders:not-the-secret-of-it", "match no access key");
    for line in [publish, subscribe] {
        assert_refused(line, &run(line, at, Some(TOKEN)), "", "admin token cannot publish");
        assert_refused(line, &run(line, at, Some(wrong_key)), "", unmatched);
    }
    let opened = run("access add-key anonymous --publish * --subscribe *", at, Some(TOKEN));
    assert!(opened.status.success(), "{opened:?}");
    for (line, token, warning) in [
        (publish, TOKEN, "registered as anonymous"),
        (publish, wrong_key, unmatched),
        (subscribe, wrong_key, unmatched),
    ] {
        let output = run(line, at, Some(token));
        let is_warned = String::from_utf8_lossy(&output.stderr).contains(warning);
        assert!(output.status.success() && is_warned, "{line}: {output:?}");
    }
}

#[test]
fn the_bolt_port_of_a_node_fails_every_command() {
    let node = protected_node();

    for line in every_command() {
        assert_refused(line, &run(line, node.addresses.bolt, Some(TOKEN)), "", "--http");
    }
}

#[test]
fn a_command_does_not_move_to_the_port_of_another_process() {
    let node = Rollcall::start(1);
    let port = node.addresses.session.port();
    let hint = format!("HTTP/1.0 404 X\r\nRollcall-Session-Port: {port}; process=1\r\n\r\n");
    let mock = Mock::start(vec![hint.into_bytes()]);

    let output = run("config set a 1", mock.address, None);

    assert_refused("config set", &output, "", &format!("{port}, cannot be reached"));
}

#[test]
fn ready_fails_with_the_reason() {
    for (response, error) in [
        (response(503, "draining"), "is not ready: draining"),
        (response(404, ""), "use --http"),
        (ok("<html>"), "unexpected response"),
    ] {
        let mock = Mock::start(vec![response]);

        assert_refused("ready", &run("ready", mock.address, None), "", error);
    }
}
