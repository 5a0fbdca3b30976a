//! Tests that exceed each limit of the connection table.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};

use rollcall_cluster::admission::connections::ConnectionLimits;
use rollcall_io::net::{NetOptions, TransportKind};
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};

use crate::over_both_transports;
use crate::server::{SHORT_TIMER, ScriptedReply, Seen, TestNetServer, frame, receive};

over_both_transports!(
    #[ignore = "process tier: needs IPv6"]
    an_ipv4_client_of_a_listener_for_both_has_an_ipv4_address,
    a_reader_that_takes_nothing_is_bounded_and_cut,
    a_reader_that_owes_too_much_is_cut,
    a_full_queue_reports_when_it_has_room_again,
    partial_frames_share_one_budget_and_the_largest_is_closed,
    many_small_frames_that_do_not_end_cost_no_large_one_that_does,
    readers_that_owe_too_much_together_are_cut_and_no_other,
    a_list_that_many_readers_owe_counts_once,
    a_connection_beyond_the_limit_is_refused_and_counted,
    a_full_core_accepts_again_when_a_connection_ends,
);

fn a_reader_that_takes_nothing_is_bounded_and_cut(kind: TransportKind) {
    let settings = NetOptions {
        write_stall_max: SHORT_TIMER,
        unsent_bytes_max: 64 << 10,
        ..NetOptions::default()
    };
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings);
    let mut client = server.connect_with_small_window();
    let id = server.opened();
    let request = frame(&[b'r'; 10_000]);

    client.set_nonblocking(true).expect("an open socket");
    let (mut owed_most, mut offset) = (0, 0);
    let ended_by = loop {
        // The server stops reading when its output queue is full, so these writes eventually block.
        while let Ok(written) = client.write(&request[offset..]) {
            offset = (offset + written) % request.len();
        }
        let facts = server.query(0, move |net, _| net.snapshot(id));
        owed_most = owed_most.max(facts.map_or(0, |facts| facts.unsent_bytes));
        let ended = server.seen.try_iter().find_map(|seen| match seen {
            Seen::Closed(_, ended_by) => Some(ended_by),
            _ => None,
        });
        if let Some(ended_by) = ended {
            break ended_by;
        }
    };

    assert_eq!(ended_by, SocketEndedBy::Us(CloseReason::Stalled));
    assert!(owed_most <= (64 << 10) + request.len(), "owed {owed_most} bytes");
    assert!(owed_most > 0);
}

fn a_reader_that_owes_too_much_is_cut(kind: TransportKind) {
    let settings = NetOptions { unsent_bytes_abort: 1 << 20, ..NetOptions::default() };
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Nothing, &settings);
    let _client = server.connect_with_small_window();
    let id = server.opened();

    while server.query(0, move |net, _| {
        let out = net.out(id);
        let is_open = out.is_some();
        out.into_iter().for_each(|out| out.bytes().extend_from_slice(&[0; 100_000]));
        is_open
    }) {}

    assert_eq!(server.closed(), (id, SocketEndedBy::Us(CloseReason::SlowReader)));
}

fn a_full_queue_reports_when_it_has_room_again(kind: TransportKind) {
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Nothing, &NetOptions::default());
    let mut client = server.connect_with_small_window();
    let id = server.opened();

    let mut appended = 0;
    while server.query(0, move |net, _| {
        let out = net.out(id).expect("an open connection");
        out.bytes().extend_from_slice(&[5; 100_000]);
        out.has_room()
    }) {
        appended += 100_000;
    }
    receive(&mut client, appended + 100_000);

    server.wait_for(|seen| (*seen == Seen::Writable(id)).then_some(()));
    assert!(server.query(0, move |net, _| { net.out(id).expect("an open connection").has_room() }));
}

fn partial_frames_share_one_budget_and_the_largest_is_closed(kind: TransportKind) {
    let settings = NetOptions { partial_bytes_max: 100_000, ..NetOptions::default() };
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings);
    let mut small = server.connect();
    let small_id = server.opened();
    let mut large = server.connect();
    let large_id = server.opened();
    let message = frame(&[1; 10_000]);
    small.write_all(&message[..5_000]).expect("room");
    server.wait_until(0, move |net| {
        net.snapshot(small_id).is_some_and(|facts| facts.bytes_in == 5_000)
    });

    // The connection may be aborted during this write.
    let _ = large.write_all(&frame(&[2; 1_000_000])[..500_000]);

    assert_eq!(server.closed(), (large_id, SocketEndedBy::Us(CloseReason::PartialLimit)));
    small.write_all(&message[5_000..]).expect("room");
    assert_eq!(receive(&mut small, message.len()), message);
}

fn many_small_frames_that_do_not_end_cost_no_large_one_that_does(kind: TransportKind) {
    const SMALL: usize = 4_000;
    let settings = NetOptions { partial_bytes_max: 101 * SMALL, ..NetOptions::default() };
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings);
    let mut partial_senders: Vec<_> = (0..100).map(|_| server.connect()).collect();
    for client in &mut partial_senders {
        let unfinished = &frame(&[1; 10_000])[..SMALL];
        client.write_all(unfinished).expect("room");
    }
    server.wait_until(0, |net| net.partial_bytes() == 100 * SMALL);
    let mut large = server.connect();
    let message = frame(&[2; 120_000]);

    for piece in message.chunks(10_000) {
        large.write_all(piece).expect("it is not cut");
        server.query(0, |net, _| net.connections());
    }

    assert_eq!(receive(&mut large, message.len()), message);
    assert_eq!(server.closed().1, SocketEndedBy::Us(CloseReason::PartialLimit));
}

