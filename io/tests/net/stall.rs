//! Tests of a stalled core: queued input is read before closes are handled, and the stall causes no
//! timeouts.

use std::io::Write;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use rollcall_io::clock::Clock;
use rollcall_io::net::{NetOptions, TransportKind};
use rollcall_protocol::model::closing::SocketEndedBy;

use crate::over_both_transports;
use crate::server::{SHORT_TIMER, ScriptedReply, Seen, TIMEOUT, TestNetServer, frame, receive};

over_both_transports!(
    a_reconnect_is_read_before_the_old_connection_closes,
    a_broken_connection_is_no_end_by_the_peer,
    a_reset_connection_costs_no_turns_while_its_end_is_deferred,
    deferred_closes_are_handled_at_once_when_the_table_is_full,
    a_stall_restarts_the_timers,
);

/// Blocks a core until dropped, and then reports the stall to it.
struct StalledCore(Option<Sender<()>>);

impl StalledCore {
    fn of(server: &TestNetServer) -> Self {
        let (begin, started) = mpsc::channel();
        let (end, ended) = mpsc::channel::<()>();
        server.run_on(0, move |net, _| {
            begin.send(()).expect("a test that waits");
            // Returns when the sender is dropped, or on timeout if the test has failed.
            let _ = ended.recv_timeout(TIMEOUT);
            net.on_stall(Clock::now());
        });
        started.recv_timeout(TIMEOUT).expect("a core at work");
        Self(Some(end))
    }

    fn end(mut self) {
        self.0 = None;
    }
}

fn a_reconnect_is_read_before_the_old_connection_closes(kind: TransportKind) {
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &NetOptions::default());
    let former = server.connect();
    let former_id = server.opened();

    let stall = StalledCore::of(&server);
    drop(former);
    let mut back = server.connect();
    back.write_all(&frame(b"back")).expect("room");
    stall.end();

    let mut frames = Vec::new();
    let ended_by = server.wait_for(|seen| match seen {
        Seen::Closed(id, ended_by) if *id == former_id => Some(*ended_by),
        Seen::Frame(_, len) => {
            frames.push(*len);
            None
        }
        _ => None,
    });
    assert_eq!((frames, ended_by), (vec![8], SocketEndedBy::PeerDuringStall));
    receive(&mut back, 8);
    drop(back);
    assert_eq!(server.closed().1, SocketEndedBy::Peer, "that is over");
}

fn a_broken_connection_is_no_end_by_the_peer(kind: TransportKind) {
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &NetOptions::default());
    let client = server.connect();
    server.opened();

    let stall = StalledCore::of(&server);
    let socket = socket2::SockRef::from(&client);
    socket.set_linger(Some(Duration::ZERO)).expect("a TCP socket");
    drop(client);
    stall.end();

    assert_eq!(server.closed().1, SocketEndedBy::PeerDuringStall);
}

fn a_reset_connection_costs_no_turns_while_its_end_is_deferred(kind: TransportKind) {
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &NetOptions::default());
    let client = server.connect();
    server.opened();
    let before = server.turns();

    let stall = StalledCore::of(&server);
    let reset = socket2::SockRef::from(&client).set_linger(Some(Duration::ZERO));
    reset.expect("a TCP socket");
    drop(client);
    stall.end();

    server.closed();
    let turns = server.turns() - before;
    assert!(turns < 200, "{turns} turns for nothing");
}

fn deferred_closes_are_handled_at_once_when_the_table_is_full(kind: TransportKind) {
    let settings = NetOptions { connections_max: 2, ..NetOptions::default() };
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings);
    let former = server.connect();
    server.opened();

    let stall = StalledCore::of(&server);
    drop(former);
    let mut second = server.connect();
    stall.end();

    second.write_all(&frame(b"here")).expect("room");
    receive(&mut second, 8);
    let mut third = server.connect();
    third.write_all(&frame(b"here")).expect("room");
    receive(&mut third, 8);
}

fn a_stall_restarts_the_timers(kind: TransportKind) {
    let settings = NetOptions {
        idle_close: SHORT_TIMER,
        frame_deadline: SHORT_TIMER,
        ..NetOptions::default()
    };
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings);
    let mut client = server.connect();
    server.opened();
    let started = frame(b"begun before");
    client.write_all(&started[..5]).expect("room");
    server.wait_until(0, |net| net.partial_bytes() > 0);

    let stall = StalledCore::of(&server);
    std::thread::park_timeout(SHORT_TIMER + Duration::from_millis(100));
    stall.end();
    server.wait_until(0, |_| true);

    client.write_all(&started[5..]).expect("room");
    assert_eq!(receive(&mut client, started.len()), started);
    assert_eq!(server.closed().1, SocketEndedBy::Silent, "and then it is silent");
}
