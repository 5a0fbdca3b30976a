//! Valid calls, flow control, the errors of gRPC, and the end of a connection.

use crate::grpc::Http2ErrorCode;
use crate::grpc::frame::{GO_AWAY, PAYLOAD_BYTES_MAX, WINDOW_UPDATE};
use crate::limits;

use super::Sent::{Data, End, Head, Reset, Window};
use super::*;

#[test]
fn a_request_is_answered_and_stream_messages_arrive_one_by_one() {
    let mut client = FrameClient::new();

    client.request(3);
    let sent = [message(b"one"), message(b"two")].concat();
    client.send(DATA, 0, 1, &sent[..11]);
    client.send(DATA, 0, 1, &sent[11..]);

    assert_eq!(client.out.messages, ["3: request", "one", "two"]);
    assert_eq!(client.received(), []);
    client.respond(3, answer(20));
    client.push(answer(30), 7);
    let expected = [Head(3, 200), Data(3, 25), End(3, Some(0)), Data(1, 35)];
    assert_eq!(client.received(), expected);
    assert_eq!(client.sent_pushes(), [7]);
    assert!(!client.server.has_output());
}

#[test]
fn flow_control_limits_one_call_without_blocking_others() {
    let mut client = FrameClient::new();
    client.request(3);
    client.set_initial_window(10);

    client.push(answer(40_000), 1);
    client.respond(3, answer(5));

    let first = [Data(1, 10), Head(3, 200), Data(3, 10), End(3, Some(0))];
    assert_eq!(client.received(), first);
    client.send(WINDOW_UPDATE, 0, 1, &40_000_u32.to_be_bytes());
    let rest = [16_384, 16_384, 40_005 - 10 - 2 * 16_384].map(|len| Data(1, len));
    assert_eq!(client.received(), rest);
    assert_eq!(client.sent_pushes(), [1]);
}

#[test]
fn a_window_that_settings_made_negative_must_become_positive_first() {
    let mut client = FrameClient::new();
    client.set_initial_window(10);
    client.push(answer(100), 1);
    assert_eq!(client.received(), [Data(1, 10)]);

    client.set_initial_window(4);
    client.send(WINDOW_UPDATE, 0, 1, &7_u32.to_be_bytes());

    assert_eq!(client.received(), [Data(1, 1)]);
}

#[test]
fn a_push_waits_while_the_output_is_full() {
    let mut client = FrameClient::new();
    client.out.is_full = true;

    client.push(answer(10), 1);

    assert_eq!(client.received(), []);
    assert!(client.server.has_output());
    client.out.is_full = false;
    assert_eq!(client.received(), [Data(1, 15)]);
}

#[test]
fn a_client_that_delays_its_request_gets_response_headers_early() {
    let mut client = FrameClient::new();

    client.call(3, UNARY_PATH);

    assert_eq!(client.received(), [Head(3, 200)]);
    client.send(DATA, END_STREAM, 3, &message(MESSAGE));
    client.respond(3, answer(10));
    assert_eq!(client.received(), [Data(3, 15), End(3, Some(0))]);
}

#[test]
fn a_request_may_end_after_its_response_and_is_reset_if_it_never_does() {
    let mut client = FrameClient::new();
    for id in [3, 5] {
        client.call(id, UNARY_PATH);
        client.send(DATA, 0, id, &message(MESSAGE));
        client.respond(id, answer(10));
    }
    client.received();

    client.send(DATA, END_STREAM, 3, &[]);
    let late = START + limits::LINGER_MAX;
    assert_eq!(client.server.next_timeout(), Some(late));
    assert_eq!(client.server.handle_timeout(late, &mut client.out), Ok(()));
    client.send(DATA, END_STREAM, 5, &[]);

    assert_eq!(client.received(), [Reset(5, 0)]);
    assert_eq!(client.out.refusals, []);
}

#[test]
fn a_request_that_ends_after_its_client_has_cancelled_it_is_no_refusal() {
    let mut client = FrameClient::new();
    for (id, is_answered) in [(3, true), (5, false)] {
        client.call(id, UNARY_PATH);
        client.send(DATA, 0, id, &message(MESSAGE));
        if is_answered {
            client.respond(id, answer(10));
        }
        client.reset(id);
        client.send(DATA, END_STREAM, id, &[]);
    }

    assert_eq!(client.out.refusals, []);
}

