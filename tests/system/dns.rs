//! Service names resolve through systemd-resolved with the documented configuration.

use std::fs;
use std::net::SocketAddr;

use rollcall_tests::package::fetched;
use rollcall_tests::systemd::SystemdHost;
use rollcall_tests::{RawClient, Registration, Text, eventually};

const ECHO: &str = "com.example.Echo";

fn publish(client: &mut RawClient, registration: &Registration, string: &str) {
    client.register_ok(&registration.publish(Some(&[Text::from(string)])));
}

#[test]
fn every_program_of_a_host_finds_services_by_the_lines_of_the_readme() {
    let packages = fetched("systemd-resolved");
    let host = SystemdHost::boot_on_overlay();
    let page = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/getting-started/curl-and-dns.md"
    );
    let page = fs::read_to_string(page).expect("the page exists");
    let (_, lines) = page
        .split_once("```ini\n")
        .expect("the page has the configuration");
    let lines = lines.lines().take_while(|line| line.trim() != "```");
    let settings = host.path("/etc/systemd/resolved.conf.d/rollcall.conf");
    fs::create_dir_all(settings.parent().expect("a folder")).expect("a host of ours");
    fs::write(settings, lines.collect::<Vec<_>>().join("\n")).expect("a host of ours");
    for package in packages {
        let name = package.file_name().expect("a file").to_string_lossy();
        let there = format!("/tmp/{name}");
        fs::copy(&package, host.path(&there)).expect("a host of ours");
        host.run("dpkg", &["--install", &there])
            .expect("nothing is missing");
    }
    // The resolver sends no queries while the host has no network.
    for words in ["add one type veth peer two", "set one up", "set two up"] {
        let words: Vec<_> = ["link"].into_iter().chain(words.split(' ')).collect();
        host.run("ip", &words).expect("a host of ours");
    }
    host.run("ip", &["address", "add", "10.99.0.1/24", "dev", "one"])
        .expect("a host of ours");
    let node = ["--unit=rollcall", "--property=Type=notify", "/opt/rollcall"];
    host.run("systemd-run", &node).expect("it serves");
    let mut client = RawClient::connect(SocketAddr::from(([127, 0, 0, 1], 9600)));
    publish(
        &mut client,
        &Registration::new(ECHO, "one"),
        "10.0.0.1:12200",
    );

    // Resolve through the C library, as ordinary programs do.
    eventually("it is found", || {
        let found = host.run("getent", &["ahostsv4", "com.example.Echo.rollcall"]);
        found.is_ok_and(|found| found.starts_with("10.0.0.1 "))
    });

    let found = host.run("resolvectl", &["query", "com.example.Echo.rollcall"]);
    assert!(found.expect("it is found").contains("10.0.0.1"));
}
