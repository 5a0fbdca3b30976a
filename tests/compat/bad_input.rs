//! The deadline for an incomplete frame, in real time.

use rollcall_tests::bystander::Bystander;
use rollcall_tests::frame::Frame;
use rollcall_tests::{CLOSE_TIMEOUT, Rollcall, cpu};

fn an_incomplete_frame_times_out_and_closes_its_connection(cores: usize) {
    let frame = Frame::request(1, "a.Class", vec![b'N'; 40]).encode();
    let node = Rollcall::start(cores);
    let mut neighbour = Bystander::connect(&node);
    cpu::release();
    // A part of the header, the whole header, and a part of the content.
    let mut clients: Vec<_> = [1, 10, 22, frame.len() - 1]
        .into_iter()
        .map(|length| {
            let mut client = node.client();
            client.send_bytes(&frame[..length]);
            client
        })
        .collect();

    clients.iter_mut().for_each(|client| assert!(client.until_closed(CLOSE_TIMEOUT).is_empty()));

    neighbour.assert_unaffected();
}
on_one_and_two_cores!(an_incomplete_frame_times_out_and_closes_its_connection);