fn readers_that_owe_too_much_together_are_cut_and_no_other(kind: TransportKind) {
    let settings = NetOptions { unsent_bytes_per_core_max: 10_000_000, ..NetOptions::default() };
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Nothing, &settings);
    let mut modest = server.connect_with_small_window();
    let modest_id = server.opened();
    let queue = |id, bytes: usize| {
        server.query(0, move |net, _| {
            let out = net.out(id).expect("an open connection");
            out.bytes().resize(bytes, 7);
        });
    };
    let greedy: Vec<_> =
        (0..4).map(|_| (server.connect_with_small_window(), server.opened())).collect();
    queue(modest_id, 1_000_000);

    for (_, id) in &greedy {
        queue(*id, 4_000_000);
    }

    for _ in 0..2 {
        let (id, ended_by) = server.closed();
        assert_ne!(id, modest_id);
        assert_eq!(ended_by, SocketEndedBy::Us(CloseReason::SlowReader));
    }
    server.wait_until(0, |net| net.unsent_bytes() == 9_000_000);
    receive(&mut modest, 1_000_000);
    server.wait_until(0, |net| net.unsent_bytes() == 8_000_000);
    drop(greedy);
    server.wait_until(0, |net| net.unsent_bytes() == 0);
}

fn a_list_that_many_readers_owe_counts_once(kind: TransportKind) {
    let list = vec![3; 4 << 20];
    let settings =
        NetOptions { unsent_bytes_per_core_max: 2 * list.len(), ..NetOptions::default() };
    let server = TestNetServer::start(kind, 1, &ScriptedReply::WithBody(list.clone()), &settings);
    let request = frame(b"list");
    let mut readers: Vec<_> = (0..10).map(|_| server.connect_with_small_window()).collect();

    for reader in &mut readers {
        reader.write_all(&request).expect("room");
    }

    let all = list.len() + 10 * request.len();
    server.wait_until(0, move |net| net.unsent_bytes() == all);
    for reader in &mut readers {
        receive(reader, request.len() + list.len());
    }
    server.wait_until(0, |net| net.unsent_bytes() == 0);
}

fn a_connection_beyond_the_limit_is_refused_and_counted(kind: TransportKind) {
    let server = TestNetServer::start_with(
        kind,
        1,
        &ScriptedReply::Echo,
        &NetOptions::default(),
        ConnectionLimits { connections: 2, ..ConnectionLimits::default() },
    );
    let clients = [server.connect(), server.connect()];
    server.opened();
    server.opened();

    let refused = server.try_connect().and_then(|mut it| it.read(&mut [0; 1]));

    let error = refused.expect_err("a reset");
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    assert_eq!(server.query(0, |net, _| (net.connections(), net.traffic().refused)), (2, 1));
    drop(clients);
    server.wait_until(0, |net| net.connections() == 0);
    let mut welcome = server.connect();
    welcome.write_all(&frame(b"in")).expect("room");
    assert_eq!(receive(&mut welcome, 6), frame(b"in"));
}

fn a_full_core_accepts_again_when_a_connection_ends(kind: TransportKind) {
    let settings = NetOptions { connections_max: 2, ..NetOptions::default() };
    let server = TestNetServer::start(kind, 1, &ScriptedReply::Echo, &settings);
    let first = server.connect();
    let _second = server.connect();
    server.opened();
    server.opened();

    let refused = || server.query(0, |net, _| net.traffic().refused);

    // A client that connects before the accept is cancelled is refused. A later one waits, and is
    // served.
    let (mut waiting, refused_before) = loop {
        let before = refused();
        let Ok(mut client) = server.try_connect() else {
            assert!(refused() > before, "only a refusal fails a connect");
            continue;
        };
        let write_result = client.write_all(&frame(b"patient"));
        if write_result.is_ok() && [refused(), refused()] == [before; 2] {
            break (client, before);
        }
    };
    assert_eq!(server.query(0, |net, _| net.connections()), 2);
    drop(first);

    // The kernel may have accepted the client in that window, and reported it only later.
    if waiting.peek(&mut [0]).is_err() {
        assert_eq!(refused(), refused_before + 1);
        server.closed();
        waiting = server.connect();
        waiting.write_all(&frame(b"patient")).expect("an open connection");
    }
    assert_eq!(receive(&mut waiting, 11), frame(b"patient"));
}

fn an_ipv4_client_of_a_listener_for_both_has_an_ipv4_address(kind: TransportKind) {
    let all = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    let settings = NetOptions::default();
    let server = TestNetServer::start_at(
        all,
        kind,
        1,
        &ScriptedReply::Echo,
        &settings,
        ConnectionLimits::default(),
    );
    let port = server.address.port();

    for ours in [
        SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
        SocketAddr::from((Ipv6Addr::LOCALHOST, port)),
    ] {
        let client = TcpStream::connect(ours).expect("a listener");
        let id = server.opened();

        let facts = server.query(0, move |net, _| net.snapshot(id)).expect("it is open");

        assert_eq!(facts.peer, client.local_addr().expect("a connected socket"));
    }
}
