//! The page about separate roles, followed as written with the package under a real systemd.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use rollcall_tests::manual::{Step, is_match};
use rollcall_tests::systemd::SystemdHost;
use rollcall_tests::{ClientKind, SimClient, eventually, http, package};

const PAGE: &str = include_str!("../../docs/operations/separate-roles.md");
const UNIT: &str = include_str!("../../tuning/systemd/rollcall.service");
const TEMPLATE: &str = include_str!("../../tuning/systemd/rollcall@.service");
const JAVA: ClientKind = ClientKind::Java("6.5.6");

fn at(address: &str) -> SocketAddr {
    address.parse().expect("an address")
}

fn follow(host: &SystemdHost, step: &Step) {
    let Step { script, shown, .. } = step;
    let run = || host.shell(script).unwrap_or_else(|error| panic!("`{script}` failed: {error}"));
    match shown {
        None => drop(run()),
        // A step with output can be repeated, and no reader types as fast as this test.
        Some(shown) => eventually(script, || is_match(&run(), shown)),
    }
}

fn java_client(discovery: &str) -> SimClient {
    let mut client = SimClient::start(JAVA);
    client.connect(at(discovery), "DEFAULT_ZONE", None);
    client
}

#[test]
fn the_separate_roles_page_works_as_written() {
    // Build first: booting the host moves this thread into a network without outside access.
    let (made, _) = (package::debian(), JAVA.command());
    let host = SystemdHost::boot_on_overlay();
    host.install_package(&made);
    let few_slots = "echo ROLLCALL_TEST_SLOTS=64 >> /etc/rollcall/environment";
    host.shell(few_slots).expect("the package has the file");
    let steps = Step::all_of(PAGE);
    let (setup, later) = steps.split_at(3);

    setup.iter().for_each(|step| follow(&host, step));

    let (mut provider, mut consumer) =
        (java_client("127.0.0.1:9603"), java_client("127.0.0.2:9603"));
    provider.publish("echo", "com.example.Echo", &["10.0.0.7:12200".into()]);
    consumer.subscribe("echo", "com.example.Echo", "global");
    consumer.lists_until_strings("echo", &["10.0.0.7:12200"]);
    let users =
        ["meta-1", "data-1", "data-2"].map(|it| host.property_of(&format!("rollcall@{it}"), "UID"));
    assert_eq!(BTreeSet::from(users).len(), 3, "each node has its own user");

    later.iter().for_each(|step| follow(&host, step));

    provider.republish("echo", &["10.0.0.8:12200".into()]);
    consumer.lists_until_strings("echo", &["10.0.0.8:12200"]);
    let keys = ["127.0.0.1:9620", "127.0.0.1:9630", "127.0.0.2", "127.0.0.3"];
    eventually("all data nodes are listed", || {
        let data = http::get(at("127.0.0.1:9615"), "/digest/data/node/query").json();
        let data = data["DefaultDataCenter"].as_object();
        data.is_some_and(|data| data.keys().eq(keys))
    });
}

#[test]
fn the_template_has_every_limit_and_restriction_of_the_unit() {
    let own = ["#", "Description=", "ExecStart=", "Environment=", "StateDirectory="];
    let shared = UNIT.lines().filter(|line| !own.iter().any(|it| line.starts_with(it)));

    for line in shared {
        assert!(TEMPLATE.lines().any(|it| it == line), "{line}");
    }
}