#[test]
fn long_requests_are_received_with_window_updates() {
    let mut client = FrameClient::new();
    let text = vec![b'x'; 200_000];
    client.call(3, UNARY_PATH);

    for part in message(&text).chunks(PAYLOAD_BYTES_MAX) {
        client.send(DATA, 0, 3, part);
    }

    assert_eq!(client.out.messages[0].len(), 3 + text.len());
    let received = client.received();
    assert!(received.contains(&Window(0)) && received.contains(&Window(3)));
}

#[test]
fn a_connection_lasts_until_its_last_stream_ends() {
    let mut client = FrameClient::new();
    for id in [3, 5, 7] {
        client.call(id, STREAM_PATH);
    }
    client.send(DATA, END_STREAM, 3, &[]);
    client.set_initial_window(10);
    client.push(answer(20), 9);
    assert_eq!(client.received().last(), Some(&Sent::Data(1, 10)));

    client.reset(1);
    client.send(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 100]);

    assert_eq!(client.received().last(), Some(&Sent::Data(5, 25)));
    assert_eq!(client.sent_pushes(), [9]);
    client.send(DATA, END_STREAM, 5, &[]);
    assert!(!client.server.is_finished() && client.out.refusals.is_empty());
    client.reset(7);
    assert!(client.server.is_finished());
}

#[test]
fn an_invalid_call_ends_with_its_status_and_affects_no_other() {
    let two = [message(b"a"), message(b"b")].concat();
    let gzip = post(UNARY_PATH, &[("grpc-encoding", "gzip")]);
    let identity = post(UNARY_PATH, &[("grpc-encoding", "identity")]);
    let grpc = [("content-type", "application/grpc")];
    let cases: [(&[u8], &[u8], u32); 9] = [
        (&post(b"/Request/other", &[]), &[], 12),
        (&post(b"/", &grpc), &[], 12),
        (&identity, &[], 12),
        (&identity, &two, 12),
        (&identity, &message(MESSAGE)[..7], 13),
        (&identity, &[0, 0xff, 0, 0, 0], 8),
        (&identity, &[1, 0, 0, 0, 0], 13),
        (&gzip, &[2, 0, 0, 0, 0], 13),
        (&gzip, &[1, 0, 0, 0, 0], 12),
    ];
    let mut client = FrameClient::new();

    for (id, (headers, data, status)) in (3..).step_by(2).zip(cases) {
        client.send(HEADERS, END_HEADERS, id, headers);
        client.send(DATA, END_STREAM, id, data);
        assert_eq!(client.received(), trailers_only(id, status), "{data:?}");
    }

    assert!(client.headers.contains(&"grpc-accept-encoding: identity".into()));
    assert_eq!(client.out.refusals.len(), cases.len());
    assert_eq!(client.server.next_timeout(), None);
    // A client that offers compression may still send a plain message.
    client.send(HEADERS, END_HEADERS, 99, &gzip);
    client.send(DATA, END_STREAM, 99, &message(MESSAGE));
    assert_eq!(client.out.messages, ["99: request"]);
}

#[test]
fn a_request_that_is_not_grpc_gets_an_http_error() {
    let with_method =
        |method| block(&[(":method", method), (":scheme", "http"), (":path", "/Request/request")]);
    let with_type = |name| post(UNARY_PATH, &[("content-type", name)]);
    // One table entry of 159 bytes, and 200 references to it.
    let entry = [&[0x40, 1, b'a', 126][..], &[b'x'; 126], &[0x80 | 62; 200]].concat();
    let cases = [
        (with_method("GET"), 405),
        (block(&[(":method", "CONNECT"), (":authority", "a:1")]), 405),
        (with_type("application/json"), 415),
        (with_type("application/grpc-web"), 415),
        (with_type(""), 415),
        (post(b"/nacos/v1/ns/instance", &[]), 415),
        ([post(UNARY_PATH, &[]), entry].concat(), 431),
    ];
    let mut client = FrameClient::new();

    for (id, (headers, status)) in (3..).step_by(2).zip(cases) {
        client.send(HEADERS, END_HEADERS, id, &headers);
        client.send(DATA, END_STREAM, id, &message(MESSAGE));
        let text = client.out.refusals.pop().expect("a refusal").to_string();
        let expected = [Head(id, status), Data(id, text.len() + 1), End(id, None)];
        assert_eq!(client.received(), expected);
    }

    client.send(HEADERS, END_HEADERS | END_STREAM, 99, &with_method("HEAD"));
    assert_eq!(client.received(), [Head(99, 405), End(99, None)]);
    assert!(client.headers.contains(&"allow: POST".into()));
    assert_eq!(client.out.messages, [""; 0]);
}

