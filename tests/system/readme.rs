//! What the README has people type, word for word, on a node with the usual ports.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rollcall_tests::program::{binary, example, signal, wait};
use rollcall_tests::{Network, eventually, http};
use tempfile::TempDir;

const README: &str = include_str!("../../README.md");
const NODE: &str = "127.0.0.1:9603";

/// The command of the README that begins so, without what is said of it.
fn typed(beginning: &str) -> &'static str {
    let mut lines = README.lines().filter_map(|line| line.strip_prefix("    "));
    let line = lines.find(|line| line.starts_with(beginning));
    let line = line.unwrap_or_else(|| panic!("the README has no command {beginning:?}"));
    line.split("   #").next().unwrap_or_default().trim_end()
}

/// Where it is typed: a folder in which the program is installed.
struct Desk(TempDir);

impl Desk {
    fn new(example: &Path) -> Self {
        let folder = TempDir::new().expect("a folder");
        symlink(binary(), folder.path().join("rollcall")).expect("a link");
        symlink(example, folder.path().join("echo")).expect("a link");
        let server = folder.path().join("echo-server");
        fs::write(&server, "#!/bin/sh\nread line\n").expect("a file");
        fs::set_permissions(&server, fs::Permissions::from_mode(0o755)).expect("ours");
        Self(folder)
    }

    fn command(&self, typed: &str) -> Command {
        // What cargo would build first is there.
        let typed = typed
            .replace("cargo run -p rollcall-client --example ", "")
            .replace("cargo run --profile quick -- ", "rollcall ")
            .replace("cargo run --release", "rollcall");
        let path = std::env::var("PATH").unwrap_or_default();
        let here = self.0.path();
        let mut command = Command::new("bash");
        command.args(["-c", &format!("exec {typed}")]);
        command.current_dir(here);
        command.env("PATH", format!("{}:{path}", here.display()));
        command
    }

    fn begin(&self, beginning: &str) -> Child {
        let mut command = self.command(typed(beginning));
        let begun = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        begun.stderr(Stdio::null()).spawn().expect("it runs")
    }

    fn prints(&self, beginning: &str) -> String {
        let done = self.command(typed(beginning)).output().expect("it runs");
        assert!(done.status.success(), "{beginning}: {done:?}");
        String::from_utf8_lossy(&done.stdout).into_owned()
    }
}

/// Waits until it prints such a line.
fn until(running: &mut Child, wanted: &str) {
    let said = BufReader::new(running.stdout.take().expect("it is piped"));
    let mut lines = said.lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains(wanted)), "{wanted}");
}

fn end(mut running: Child) {
    signal(running.id(), "INT");
    wait(&mut running, Duration::from_secs(20));
}

#[test]
fn the_first_five_minutes_go_as_they_are_written() {
    let example = example("echo");
    // A host of its own: the usual ports belong to whatever serves this one.
    let _network = Network::of(0);
    let desk = Desk::new(&example);

    let mut demo = desk.begin("cargo run --profile quick -- demo");
    until(&mut demo, "consumers see");
    end(demo);

    let node = desk.begin("cargo run --release");
    let node_is = NODE.parse().expect("an address");
    eventually("it serves", || {
        TcpStream::connect(NODE).is_ok() && http::get(node_is, "/readyz").status == 200
    });
    let provider = desk.begin("rollcall publish com.example.Echo");
    let mut follower = desk.begin("rollcall subscribe com.example.Echo");
    until(&mut follower, "+ 10.0.0.7:12200");
    let mut watcher = desk.begin("curl -N ");
    until(&mut watcher, "10.0.0.7:12200");
    for (command, wanted) in [
        ("rollcall show com.example.Echo", "10.0.0.7:12200"),
        ("rollcall top", "com.example.Echo"),
        ("curl -X PUT 'localhost:9603/v1/", "\"success\":true"),
        ("curl localhost:9603/v1/services/", "10.0.0.7:12200"),
        (
            "dig @127.0.0.1 -p 9653 com.example.Echo.rollcall ",
            "10.0.0.7",
        ),
        (
            "dig @127.0.0.1 -p 9653 com.example.Echo.rollcall SRV",
            "12200",
        ),
        (
            "cargo run -p rollcall-client --example echo",
            "10.0.0.7:12200 in zone",
        ),
    ] {
        let printed = desk.prints(command);
        assert!(printed.contains(wanted), "{command}: {printed}");
    }
    assert!(README.contains("`http://localhost:9603/console`"));
    let page = http::get(node_is, "/console");
    assert!(
        page.status == 200 && page.body.contains("<html"),
        "{page:?}"
    );

    [provider, follower, watcher, node]
        .into_iter()
        .for_each(end);
}
