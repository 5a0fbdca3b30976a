//! Compressed pushes and subscribe responses.

use std::io::Read as _;

use crate::limits::{
    GRPC_COMPRESS_AHEAD_BYTES_MAX, GRPC_COMPRESS_BYTES_MIN, GRPC_COMPRESS_SLICE_BYTES,
};

use super::*;

fn accepting(encodings: &str, memory: &Rc<GrpcMemory>) -> FrameClient {
    let mut client = FrameClient::without_preface(memory);
    client.try_send_bytes(frame::PREFACE).unwrap();
    client.send(SETTINGS, 0, 0, &[]);
    client.send(
        HEADERS,
        END_HEADERS,
        1,
        &post(STREAM_PATH, &[("grpc-accept-encoding", encodings)]),
    );
    client.received();
    client
}

/// Returns the number of turns that it took.
fn compress(memory: &GrpcMemory) -> usize {
    let mut turns = 0;
    while let Some(mut compressor) = memory.compressor().filter(|it| !it.is_idle()) {
        compressor.advance();
        turns += 1;
    }
    turns
}

/// Checks that `data` is one message that is one gzip member, and returns its content.
fn decompress(data: &[u8]) -> Vec<u8> {
    assert_eq!((data[0], &data[1..]), (1, &message(&data[5..])[1..]));
    let (mut decoder, mut content) = (flate2::bufread::GzDecoder::new(&data[5..]), Vec::new());
    decoder.read_to_end(&mut content).unwrap();
    assert!(decoder.into_inner().is_empty());
    content
}

#[test]
fn a_list_is_compressed_once_in_slices_and_each_client_gets_its_own_start() {
    let memory = Rc::new(GrpcMemory::with_compressor());
    let shared = Bytes::from_iter((0..3 * GRPC_COMPRESS_SLICE_BYTES).map(|it| (it % 251) as u8));
    for (own, turns) in [("first", 3), ("the second", 0)] {
        let mut client = accepting("identity, deflate, gzip", &memory);
        client.push(GrpcMessage::of_parts(own.into(), shared.clone()), 7);
        assert_eq!(client.received().is_empty(), turns > 0);
        assert_eq!(client.server.awaits_compression(), turns > 0);

        assert_eq!(compress(&memory), turns);
        client.received();

        assert!(client.headers.contains(&"grpc-encoding: gzip".into()));
        assert!(decompress(&client.data) == [own.as_bytes(), &shared].concat());
        assert!(client.data.len() < shared.len() / 10);
        assert_eq!(client.sent_pushes(), [7]);
        assert_eq!((client.server.queued_bytes(), memory.unsent_bytes()), (0, 0));
    }
}

#[test]
fn a_window_may_end_at_any_byte_of_a_compressed_push() {
    let memory = Rc::new(GrpcMemory::with_compressor());
    let (mut client, push) = (accepting("gzip", &memory), answer(2 * GRPC_COMPRESS_BYTES_MIN));
    client.set_initial_window(0);
    client.push(push.clone(), 1);
    compress(&memory);
    while client.server.has_output() {
        client.send(frame::WINDOW_UPDATE, 0, 1, &1_u32.to_be_bytes());
        assert_eq!(client.received(), [Sent::Data(1, 1)]);
    }
    assert!(decompress(&client.data) == [push.own, push.shared].concat());
}

#[test]
fn a_push_is_sent_as_it_is_if_it_is_short_or_unwanted_or_the_compressor_is_off_or_full() {
    let (on, long) = (|| Rc::new(GrpcMemory::with_compressor()), 2 * GRPC_COMPRESS_BYTES_MIN);
    let full = on();
    accepting("gzip", &full).push(answer(2 * GRPC_COMPRESS_AHEAD_BYTES_MAX), 1);
    for (encodings, memory, len) in [
        ("gzip", on(), 1_000),
        ("x-gzip,zstd", on(), long),
        ("gzip", Rc::default(), long),
        ("gzip", full, long),
    ] {
        let (mut client, push) = (accepting(encodings, &memory), answer(len));
        client.push(push.clone(), 1);
        client.received();
        assert!(client.data == message(&[push.own, push.shared].concat()), "{encodings} {len}");
    }
}

#[test]
fn a_response_does_not_overtake_a_push_that_is_being_compressed() {
    let memory = Rc::new(GrpcMemory::with_compressor());
    let mut client = accepting("gzip", &memory);
    client.request(3);
    client.push(answer(2 * GRPC_COMPRESS_BYTES_MIN), 1);
    client.respond(3, answer(10));
    assert_eq!(client.received(), []);
    compress(&memory);
    assert!(matches!(
        client.received()[..],
        [Sent::Data(1, _), Sent::Head(3, 200), Sent::Data(3, 15), _]
    ));
}

#[test]
fn a_response_is_compressed_if_it_has_a_pushed_list_and_its_call_accepts_gzip() {
    let long = answer(2 * GRPC_COMPRESS_BYTES_MIN);
    for (encodings, has_pushed_list, has_early_headers, is_compressed) in [
        ("gzip", true, false, true),
        ("gzip", true, true, true),
        ("gzip", false, false, false),
        ("identity", true, false, false),
    ] {
        let memory = Rc::new(GrpcMemory::with_compressor());
        let mut client = accepting("identity", &memory);
        let headers = post(UNARY_PATH, &[("grpc-accept-encoding", encodings)]);
        client.send(HEADERS, END_HEADERS, 3, &headers);
        if has_early_headers {
            client.received();
        }
        client.send(DATA, END_STREAM, 3, &message(MESSAGE));

        client.respond(3, GrpcMessage { has_pushed_list, ..long.clone() });
        compress(&memory);
        client.received();

        let content = [&*long.own, &*long.shared].concat();
        if is_compressed {
            assert!(decompress(&client.data) == content);
        } else {
            assert!(client.data == message(&content));
        }
        assert_eq!(client.server.queued_bytes(), 0);
    }
}
