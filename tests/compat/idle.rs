//! The idle timeout, with third-party clients.

use std::time::Duration;

use rollcall_tests::heartbeats::Heartbeats;
use rollcall_tests::{ClientKind, ONE_OF_EACH, Options, Registration, Rollcall, SimClient, cpu};

/// Longer than the default idle timeout of 90 s, and than three rounds of the clients' periodic
/// traffic.
const IDLE: Duration = Duration::from_secs(100);

/// Uses the real timeout in real time, because only that shows what the clients send on their own.
/// One core count is enough, because idle detection involves no other core.
#[test]
fn an_idle_publisher_stays() {
    let node = Rollcall::start(2);
    let mut publishers: Vec<_> =
        ONE_OF_EACH.iter().map(|kind| SimClient::connected_to(*kind, &node)).collect();
    let mut observer = SimClient::connected_to(ClientKind::Java("5.4.3"), &node);
    observer.subscribe("list", "idle", "global");
    observer.subscribe("empty", "nobody publishes this", "global");
    for (place, publisher) in publishers.iter_mut().enumerate() {
        publisher.publish("service", "idle", &[format!("publisher {place}").into()]);
    }
    let all = ["publisher 0", "publisher 1", "publisher 2"];
    observer.lists_until_strings("list", &all);
    let connections = node.addresses.connections("").len();

    cpu::release();
    let meanwhile = observer.lists_during("list", IDLE);

    // After 30 s the client fetches the available segments and calls its observers again with the
    // cached lists.
    assert!(meanwhile.iter().all(|seen| seen.strings().len() == all.len()), "{meanwhile:#?}");
    assert!(observer.peek("empty").is_empty());
    assert_eq!(node.addresses.connections("").len(), connections, "no client was disconnected");
    publishers[0].republish("service", &["news".into()]);
    observer.lists_until_strings("list", &["news", "publisher 1", "publisher 2"]);
}

fn a_frozen_publisher_leaves_with_the_idle_close(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).set("session.idle_close_ms", 3_000));
    let mut observer = node.client();
    let heartbeats = Heartbeats::start(&observer);
    observer.register_ok(&Registration::new("frozen", "s").subscribe("zone"));
    observer.list();
    let mut publisher = SimClient::connected_to(ClientKind::Java("6.5.6"), &node);
    publisher.publish("service", "frozen", &["value".into()]);
    observer.list_of(&["value"]);

    publisher.freeze();
    assert!(observer.list().zones.is_empty());
    publisher.thaw();

    observer.list_of(&["value"]);
    heartbeats.stop();
}
on_one_and_two_cores!(a_frozen_publisher_leaves_with_the_idle_close);
