//! Each violation of HTTP/2 ends the stream or the connection, with the code that the RFC assigns.

use crate::grpc::Http2ErrorCode::{
    self, Compression, FlowControl, FrameSize, Protocol, StreamClosed,
};
use crate::grpc::frame::{ACK, CONTINUATION, GO_AWAY, PING, PRIORITY, PUSH_PROMISE, WINDOW_UPDATE};

use super::*;

/// A frame: its type, flags, stream id and payload.
type ClientFrame<'a> = (u8, u8, u32, &'a [u8]);

const WHOLE: u8 = END_HEADERS | END_STREAM;
const PADDED: u8 = 8;
const HAS_PRIORITY: u8 = 0x20;
const WINDOW_MAX: &[u8] = &[0x7f, 0xff, 0xff, 0xff];

#[track_caller]
fn assert_connection_error(code: Http2ErrorCode, frames: &[ClientFrame<'_>]) {
    let mut client = FrameClient::new();
    let (&(kind, flags, id, payload), valid) = frames.split_last().expect("a frame");
    for &(kind, flags, id, payload) in valid {
        client.send(kind, flags, id, payload);
    }
    let result = client.try_send(kind, flags, id, payload);
    assert_eq!(result.map_err(Http2Error::code), Err(code), "{frames:?}");
}

/// Checks that the frames reset stream 3, and that the connection goes on.
#[track_caller]
fn assert_stream_error(code: Http2ErrorCode, frames: &[ClientFrame<'_>]) -> Vec<String> {
    let mut client = FrameClient::new();
    for &(kind, flags, id, payload) in frames {
        client.send(kind, flags, id, payload);
    }
    // The client may have sent these before it saw the reset.
    client.send(DATA, 0, 3, b"more");
    client.send(HEADERS, WHOLE, 3, &block(&[("trailer", "x")]));
    assert_eq!(client.received(), [Sent::Reset(3, code as u32)], "{frames:?}");
    client.request(5);
    assert_eq!(client.out.messages.pop().as_deref(), Some("5: request"));
    client.out.messages
}

#[test]
fn a_connection_starts_with_the_preface_and_settings() {
    let start = || FrameClient::without_preface(&Rc::default());
    assert_eq!(start().try_send(SETTINGS, 0, 0, &[]), Err(Http2Error::Preface));
    let mut client = start();
    client.try_send_bytes(frame::PREFACE).expect("valid");
    assert_eq!(client.try_send(SETTINGS, ACK, 0, &[]), Err(Http2Error::Preface));
    assert!(FrameClient::new().try_send_bytes(frame::PREFACE).is_err());
    assert_eq!(measure(b"PRI / HTTP/1.1"), Err(Http2Error::Preface));
    assert_eq!(measure(&[0, 0x40, 1]), Err(Http2Error::FrameSize));
}

#[test]
fn a_frame_of_the_wrong_length_ends_the_connection() {
    let frames: [ClientFrame<'_>; 9] = [
        (DATA, PADDED, 1, &[]),
        (HEADERS, HAS_PRIORITY, 3, &[0; 4]),
        (PRIORITY, 0, 3, &[0; 4]),
        (RESET, 0, 1, &[0; 5]),
        (SETTINGS, 0, 0, &[0; 5]),
        (SETTINGS, ACK, 0, &[0; 6]),
        (PING, 0, 0, &[0; 9]),
        (GO_AWAY, 0, 0, &[0; 7]),
        (WINDOW_UPDATE, 0, 1, &[1; 5]),
    ];
    for frame in frames {
        assert_connection_error(FrameSize, &[frame]);
    }
}

#[test]
fn a_frame_on_the_wrong_stream_ends_the_connection() {
    for kind in [DATA, HEADERS, PRIORITY, RESET, CONTINUATION] {
        assert_connection_error(Protocol, &[(kind, 0, 0, &[1; 4])]);
    }
    for kind in [SETTINGS, PING, GO_AWAY, PUSH_PROMISE, CONTINUATION] {
        assert_connection_error(Protocol, &[(kind, 0, 1, &[])]);
    }
    let unary = &post(UNARY_PATH, &[])[..];
    let opened = (HEADERS, END_HEADERS, 5, unary);
    for (kind, idle) in [DATA, RESET, WINDOW_UPDATE].into_iter().zip([7, 2, 4]) {
        assert_connection_error(Protocol, &[opened, (kind, 0, idle, &[1; 4])]);
    }
    assert_connection_error(Protocol, &[(HEADERS, WHOLE, 2, unary)]);
    assert_connection_error(Protocol, &[opened, (HEADERS, WHOLE, 3, unary)]);
    assert_connection_error(StreamClosed, &[opened, (RESET, 0, 5, &[0; 4]), opened]);
}

#[test]
fn an_invalid_value_ends_the_connection() {
    let frames: [(Http2ErrorCode, ClientFrame<'_>); 9] = [
        (Protocol, (DATA, PADDED, 1, &[2, 0])),
        (Protocol, (HEADERS, PADDED | HAS_PRIORITY, 3, &[1; 6])),
        (Protocol, (SETTINGS, 0, 0, &[0, 2, 0, 0, 0, 2])),
        (Protocol, (SETTINGS, 0, 0, &[0, 5, 0, 0, 0x3f, 0xff])),
        (Protocol, (SETTINGS, 0, 0, &[0, 5, 1, 0, 0, 0])),
        (Protocol, (WINDOW_UPDATE, 0, 0, &[0; 4])),
        (FlowControl, (WINDOW_UPDATE, 0, 0, WINDOW_MAX)),
        (FlowControl, (SETTINGS, 0, 0, &[0, 4, 0x80, 0, 0, 0, 0, 4, 0, 0, 0, 1])),
        (Protocol, (PRIORITY, 0, 3, &[0, 0, 0, 3, 0])),
    ];
    for (code, frame) in frames {
        assert_connection_error(code, &[frame]);
    }
    let widest = &[&[0, 4], WINDOW_MAX].concat()[..];
    let more = (WINDOW_UPDATE, 0, 1, &[0, 0, 0, 1][..]);
    assert_connection_error(FlowControl, &[more, (SETTINGS, 0, 0, widest)]);
}

#[test]
fn nothing_may_interrupt_a_header_block() {
    let others: [ClientFrame<'_>; 4] = [
        (PING, 0, 0, &[0; 8]),
        (0x42, 0, 3, &[]),
        (PRIORITY, 0, 3, &[0; 5]),
        (CONTINUATION, END_HEADERS, 5, &[]),
    ];
    for other in others {
        assert_connection_error(Protocol, &[(HEADERS, 0, 3, &[0x83]), other]);
    }
}

#[test]
fn an_undecodable_header_block_ends_the_connection() {
    for block in [
        &[0x80][..],
        &[0x80 | 62],
        &[0x44],
        &[0x44, 5, b'a'],
        &[0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f],
        // A table size of 4,097, and a size update after a field.
        &[0x3f, 0xe2, 0x1f],
        &[0x83, 0x20],
        // Invalid Huffman padding in a field that the server does not use.
        &[0x00, 1, b'a', 0x81, 0x18],
    ] {
        assert_connection_error(Compression, &[(HEADERS, WHOLE, 3, block)]);
    }
}

#[test]
fn a_request_with_malformed_headers_is_reset() {
    let with = |name, value| post(UNARY_PATH, &[(name, value)]);
    let blocks = [
        with("Upper", "x"),
        with("", "x"),
        with("a b", "x"),
        with("a:b", "x"),
        with("a", "x\r\nb: y"),
        with("a", " x"),
        with("a", "x\t"),
        with(":status", "200"),
        with(":path", "/"),
        with("connection", "close"),
        with("transfer-encoding", "chunked"),
        with("te", "gzip"),
        with("content-length", "+1"),
        post(UNARY_PATH, &[("content-length", "1"), ("content-length", "2")]),
        post(UNARY_PATH, &[("a", "x"), (":authority", "x")]),
        post(b"", &[]),
        post(b"Request/request", &[]),
        block(&[(":method", "POST"), (":path", "/Request/request")]),
        block(&[(":method", "POST"), (":scheme", "http")]),
        block(&[(":scheme", "http"), (":path", "/Request/request")]),
        block(&[(":method", "CONNECT"), (":authority", "a"), (":path", "/")]),
    ];
    for block in blocks {
        assert_stream_error(Protocol, &[(HEADERS, END_HEADERS, 3, &block)]);
    }
}

#[test]
fn a_request_whose_content_length_is_wrong_is_not_processed() {
    let data = &message(MESSAGE)[..];
    for length in ["11", "13"] {
        let headers = post(UNARY_PATH, &[("content-length", length)]);
        let frames = [(HEADERS, END_HEADERS, 3, &headers[..]), (DATA, END_STREAM, 3, data)];
        assert_eq!(assert_stream_error(Protocol, &frames), [""; 0]);
        assert_stream_error(Protocol, &[(HEADERS, WHOLE, 3, &headers)]);
    }
}

#[test]
fn an_invalid_frame_for_one_stream_resets_only_that_stream() {
    let (unary, data) = (&post(UNARY_PATH, &[])[..], &message(MESSAGE)[..]);
    let (opened, ended) = ((HEADERS, END_HEADERS, 3, unary), (DATA, END_STREAM, 3, data));
    let cases: [(Http2ErrorCode, &[ClientFrame<'_>]); 9] = [
        (Protocol, &[opened, (HEADERS, END_HEADERS, 3, &[])]),
        (Protocol, &[opened, (HEADERS, WHOLE, 3, &[0x83])]),
        (Protocol, &[opened, (WINDOW_UPDATE, 0, 3, &[0; 4])]),
        (Protocol, &[opened, (PRIORITY, 0, 3, &[0x80, 0, 0, 3, 0])]),
        (FrameSize, &[opened, (PRIORITY, 0, 3, &[0; 6])]),
        (FlowControl, &[opened, (WINDOW_UPDATE, 0, 3, WINDOW_MAX)]),
        (StreamClosed, &[opened, ended, ended]),
        (StreamClosed, &[opened, ended, (HEADERS, WHOLE, 3, &[])]),
        (StreamClosed, &[opened, (RESET, 0, 3, &[0; 4]), ended]),
    ];
    for (code, frames) in cases {
        assert_stream_error(code, frames);
    }
    let own_parent = [&[0, 0, 0, 3, 0], unary].concat();
    assert_stream_error(Protocol, &[(HEADERS, END_HEADERS | HAS_PRIORITY, 3, &own_parent)]);
}
