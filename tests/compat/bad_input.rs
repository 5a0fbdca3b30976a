//! The deadline for an incomplete frame, in real time.

use std::time::Duration;

use rollcall_tests::Rollcall;
use rollcall_tests::frame::Frame;
use rollcall_tests::neighbour::Neighbour;

/// A begun frame has 10 s; the rest is patience.
const BEGUN_FRAME: Duration = Duration::from_secs(20);

on_one_and_two_cores! {
    fn half_a_frame_for_ever_is_closed(cores: usize) {
        let frame = Frame::request(1, "a.Class", vec![b'N'; 40]).encode();
        let node = Rollcall::start(cores);
        let mut neighbour = Neighbour::of(&node);
        // A part of the header, the whole header, and a part of the content.
        let mut clients: Vec<_> = [1, 10, 22, frame.len() - 1].into_iter().map(|length| {
            let mut client = node.client();
            client.send_bytes(&frame[..length]);
            client
        }).collect();

        clients.iter_mut().for_each(|client| assert!(client.until_closed(BEGUN_FRAME).is_empty()));

        neighbour.notices_nothing();
    }
}