#[test]
fn every_spelling_of_the_grpc_content_type_is_accepted() {
    for name in ["application/grpc+proto", "application/grpc;a=b", "Application/gRPC"] {
        let mut client = FrameClient::new();
        let fields = [("content-type", name), ("te", "trailers"), ("content-length", "12")];

        client.send(HEADERS, END_HEADERS, 3, &post(UNARY_PATH, &fields));
        client.send(DATA, END_STREAM, 3, &message(MESSAGE));

        assert_eq!(client.out.messages, ["3: request"], "{name}");
    }
}

#[test]
fn a_lower_table_limit_is_confirmed_once_at_the_start_of_the_next_block() {
    let mut client = FrameClient::new();
    let mut first_byte_after = |id, settings: &[u8]| {
        client.send(SETTINGS, 0, 0, settings);
        client.received();
        client.call(id, b"/a/b");
        client.out.bytes[9]
    };

    assert_eq!(first_byte_after(3, &[0, 1, 0, 1, 0, 0]), 0x88);
    // The lower value counts, although the frame raises it again.
    assert_eq!(first_byte_after(5, &[0, 1, 0, 0, 0, 9, 0, 1, 0, 0, 0x10, 0]), 0x20);
    assert_eq!(first_byte_after(7, &[0, 1, 0, 0, 0, 0]), 0x88);
}

#[test]
fn the_end_of_its_stream_is_the_end_of_a_client() {
    let ends: [(u8, u8, &[u8], &[Sent]); 4] = [
        (DATA, END_STREAM, &[], &[End(1, Some(0))]),
        (HEADERS, END_STREAM | END_HEADERS, &[], &[End(1, Some(0))]),
        (RESET, 0, &[0; 4], &[]),
        (DATA, 0, &[0, 0, 1, 0, 1], &[End(1, Some(8))]),
    ];
    for (kind, flags, payload, expected) in ends {
        let mut client = FrameClient::new();
        assert!(!client.server.is_finished());

        client.send(kind, flags, 1, payload);
        client.push(answer(10), 1);

        assert!(client.server.is_finished());
        assert_eq!(client.received(), expected);
    }
}

#[test]
fn a_stream_that_ends_within_a_push_is_reset() {
    let mut client = FrameClient::new();
    client.set_initial_window(10);
    client.push(answer(100), 1);
    client.received();

    client.send(DATA, END_STREAM, 1, &[]);

    assert_eq!(client.received(), [Reset(1, 8)]);
}

#[test]
fn the_calls_of_a_client_that_sent_goaway_are_completed() {
    let mut client = FrameClient::without_preface(&Rc::default());
    client.try_send_bytes(frame::PREFACE).expect("valid");
    client.send(SETTINGS, 0, 0, &[]);
    client.request(1);

    client.send(GO_AWAY, 0, 0, &[0; 8]);

    assert!(!client.server.is_finished());
    client.respond(1, answer(10));
    assert!(client.received().contains(&End(1, Some(0))));
    assert!(client.server.is_finished());
}

#[test]
fn a_goaway_with_an_error_ends_the_connection_at_once() {
    let mut client = FrameClient::new();

    client.send(GO_AWAY, 0, 0, &[0, 0, 0, 0, 0, 0, 0, 0xff]);

    assert!(client.server.is_finished());
}

#[test]
fn goaway_names_the_last_call_that_may_have_been_processed_and_is_sent_once() {
    let mut client = FrameClient::new();
    client.request(5);
    // This call never starts, because its header block is incomplete.
    client.send(HEADERS, 0, 7, &post(UNARY_PATH, &[]));
    let mut out = Vec::new();

    client.server.go_away(Http2ErrorCode::FlowControl, "why", &mut out);
    client.server.go_away(Http2ErrorCode::NoError, "", &mut out);

    assert_eq!(out, b"\0\0\x0b\x07\0\0\0\0\0\0\0\0\x05\0\0\0\x03why");
    assert_eq!(client.memory.received_bytes(), 0);
    client.request(9);
    assert_eq!(client.out.messages, ["5: request"]);
}
