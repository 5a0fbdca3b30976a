//! Refused connections and registrations, and how the SOFARegistry clients react to them.

use std::time::Duration;

use rollcall_tests::program::Options;
use rollcall_tests::{
    EVERY_CLIENT, ONE_OF_EACH, Registration, Rollcall, SimClient, Text, eventually,
};

const REFUSED: &str = r#"rollcall_responses_total{outcome="refused"}"#;
const OVER_LIMIT: &str = r#"rollcall_connections_refused_total{reason="total_limit"}"#;
const TOO_LONG: &str = r#"rollcall_registrations_refused_total{bound="name_length"}"#;

/// SOFABolt never again connects to an address that closed a connection before the client had
/// finished setting it up.
#[test]
fn a_client_whose_connection_is_refused_comes_back_when_there_is_room() {
    let limit = EVERY_CLIENT.len();
    let node = Rollcall::with(Options::cores(2).set("session.connections_max", limit));
    let mut others: Vec<_> = (0..limit).map(|_| node.client()).collect();
    for other in &mut others {
        other.heartbeat();
    }
    let mut clients = EVERY_CLIENT.map(|kind| {
        let refused = node.metric(OVER_LIMIT);
        let mut client = SimClient::connected_to(kind, &node);
        client.subscribe("watch", "service", "zone");
        eventually("a connection is refused", || node.metric(OVER_LIMIT) > refused);
        client
    });

    drop(others);

    for client in &mut clients {
        assert!(client.list("watch").zones.is_empty());
    }
}

fn no_third_party_client_retries_a_permanent_refusal(cores: usize) {
    let node = Rollcall::start(cores);
    let of = |kind: &_| SimClient::connected_to(*kind, &node);
    let mut clients: Vec<SimClient> = EVERY_CLIENT.iter().map(of).collect();
    let long = Text::from("x".repeat(5_000));

    for client in &mut clients {
        client.subscribe("watch", "service", "zone");
        client.list("watch");
        client.publish("long", long.clone(), &[]);
    }
    let asked = clients.len() as u64;
    eventually("each client is refused", || node.metric(TOO_LONG) >= asked);
    // A client that retries does so twice a second.
    for client in &mut clients {
        client.lists_during("watch", Duration::from_millis(500));
    }

    assert_eq!(node.metric(TOO_LONG), asked);
    let lines = node.logged("request refused (repeats from this address are counted, not logged)");
    assert!((1..=cores).contains(&lines.len()), "{lines:?}");
    assert_eq!(
        (&lines[0]["service"], &lines[0]["app"]),
        (&"x".repeat(256).into(), &"tests".into())
    );
    assert!(lines[0]["reason"].as_str().is_some_and(|reason| reason.contains("1024")));
}
on_one_and_two_cores!(no_third_party_client_retries_a_permanent_refusal);

fn a_publisher_refused_by_a_full_list_is_accepted_once_there_is_room(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).set("session.list_bytes_max", 1 << 20));
    let of = |kind: &_| SimClient::connected_to(*kind, &node);
    let clients: Vec<SimClient> = ONE_OF_EACH.iter().map(of).collect();
    for mut client in clients {
        let mut first = node.client();
        let [earlier, large] = ["x", "y"].map(|it| [Text::from(it.repeat(600_000))]);
        let registration = Registration::new("service", "first");
        first.register_ok(&registration.publish(Some(&earlier)));
        let refused = node.metric(REFUSED);

        client.publish("mine", "service", &large);
        eventually("the client has retried", || node.metric(REFUSED) >= refused + 2);
        first.close();

        client.subscribe("watch", "service", "zone");
        client.lists_until_strings("watch", &large);
        client.unregister("mine");
        client.lists_until("watch", |seen| seen.zones.is_empty());
    }
}
on_one_and_two_cores!(a_publisher_refused_by_a_full_list_is_accepted_once_there_is_room);
