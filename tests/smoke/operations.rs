//! Admin commands, a restart and a drain.

use rollcall_tests::cluster_checks::{assert_all_receive, publisher, services, subscribers};
use rollcall_tests::health::wait_until_healthy;
use rollcall_tests::{CLOSE_TIMEOUT, Cli, Options, Rollcall};

#[test]
fn an_operator_inspects_a_service_and_takes_an_instance_offline() {
    let node = Rollcall::start(1);
    let _publishers = ["10.0.0.1:80", "10.0.0.2:80"].map(|address| publisher(&node, address));
    let mut subscriber = node.client();
    subscriber.subscribe_all(&services()[..1]);
    subscriber.list_of(&["10.0.0.1:80", "10.0.0.2:80"]);

    let shown = Cli::line("show service-0").at(node.addresses.session).ok();
    assert!(shown.contains("10.0.0.1:80"), "{shown}");
    Cli::line("instance offline service-0 10.0.0.1:80").at(node.addresses.meta).ok();

    subscriber.list_of(&["10.0.0.2:80"]);
    wait_until_healthy(&[node]);
}

#[test]
fn a_killed_node_recovers_its_lists_from_the_journal() {
    let mut node = Rollcall::with(Options::cores(1).set("data.return_grace_ms", 600_000));
    let mut client = publisher(&node, "provider");
    client.subscribe_all(&services());
    client.lists_until(&services(), &["provider"]);

    node.kill();
    node.restart();

    assert_all_receive(&mut subscribers(std::slice::from_ref(&node)), &["provider"]);
}

#[test]
fn a_terminated_node_drains_its_clients_and_exits() {
    let mut node = Rollcall::with(Options::cores(1).set("session.drain_ms", 200));
    let clients = ["first", "second"].map(|name| publisher(&node, name));

    node.terminate();

    for mut client in clients {
        client.until_closed(CLOSE_TIMEOUT);
    }
    assert_eq!(node.wait_for_exit(CLOSE_TIMEOUT).code(), Some(0));
}
