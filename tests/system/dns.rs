//! Service names resolve through the C library: with systemd-resolved and the documented
//! configuration, and with musl.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use rollcall_tests::package::fetched;
use rollcall_tests::systemd::SystemdHost;
use rollcall_tests::{Network, Options, RawClient, Registration, Rollcall, Text, eventually};
use tempfile::TempDir;

const ECHO: &str = "com.example.Echo";

fn publish(client: &mut RawClient, registration: &Registration, string: &str) {
    client.register_ok(&registration.publish(Some(&[Text::from(string)])));
}

#[test]
fn services_resolve_through_systemd_resolved_as_documented() {
    let packages = fetched("systemd-resolved");
    let host = SystemdHost::boot_on_overlay();
    let page = include_str!("../../docs/getting-started/dns.md");
    let (_, lines) = page.split_once("```ini\n").expect("the page has the configuration");
    let lines = lines.lines().take_while(|line| line.trim() != "```");
    let settings = host.path("/etc/systemd/resolved.conf.d/rollcall.conf");
    fs::create_dir_all(settings.parent().expect("a folder")).expect("container setup");
    fs::write(settings, lines.collect::<Vec<_>>().join("\n")).expect("container setup");
    for package in packages {
        let name = package.file_name().expect("a file").to_string_lossy();
        let there = format!("/tmp/{name}");
        fs::copy(&package, host.path(&there)).expect("container setup");
        host.run("dpkg", &["--install", &there]).expect("the package installs");
    }
    // The resolver sends no queries while the host has no network.
    for words in ["add one type veth peer two", "set one up", "set two up"] {
        let words: Vec<_> = ["link"].into_iter().chain(words.split(' ')).collect();
        host.run("ip", &words).expect("container setup");
    }
    host.run("ip", &["address", "add", "10.99.0.1/24", "dev", "one"]).expect("container setup");
    let node = ["--unit=rollcall", "--property=Type=notify", "/opt/rollcall"];
    host.run("systemd-run", &node).expect("it serves");
    let mut client = RawClient::connect(SocketAddr::from(([127, 0, 0, 1], 9600)));
    publish(&mut client, &Registration::new(ECHO, "one"), "10.0.0.1:12200");

    // Resolve through the C library, as ordinary programs do.
    eventually("the name resolves", || {
        let found = host.run("getent", &["ahostsv4", "com.example.Echo.rollcall"]);
        found.is_ok_and(|found| found.starts_with("10.0.0.1 "))
    });

    let found = host.run("resolvectl", &["query", "com.example.Echo.rollcall"]);
    assert!(found.expect("it is found").contains("10.0.0.1"));
}

/// Prints the IPv4 addresses of a name. It asks for both families, as most programs do.
const LOOKUP_PROGRAM: &str = r#"
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>

int main(int count, char **words) {
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
    if (count != 2 || getaddrinfo(words[1], NULL, &hints, &found) != 0) return 1;
    for (; found; found = found->ai_next)
        puts(inet_ntoa(((struct sockaddr_in *) found->ai_addr)->sin_addr));
    return 0;
}
"#;

/// musl before 1.2.4 has neither EDNS nor TCP, so it sees only what fits in 512 bytes.
#[test]
fn musl_finds_every_provider_of_a_service_whose_answer_is_truncated() {
    let folder = TempDir::new().expect("a temporary directory");
    fs::write(folder.path().join("lookup.c"), LOOKUP_PROGRAM).expect("a file");
    fs::write(folder.path().join("resolv.conf"), "nameserver 127.0.0.1\nsearch rollcall\n")
        .expect("a file");
    let mut compiler = Command::new("musl-gcc");
    compiler.args(["-static", "-o", "lookup", "lookup.c"]).current_dir(&folder);
    assert!(compiler.status().expect("musl-gcc is installed").success());
    let _network = Network::of(0);
    let node = Rollcall::with(Options::cores(1).set("dns.listen", "127.0.0.1:53"));
    let mut client = node.client();
    let values: Vec<_> =
        (1..=60).map(|it| Text::from(format!("127.0.1.{it}:80").as_str())).collect();
    client.register_ok(&Registration::new("Shop", "all").publish(Some(&values)));
    let look_up = |name: &str| {
        let script = "mount --bind resolv.conf /etc/resolv.conf && exec ./lookup \"$0\"";
        let mut command = Command::new("unshare");
        let output =
            command.args(["--mount", "sh", "-c", script, name]).current_dir(&folder).output();
        let output = output.expect("unshare runs");
        assert!(output.stderr.is_empty(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };

    eventually("the short name is found", || !look_up("shop").is_empty());
    let found: String = (0..60).map(|_| look_up("shop.rollcall")).collect();

    assert_eq!(found.lines().collect::<BTreeSet<_>>().len(), 60);
    assert_eq!(look_up("other.rollcall"), "");
}
