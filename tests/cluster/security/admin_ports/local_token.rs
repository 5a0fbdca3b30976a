//! Once a key exists, loopback gives no rights, and commands use the token in the data directory.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::addresses::free_port;
use rollcall_tests::{
    Cli, Cluster, Options, Rollcall, WAIT_TIMEOUT, http, local_token, messages, wait_for,
};

const CHANGE: &str = "/stopPushDataSwitch/close";
const PASSWORD: &str = "the-first-password";

fn with_first_user() -> Rollcall {
    Rollcall::with(Options::cores(1).with_nacos().set("access.first_password", PASSWORD))
}

fn may_cancel(node: &Rollcall) -> bool {
    let mut client = node.client();
    let id = client.send(&messages::cancel_addresses(&["127.0.0.1:1"]));
    let response = client.response(id);
    !String::from_utf8_lossy(&response.content).contains("cancel_address_from")
}

#[test]
fn the_first_key_ends_the_trust_in_loopback() {
    let node = Rollcall::start(1);
    assert_eq!(http::anonymous(node.addresses.meta, "GET", CHANGE).status, 200);
    assert!(may_cancel(&node));

    Key::add(&node, "orders", &["--subscribe", "*"]);

    let (meta, session) = (node.addresses.meta, node.addresses.session);
    for (port, method, path) in [
        (meta, "GET", CHANGE),
        (meta, "GET", "/api/operators"),
        (session, "POST", "/api/access/add?name=unwanted&may=administer"),
        (session, "GET", "/api/services"),
        (node.addresses.data, "GET", "/digest/datum/count"),
    ] {
        assert_eq!(http::anonymous(port, method, path).status, 401, "{path}");
    }
    assert!(http::anonymous(meta, "GET", CHANGE).body.contains("local.token"));
    assert_eq!(http::anonymous(session, "GET", "/console/connections").status, 303);
    assert!(!may_cancel(&node));
    assert_eq!(http::anonymous(meta, "GET", "/readyz").status, 200);
    assert!(run_access_ok(&node, &["list"]).contains("orders"));
    let file = fs::metadata(node.data_dir().join("local.token")).expect("the token file");
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
}

#[test]
fn explicit_settings_keep_admin_changes_open() {
    for (key, value) in [("admin.trust_loopback", "true"), ("access.open", "bolt,http")] {
        let node = Rollcall::with(Options::cores(1).set(key, value));
        Key::add(&node, "orders", &["--subscribe", "*"]);

        assert_eq!(http::anonymous(node.addresses.meta, "GET", CHANGE).status, 200);
        assert_eq!(may_cancel(&node), key == "admin.trust_loopback");
    }
}

#[test]
fn a_command_finds_the_token_of_each_node_and_prefers_its_own_credentials() {
    let (mut one, other) = (with_first_user(), with_first_user());
    let list = |address: SocketAddr| Cli::line("access list").at(address);

    for address in [one.addresses.meta, one.nacos(), other.addresses.session] {
        assert!(list(address).ok().contains("nacos"));
    }
    let named = list(one.addresses.meta).arg("--data-dir").arg(other.data_dir()).output();
    assert!(named.status.success() && named.stderr.is_empty(), "{named:?}");
    let refused = list(one.addresses.meta).token(Some("nacos:wrong")).result();
    assert!(refused.expect_err("a wrong password").contains("authentication failed"));

    let previous = local_token::bearer(one.data_dir()).expect("a token");
    let status =
        |node: &Rollcall| http::request_with(node.addresses.meta, "GET", CHANGE, &previous).status;
    assert_eq!((status(&one), status(&other)), (200, 401));
    one.kill_now();
    let waiting = Cli::line("status --wait 120").at(one.addresses.meta).piped().command().spawn();
    one.restart();
    let waited = waiting.expect("the binary runs").wait_with_output().expect("a child process");
    assert!(waited.status.success(), "{waited:?}");
    assert_eq!(status(&one), 401);
}

#[test]
fn beside_an_admin_token_the_local_one_counts_only_once_a_key_exists() {
    let token = "a-token-nobody-guesses";
    let node = Rollcall::launch(Options::cores(1).set("admin.token", token));
    let command = |line| Cli::line(line).at(node.addresses.meta);
    command("status --wait 120").token(Some(token)).ok();

    assert!(command("access add-key one").result().is_err());
    command("access add-key one").token(Some(token)).ok();
    command("access add-key two").ok();
}

#[test]
fn guesses_from_loopback_do_not_block_commands() {
    let node = with_first_user();
    let guess = |number| format!("Authorization: Bearer a-wrong-token-{number}\r\n");
    let mut replies =
        (0..100).map(|it| http::request_with(node.addresses.meta, "GET", CHANGE, &guess(it)));
    assert!(replies.any(|it| it.status == 429));

    run_access_ok(&node, &["list"]);
}

/// The head of the first request that `command` sends to `address`.
fn request_to(address: SocketAddr, mut command: Command) -> String {
    // The kernel closes the ports of a killed node shortly after its exit.
    let listener = wait_for("the port is free", || TcpListener::bind(address).ok());
    let mut command = command.spawn().expect("the binary runs");
    let (stream, _) = listener.accept().expect("a connection");
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let head = String::from_iter(lines.take_while(|it| !it.is_empty()));
    drop(listener);
    command.wait().expect("a child process");
    head
}

#[test]
fn the_token_goes_to_no_other_listener() {
    let mut node = with_first_user();
    let (meta, directory) = (node.addresses.meta, node.data_dir().to_owned());
    let check = |address| {
        let list = Cli::line("access list --data-dir").arg(&directory).at(address);
        let head = request_to(address, list.piped().command());
        assert!(head.contains("/api/access") && !head.contains("Authorization"), "{head}");
    };

    check(free_port([127, 0, 0, 1].into()));
    check(SocketAddr::from(([127, 0, 0, 2], meta.port())));
    node.kill_now();
    check(meta);
}

#[test]
fn a_node_that_has_not_joined_trusts_only_its_token() {
    let cluster = Cluster::new();
    let node = Rollcall::launch(cluster.options(0));
    wait_for("the admin port responds", || {
        http::try_get(node.addresses.meta, "/livez", WAIT_TIMEOUT)
    });

    assert_eq!(http::anonymous(node.addresses.meta, "GET", CHANGE).status, 401);
    assert_ne!(http::get(node.addresses.meta, CHANGE).status, 401);
}

#[test]
fn a_restore_that_would_lock_itself_out_changes_nothing() {
    let (folder, nodes) = (
        tempfile::tempdir().expect("a folder"),
        [(); 2].map(|()| Rollcall::with(Options::cores(1))),
    );
    let ([source, empty], file) = (&nodes, folder.path().join("backup.json"));
    Cli::line("config set db secret").at(source.addresses.meta).ok();
    Key::add(source, "orders", &["--read-config=*"]);
    Cli::line("backup").arg(&file).at(source.addresses.meta).ok();
    let token = fs::read_to_string(empty.data_dir().join("local.token")).expect("a token");
    local_token::hide(empty.data_dir());
    let restore = || Cli::line("restore").arg(&file).at(empty.addresses.meta);

    let refused = restore().result().expect_err("no token");

    assert!(refused.contains("nothing was restored"), "{refused}");
    assert!(!run_access_ok(empty, &["list"]).contains("orders"));
    assert!(restore().token(Some(token.trim())).ok().contains("1 config entry"));
}
