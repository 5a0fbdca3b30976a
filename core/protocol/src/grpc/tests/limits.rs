//! The bounds on a client's calls, time, memory and control frames.

use std::time::Duration;

use crate::grpc::frame::{CONTINUATION, PAYLOAD_BYTES_MAX, PING, PRIORITY, WINDOW_UPDATE};
use crate::grpc::{HeldBytes, eviction_order};
use crate::limits;

use super::Sent::{End, Reset};
use super::*;

const BURST: usize = limits::GRPC_CONTROL_FRAMES_BURST as usize;

fn ids() -> impl Iterator<Item = u32> {
    (3..).step_by(2)
}

impl FrameClient {
    /// Advances the time to the next timeout, and handles it.
    fn wait_for_timeout(&mut self) -> Result<Duration, Http2Error> {
        self.now = self.server.next_timeout().expect("a timeout");
        self.server.handle_timeout(self.now, &mut self.out)?;
        Ok(self.now.since(START))
    }
}

#[test]
fn cancelled_calls_count_against_the_concurrency_limit() {
    let mut client = FrameClient::new();
    // The bidirectional stream counts as one call.
    let most = limits::GRPC_CALLS_MAX as usize - 1;

    for id in ids().take(most + 10) {
        client.request(id);
        client.reset(id);
    }

    assert_eq!(client.out.messages.len(), most);
    let refused: Vec<_> = ids().skip(most).take(10).map(|id| Reset(id, 7)).collect();
    assert_eq!(client.received(), refused);
    ids().take(most).for_each(|id| client.respond(id, answer(10)));
    assert_eq!(client.received(), []);
    client.request(1_001);
    assert_eq!(client.out.messages.len(), most + 1);
}

#[test]
fn cancelling_a_call_with_a_queued_response_frees_it() {
    let mut client = FrameClient::new();
    client.set_initial_window(0);

    for id in ids().take(300) {
        client.request(id);
        client.respond(id, answer(10));
        client.reset(id);
    }

    assert_eq!(client.out.messages.len(), 300);
    assert_eq!((client.server.queued_bytes(), client.memory.unsent_bytes()), (0, 0));
}

#[test]
fn a_request_a_stream_message_and_a_header_block_get_the_time_of_a_bolt_frame() {
    let mut client = FrameClient::new();
    assert_eq!(client.server.next_timeout(), None);
    client.call(3, UNARY_PATH);
    client.send(DATA, 0, 1, &[0]);

    assert_eq!(client.wait_for_timeout(), Ok(limits::FRAME_DEADLINE));

    let received = client.received();
    assert!(received.contains(&End(1, Some(4))) && received.contains(&End(3, Some(4))));
    let mut client = FrameClient::new();
    client.send(HEADERS, 0, 3, &[0x83]);
    assert_eq!(client.wait_for_timeout(), Err(Http2Error::HeadersTimeout));
}

#[test]
fn a_long_request_gets_more_time_only_while_it_arrives_fast_enough() {
    for (frames_per_second, is_in_time) in [(4, true), (1, false)] {
        let mut client = FrameClient::new();
        client.call(3, UNARY_PATH);

        for part in message(&vec![0; 2 << 20]).chunks(PAYLOAD_BYTES_MAX) {
            client.now = client.now + Duration::from_secs(1) / frames_per_second;
            client.send(DATA, 0, 3, part);
            assert_eq!(client.server.handle_timeout(client.now, &mut client.out), Ok(()));
        }

        assert_eq!(client.out.messages.len(), usize::from(is_in_time));
    }
}

#[test]
fn a_stall_of_the_core_does_not_count_toward_a_timeout() {
    let mut client = FrameClient::new();
    client.call(3, UNARY_PATH);
    client.send(HEADERS, 0, 5, &[0x83]);
    let resumed = START + Duration::from_secs(60);

    client.server.restart_timers(resumed);

    assert_eq!(client.server.next_timeout(), Some(resumed + limits::FRAME_DEADLINE));
}

#[test]
fn a_response_is_reset_when_its_window_has_stayed_closed_too_long() {
    let mut client = FrameClient::new();
    client.set_initial_window(0);
    client.request(3);
    client.respond(3, answer(100));
    let pause = Duration::from_secs(20);
    client.now = START + pause;
    client.send(WINDOW_UPDATE, 0, 3, &[0, 0, 0, 1]);
    client.received();

    assert_eq!(client.wait_for_timeout(), Ok(pause + limits::WRITE_STALL_MAX));

    assert_eq!(client.received(), [Reset(3, 8)]);
    assert_eq!(client.memory.unsent_bytes(), 0);
}

#[test]
fn received_bytes_count_from_the_first_until_the_response() {
    let mut client = FrameClient::new();
    let request = message(&[0; 10_000]);
    client.call(3, UNARY_PATH);
    client.call(5, UNARY_PATH);

    client.send(DATA, 0, 3, &request[..105]);
    client.send(DATA, END_STREAM, 5, &request);

    assert_eq!(client.memory.received_bytes(), 100 + 10_000);
    assert_eq!(client.server.incomplete().map(|held| held.bytes), Some(100));
    assert_eq!(client.server.refuse_incomplete(START, &mut client.out), Ok(()));
    assert_eq!(client.received(), trailers_only(3, 8));
    client.respond(5, answer(10));
    assert_eq!(client.memory.received_bytes(), 0);
}

