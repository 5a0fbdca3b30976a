//! Draining on SIGTERM: the node closes its connections gradually and pushes no removals.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use rollcall_tests::frame::FrameKind;
use rollcall_tests::{
    CLOSE_TIMEOUT, Options, RawClient, Registration, Rollcall, cpu, eventually, http, timing,
};

const PAIRS: usize = 100;

on_one_and_two_cores! {
    fn a_drain_pushes_nothing_and_ends_with_exit_code_0(cores: usize) {
        let mut node = Rollcall::with(Options::cores(cores).set("session.drain_ms", 2_000));
        let mut publishers: Vec<_> = (0..PAIRS).map(|_| node.client()).collect();
        let mut subscribers: Vec<_> = (0..PAIRS).map(|_| node.client()).collect();
        for (number, publisher) in publishers.iter_mut().enumerate() {
            let service = Registration::new(&format!("service {}", number % 10), &format!("p{number}"));
            publisher.register_ok(&service.publish(Some(&[format!("value {number}").into()])));
        }
        for (number, subscriber) in subscribers.iter_mut().enumerate() {
            let service = Registration::new(&format!("service {}", number % 10), &format!("s{number}"));
            subscriber.register_ok(&service.subscribe("global"));
            subscriber.list_until(|list| list.strings().len() == PAIRS / 10);
        }

        node.terminate();

        let started = Instant::now();
        let ends: Vec<_> = subscribers.into_iter().chain(publishers).map(closed_without_a_push).collect();
        let ends: Vec<_> = ends.into_iter().map(|end| end.join().expect("no push, and a close in time")).collect();
        let first = ends.iter().min().expect("there are some").duration_since(started);
        let last = ends.iter().max().expect("there are some").duration_since(started);
        assert!(last - first > Duration::from_millis(500), "the closes are spread: {first:?} to {last:?}");
        assert_eq!(node.wait_for_exit(CLOSE_TIMEOUT).code(), Some(0));
    }

    fn a_node_without_clients_ends_at_once(cores: usize) {
        // The drain outlasts the test, so the node must not wait for it.
        let mut node = Rollcall::with(Options::cores(cores).set("session.drain_ms", 600_000));
        let started = Instant::now();

        assert_eq!(node.stop().code(), Some(0));

        timing::report("a node without clients stops", started.elapsed(), Duration::from_secs(2));
    }

    fn a_second_signal_ends_at_once(cores: usize) {
        let mut node = Rollcall::with(Options::cores(cores).set("session.drain_ms", 600_000));
        let mut clients: Vec<_> = (0..10).map(|_| node.client()).collect();
        clients.iter_mut().for_each(|client| drop(client.heartbeat()));
        node.terminate();
        lists_itself_no_more(&node);

        let started = Instant::now();
        node.terminate();

        node.wait_for_exit(CLOSE_TIMEOUT);
        timing::report("a second signal stops a draining node", started.elapsed(), Duration::from_secs(5));
    }

    fn a_draining_node_lists_itself_no_more_and_takes_no_connection(cores: usize) {
        let node = Rollcall::with(Options::cores(cores).set("session.drain_ms", 10_000));
        let mut clients: Vec<_> = (0..20).map(|_| node.client()).collect();
        clients.iter_mut().for_each(|client| drop(client.heartbeat()));

        node.terminate();
        cpu::release();

        lists_itself_no_more(&node);
        eventually("a draining node takes no connection", || TcpStream::connect(node.addresses.bolt).is_err());
        clients.iter_mut().for_each(|client| drop(client.until_closed(CLOSE_TIMEOUT)));
    }
}

fn lists_itself_no_more(node: &Rollcall) {
    eventually("a draining node lists itself no more", || {
        http::get(node.addresses.session, "/api/servers/query")
            .body
            .is_empty()
    });
}

/// Spawns a thread that reads until the connection closes and returns the time of the close. Any
/// push fails the test.
fn closed_without_a_push(mut client: RawClient) -> std::thread::JoinHandle<Instant> {
    std::thread::spawn(move || {
        let heard = client.until_closed(CLOSE_TIMEOUT);
        let end = Instant::now();
        let pushes: Vec<_> = heard
            .iter()
            .filter(|frame| frame.kind == FrameKind::Request)
            .collect();
        assert!(pushes.is_empty(), "pushed while draining: {pushes:?}");
        end
    })
}
