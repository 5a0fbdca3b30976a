//! After a stall, a node does not count the stalled time against its clients.

use std::time::{Duration, Instant};

use rollcall_tests::program::{freeze, signal};
use rollcall_tests::{Options, RawClient, Registration, Rollcall, Text, cpu, eventually};

use rollcall_tests::heartbeats::Heartbeats;

/// Longer than the idle timeout of these nodes.
const PAUSE: Duration = Duration::from_secs(5);

/// Suspends a node, runs `meanwhile`, and resumes the node after the pause.
fn pause(node: &Rollcall, meanwhile: impl FnOnce()) {
    freeze(node.pid());
    let over = Instant::now() + PAUSE;
    meanwhile();
    std::thread::sleep(over.saturating_duration_since(Instant::now()));
    signal(node.pid(), "CONT");
}

fn value(number: usize) -> String {
    format!("value {number}")
}

fn publishes(client: &mut RawClient, number: usize) {
    let registration = Registration::new("standstill", &format!("p{number}"));
    client.send(&registration.publish(Some(&[value(number).as_str().into()])));
}

fn a_process_pause_removes_no_live_publisher(cores: usize) {
    let options = Options::cores(cores).set("session.idle_close_ms", 4_000);
    let node = Rollcall::with(options.set("session.grace_ms", 3_000));
    let mut observer = node.client();
    let mut clients: Vec<_> = (0..12).map(|_| node.client()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        publishes(client, number);
        client.heartbeat();
    }
    observer.register_ok(&Registration::new("standstill", "s").subscribe("zone"));
    observer.list_until(|list| list.strings().len() == 12);
    let mut dead = node.client();
    publishes(&mut dead, 12);
    observer.list_until(|list| list.strings().len() == 13);
    cpu::release();

    pause(&node, || {
        drop(dead);
        // These clients time out and reconnect with the same registration IDs. The others only
        // stay silent.
        for (number, client) in clients.iter_mut().enumerate().take(6) {
            *client = node.client();
            publishes(client, number);
        }
    });

    let _beats: Vec<_> = clients.iter().chain([&observer]).map(Heartbeats::start).collect();
    // In the end only the dead client is missing, and no live one is ever missing.
    let all: Vec<Text> = (0..12).map(|number| value(number).as_str().into()).collect();
    observer.list_until(|list| {
        let listed = list.strings();
        assert!(all.iter().all(|living| listed.contains(living)), "{list:?}");
        listed.len() == all.len()
    });
    let told = "event loop stalled; draining pending input and resetting idle timers";
    eventually("every core logs the stall", || node.logged(told).len() == cores);
    assert!(node.metric("rollcall_standstills_total") >= 1);
    assert!(node.metric("rollcall_standstill_milliseconds_total") >= 4_000);
}
on_one_and_two_cores!(a_process_pause_removes_no_live_publisher);