#[test]
fn an_incomplete_header_block_is_counted_and_bounded() {
    let mut client = FrameClient::new();

    client.send(HEADERS, 0, 3, &[0; PAYLOAD_BYTES_MAX]);

    assert_eq!(client.memory.received_bytes(), PAYLOAD_BYTES_MAX);
    let refused = client.server.refuse_incomplete(START, &mut client.out);
    assert_eq!(refused, Err(Http2Error::Memory));
    assert_eq!(client.try_send(CONTINUATION, 0, 3, &[0]), Err(Http2Error::HeadersTooLarge));
}

#[test]
fn a_list_counts_once_until_its_last_part_is_in_the_kernel() {
    let (memory, list) = (Rc::default(), answer(50_003));
    let [mut reader, mut quitter] = [(); 2].map(|()| FrameClient::on_core(&memory));
    reader.push(list.clone(), 1);
    quitter.set_initial_window(10_000);
    quitter.request(3);
    quitter.respond(3, list);
    assert_eq!(memory.unsent_bytes(), 50_006);

    reader.received();
    reader.sent_pushes();
    quitter.received();
    quitter.reset(3);

    assert_eq!(memory.unsent_bytes(), 50_000);
    assert_eq!(quitter.server.unsent().map(|held| held.bytes), Some(50_000));
    quitter.sent_pushes();
    assert_eq!((memory.unsent_bytes(), quitter.server.unsent()), (0, None));
}

#[test]
fn unread_responses_are_refused_beyond_the_limit_of_a_connection() {
    let mut client = FrameClient::new();
    client.set_initial_window(0);
    let list = answer(limits::SEND_QUEUE_CLOSE_BYTES + 10);
    for id in ids().take(50) {
        client.request(id);
        client.respond(id, list.clone());
    }
    client.request(201);
    client.respond(201, answer(list.len()));
    assert_eq!(client.received(), []);

    client.request(203);
    client.respond(203, answer(10));

    assert_eq!(client.received(), trailers_only(203, 8));
    assert_eq!(client.out.refusals, [CallError::Unread]);
}

#[test]
fn unread_stream_messages_are_bounded() {
    let mut client = FrameClient::new();

    let pushes = std::iter::repeat_with(|| client.server.push(START, answer(10), None));

    assert_eq!(pushes.take_while(Result::is_ok).count(), limits::GRPC_QUEUED_MESSAGES_MAX);
}

#[test]
fn a_flood_of_any_frame_that_carries_no_request_ends_the_connection() {
    type Send = fn(&mut FrameClient, u32) -> Result<(), Http2Error>;
    let floods: [Send; 9] = [
        |client, _| client.try_send(PING, 0, 0, &[0; 8]),
        |client, _| client.try_send(SETTINGS, 0, 0, &[]),
        |client, _| client.try_send(WINDOW_UPDATE, 0, 0, &[0, 0, 0, 1]),
        |client, _| client.try_send(DATA, 0, 1, &[]),
        |client, _| client.try_send(0x42, 0, 0, &[]),
        |client, id| client.try_send(PRIORITY, 0, id, &[0; 5]),
        |client, id| client.try_send(HEADERS, END_HEADERS, id, &[]),
        |client, id| client.try_send(if id == 3 { HEADERS } else { CONTINUATION }, 0, 3, &[]),
        |client, id| {
            client.call(id, UNARY_PATH);
            client.try_send(RESET, 0, id, &[0; 4])
        },
    ];
    for (number, send) in floods.into_iter().enumerate() {
        let mut client = FrameClient::new();

        let mut results = ids().take(BURST + 2).map(|id| send(&mut client, id));

        assert!(results.by_ref().take(BURST - 1).all(|it| it.is_ok()), "{number}");
        assert!(results.any(|it| it == Err(Http2Error::Flood)), "{number}");
    }
}

#[test]
fn control_frames_are_allowed_at_a_steady_rate_and_in_reaction_to_data() {
    let mut client = FrameClient::new();
    for _ in 0..30 {
        client.now = client.now + Duration::from_secs(1);
        (0..limits::GRPC_CONTROL_FRAMES_PER_SECOND).for_each(|_| client.send(PING, 0, 0, &[0; 8]));
    }
    for number in 0..BURST as u32 {
        client.push(answer(10), number);
        client.received();
        client.send(PING, 0, 0, &[0; 8]);
        client.send(WINDOW_UPDATE, 0, 0, &[0, 0, 0, 15]);
        client.send(WINDOW_UPDATE, 0, 1, &[0, 0, 0, 15]);
    }
}

#[test]
fn the_largest_of_the_slowest_holders_is_evicted_first() {
    let holder = |rank: usize, bytes| {
        let deadline = Instant(rank as u64);
        (HeldBytes { bytes, deadline }, rank)
    };
    let slow = (0..40).map(|rank| holder(rank, if rank == 5 { 200 } else { 100 - rank }));
    let holders = slow.chain([holder(40, 1_000)]).collect();

    let order: Vec<_> = eviction_order(holders).collect();

    assert_eq!((&order[..3], order.len()), (&[5, 0, 1][..], 41));
    assert_eq!(order[41 - limits::EVICTION_CANDIDATES], 40);
}
