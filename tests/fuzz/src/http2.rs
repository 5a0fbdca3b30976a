//! Properties of the HTTP/2 connection of the gRPC server.

mod conversation;
mod responses;
mod server;

use std::time::Duration;

use rollcall_protocol::grpc::Http2Error;

use super::choices::Choices;
pub use conversation::valid_conversation;
use responses::Responses;
use server::{Event, Server};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PAYLOAD_BYTES_MAX: usize = 16_384;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = (payload.len() as u32).to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Reads the input as the choices of a valid conversation, or as what a client sends.
pub fn grpc_frames(bytes: &[u8]) {
    match bytes {
        [first, choices @ ..] if first % 4 == 3 => drop(valid_conversation(choices)),
        [b'P', ..] => any_input(bytes),
        _ => any_input(&[PREFACE, &frame(SETTINGS, 0, 0, &[]), bytes].concat()),
    }
}

/// Checks that any input gets valid output of a bounded size, holds bounded memory, and has the
/// same result however TCP splits it.
pub fn any_input(bytes: &[u8]) {
    let whole = run(bytes, || bytes.len());
    let mut choices = Choices(bytes);
    let mut next_len = || choices.pick(&[1_000, 1, 2, 3, 8, 9, 10, 23, 100]);
    assert!(whole == run(bytes, &mut next_len), "a split changes the result");
    let (output, ..) = whole;
    assert!(output.len() <= 64 * bytes.len(), "the output is out of proportion");
    Responses::default().read(&output, |_, _| {});
}

/// Everything that can be observed of a connection.
type Outcome = (Vec<u8>, Vec<Event>, Result<(), Http2Error>);

/// Sends the input in pieces. The server echoes each request, and time passes between frames.
fn run(bytes: &[u8], mut next_len: impl FnMut() -> usize) -> Outcome {
    let mut server = Server::new();
    let (mut rest, mut result) = (bytes, Ok(()));
    let (mut frames, mut answered) = (0_u32, 0);
    while !rest.is_empty() && result.is_ok() {
        let piece = rest.split_off(..next_len().min(rest.len()));
        result = server.receive(piece.unwrap_or_default(), |server| {
            assert!(server.memory.received_bytes() <= 2 * bytes.len());
            frames += 1;
            if frames.is_multiple_of(3) {
                answered = server.echo_from(answered);
                server.write(usize::MAX);
                server.wait(Duration::from_millis(700))?;
            }
            Ok(())
        });
    }
    // Memory is released without the client's help.
    if result.is_ok() {
        server.echo_from(answered);
        result = server.wait(Duration::from_secs(3_600));
        assert!(result.is_err() || server.memory.received_bytes() == 0);
    }
    let (output, events) = server.close(result);
    (output, events, result)
}
