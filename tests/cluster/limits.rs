//! Load and limits: load never causes a registration to be refused, and a request over a limit gets
//! an explicit error.

use std::io::{ErrorKind, Write};
use std::time::{Duration, Instant};

use rollcall_tests::frame::Frame;
use rollcall_tests::hessian::Value;
use rollcall_tests::messages::RegisterResult;
use rollcall_tests::{
    CLOSE_TIMEOUT, Options, RawClient, Registration, Rollcall, Text, eventually, timing,
};

const CONNECTIONS: usize = 64;
const BURST: usize = 1_000;

/// Writes a burst of requests at once and reads all responses. Returns the time until the last
/// response.
fn burst(mut client: RawClient, place: usize) -> Duration {
    let requests: Vec<_> = (0..BURST)
        .map(|number| {
            let registration = Registration::new(
                &format!("service {}", number % 100),
                &format!("p {place} {number}"),
            );
            client.request(&registration.publish(Some(&[format!("value {number}").into()])))
        })
        .collect();
    let ids: Vec<_> = requests.iter().map(|request| request.id).collect();
    let bytes: Vec<u8> = requests.iter().flat_map(Frame::encode).collect();
    let mut writer = client.writer();
    let started = Instant::now();
    let writing =
        std::thread::spawn(move || writer.write_all(&bytes).expect("the session reads on"));
    let answers: Vec<_> = ids.into_iter().map(|id| client.response(id)).collect();
    let took = started.elapsed();
    for answer in answers {
        let answer = RegisterResult::of(&Value::decode(&answer.content));
        assert!(answer.success && !answer.refused, "{answer:?}");
    }
    writing.join().expect("all was written");
    took
}

on_one_and_two_cores! {
    fn a_burst_of_registrations_is_answered_within_a_second_and_none_is_refused(cores: usize) {
        let node = Rollcall::start(cores);
        let clients: Vec<_> = (0..CONNECTIONS).map(|_| node.client()).collect();

        let bursts: Vec<_> = clients.into_iter().enumerate().map(|(place, client)| std::thread::spawn(move || burst(client, place))).collect();
        let times: Vec<_> = bursts.into_iter().map(|burst| burst.join().expect("none was refused")).collect();

        let worst = times.into_iter().max().expect("there are some");
        // The one-second target applies to an optimized build.
        let limit = if cfg!(debug_assertions) { CLOSE_TIMEOUT } else { Duration::from_secs(1) };
        timing::report(&format!("{CONNECTIONS} bursts of {BURST} are answered, {cores} cores"), worst, limit);
    }

    fn a_storm_of_changes_ends_with_the_newest_at_every_subscriber(cores: usize) {
        let node = Rollcall::start(cores);
        let mut subscribers: Vec<_> = (0..20).map(|_| node.client()).collect();
        for (number, subscriber) in subscribers.iter_mut().enumerate() {
            subscriber.register_ok(&Registration::new("storm", &format!("s{number}")).subscribe("zone"));
            subscriber.list();
        }
        let publishers: Vec<_> = (0..8).map(|place| {
            let mut publisher = node.client();
            std::thread::spawn(move || {
                let service = Registration::new("storm", &format!("p{place}"));
                for round in 1..=50 {
                    let value = Text::from(format!("publisher {place} round {round:02}"));
                    publisher.register_ok(&service.clone().version(round).publish(Some(&[value])));
                }
                publisher
            })
        }).collect();
        let _publishers: Vec<_> = publishers.into_iter().map(|publisher| publisher.join().expect("all answered")).collect();

        let newest: Vec<_> = (0..8).map(|place| Text::from(format!("publisher {place} round 50"))).collect();
        for subscriber in &mut subscribers {
            let mut version = 1;
            loop {
                let list = subscriber.list();
                assert!(list.version > version, "{} after {version}", list.version);
                version = list.version;
                if list.strings() == newest {
                    break;
                }
            }
        }
    }

    fn a_connection_beyond_the_limit_is_refused_and_the_others_stay(cores: usize) {
        let node = Rollcall::with(Options::cores(cores).set("session.connections_max", 4));
        let mut clients: Vec<_> = (0..4).map(|_| node.client()).collect();
        clients.iter_mut().for_each(|client| drop(client.heartbeat()));

        match RawClient::try_connect(node.addresses.bolt) {
            Ok(mut fifth) => assert!(fifth.until_closed(CLOSE_TIMEOUT).is_empty()),
            Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset),
        }

        clients.iter_mut().for_each(|client| drop(client.heartbeat()));
        clients.pop().expect("four").close();
        eventually("the place of the one that left is free", || {
            RawClient::try_connect(node.addresses.bolt).is_ok_and(|mut next| {
                let _ = next.try_send_bytes(&Frame::heartbeat(1).encode());
                next.next_frame().is_some()
            })
        });
    }

    fn a_name_beyond_the_limit_is_refused_with_the_limit(cores: usize) {
        let node = Rollcall::start(cores);
        let mut client = node.client();
        let long = "x".repeat(5_000);

        let answer = client.register(&Registration::new(&long, "p").publish(Some(&["value".into()])));

        assert!(answer.success && answer.refused, "{answer:?}");
        let message = answer.message.expect("words").to_string();
        assert!(message.contains("1024"), "{message}");
        client.heartbeat();
    }

    fn connections_spread_over_the_cores(cores: usize) {
        let node = Rollcall::start(cores);
        let mut clients: Vec<_> = (0..300).map(|_| node.client()).collect();
        clients.iter_mut().for_each(|client| drop(client.heartbeat()));

        let connections = node.addresses.connections("");

        assert!(connections.len() >= clients.len());
        for core in 0..cores {
            let share = connections.iter().filter(|facts| facts["core"] == core).count() * 100 / connections.len();
            let fair = if cores == 1 { 100..=100 } else { 35..=65 };
            assert!(fair.contains(&share), "core {core} has {share} %");
        }
    }
}
