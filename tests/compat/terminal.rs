//! Completion in an interactive bash.

use std::ffi::OsString;
use std::io::Write;
use std::process::{Command, Stdio};

use rollcall_tests::program::binary;
use rollcall_tests::text::Text;
use rollcall_tests::{RawClient, Registration, Rollcall};

/// A service name with all the usual special characters.
const ECHO: &str = "com.example.Echo:1.0@DEFAULT";

fn publish(client: &mut RawClient, service: &str, version: i64, value: &str) {
    let registration = Registration::new(service, service).version(version);
    client.register_ok(&registration.publish(Some(&[Text::from(value)])));
}

/// A `PATH` that includes the directory of `rollcall`.
fn path() -> OsString {
    let folder = binary().parent().expect("a parent folder").to_owned();
    let usual = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::iter::once(folder).chain(std::env::split_paths(&usual));
    std::env::join_paths(folders).expect("a valid PATH")
}

/// Types this text into bash on a pseudo-terminal and returns the output.
fn bash(typed: &str) -> String {
    let mut shell = Command::new("script");
    shell.args(["--quiet", "--command", "bash --norc --noprofile -i", "/dev/null"]);
    shell.env("PATH", path()).env("INPUTRC", "/dev/null").env("TERM", "dumb");
    let shell = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut shell = shell.expect("`script` is installed");
    let mut keys = shell.stdin.take().expect("piped");
    let first = "source <(rollcall completions bash)\n";
    write!(keys, "{first}{typed}\nexit\n").expect("a write");
    let shown = shell.wait_with_output().expect("it exits");
    String::from_utf8_lossy(&shown.stdout).into_owned()
}

#[test]
fn bash_completes_names_that_the_node_knows() {
    let node = Rollcall::start(1);
    let mut client = node.client();
    publish(&mut client, ECHO, 1, "10.0.0.7:12200");
    publish(&mut client, "com.example.Orders", 1, "10.0.0.8:12200");
    let at = node.addresses.session;

    // The completed command is executed, so its output shows the completion.
    let list = bash(&format!("rollcall subscr\t --once --http {at} com.ex\tEcho:\t"));
    assert!(list.contains("\n10.0.0.7:12200"), "{list}");
    let shown = bash(&format!("rollcall show --http {at} com.example.Echo:1.0@\t"));
    assert!(shown.contains("publisher"), "{shown}");
    let does = bash(&format!("rollcall who --http {at} 127\t"));
    assert!(does.contains("com.example.Orders (DEFAULT_GROUP)"), "{does}");
}
