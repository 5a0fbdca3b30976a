//! Malformed input. Each case gets the error that a Java server would return, or a closed
//! connection, and other clients are unaffected.

use rollcall_tests::bystander::Bystander;
use rollcall_tests::frame::{Frame, FrameKind, Layout};
use rollcall_tests::{CLOSE_TIMEOUT, Registration, Rollcall, eventually};

const SERVER_EXCEPTION: u16 = 2;
const DESERIALIZE_EXCEPTION: u16 = 0x12;

/// Sends these bytes and asserts that the session closes the connection without a response.
fn closes(cores: usize, bytes: &[u8]) {
    let node = Rollcall::start(cores);
    let mut neighbour = Bystander::connect(&node);
    for _ in 0..10 {
        let mut client = node.client();
        let _ = client.try_send_bytes(bytes);
        let heard = client.until_closed(CLOSE_TIMEOUT);
        assert!(heard.is_empty(), "{heard:?}");
    }
    neighbour.assert_unaffected();
    assert!(node.resident_kib() < 200 * 1024, "{} KiB", node.resident_kib());
}

/// Sends a modified request and asserts that the session responds with this status and keeps the
/// connection open.
fn is_answered(cores: usize, status: u16, change: impl Fn(&mut Frame)) {
    let node = Rollcall::start(cores);
    let mut neighbour = Bystander::connect(&node);
    let mut client = node.client();
    let mut request =
        client.request(&Registration::new("bad", "p").publish(Some(&["value".into()])));
    change(&mut request);
    for _ in 0..10 {
        client.send_bytes(&request.encode());
        let answer = client.response(request.id);
        assert_eq!(
            answer.kind,
            FrameKind::Response(status),
            "{}",
            String::from_utf8_lossy(&answer.content)
        );
    }
    client.register_ok(&Registration::new("good", "p").publish(Some(&["value".into()])));
    neighbour.assert_unaffected();
    assert!(node.resident_kib() < 200 * 1024, "{} KiB", node.resident_kib());
}

fn heartbeat_with(at: usize, bytes: &[u8]) -> Vec<u8> {
    let mut frame = Frame::heartbeat(1).encode();
    frame.splice(at..at + bytes.len(), bytes.iter().copied());
    // Pad the frame so that the server does not wait for more bytes.
    frame.extend([0; 64]);
    frame
}

fn v2_with(at: usize, byte: u8) -> Vec<u8> {
    let mut frame = Frame { layout: Layout::V2Crc, ..Frame::heartbeat(1) }.encode();
    frame[at] = byte;
    frame.extend([0; 64]);
    frame
}

fn i32_tag(number: i32) -> Vec<u8> {
    [vec![b'I'], number.to_be_bytes().to_vec()].concat()
}

fn an_unknown_protocol_is_closed(cores: usize) {
    closes(cores, &heartbeat_with(0, &[9]));
}
on_one_and_two_cores!(an_unknown_protocol_is_closed);

fn http_on_the_bolt_port_is_closed(cores: usize) {
    closes(cores, b"GET / HTTP/1.1\r\nHost: x\r\n\r\n");
}
on_one_and_two_cores!(http_on_the_bolt_port_is_closed);

fn an_unknown_type_is_closed(cores: usize) {
    closes(cores, &heartbeat_with(1, &[7]));
}
on_one_and_two_cores!(an_unknown_type_is_closed);

fn an_unknown_command_is_closed(cores: usize) {
    closes(cores, &heartbeat_with(2, &[0x7f, 0x7f]));
}
on_one_and_two_cores!(an_unknown_command_is_closed);

fn a_negative_class_length_is_closed(cores: usize) {
    closes(cores, &heartbeat_with(14, &[0x80, 0]));
}
on_one_and_two_cores!(a_negative_class_length_is_closed);

fn a_negative_content_length_is_closed(cores: usize) {
    closes(cores, &heartbeat_with(18, &[0xff, 0xff, 0xff, 0xff]));
}
on_one_and_two_cores!(a_negative_content_length_is_closed);

fn a_content_of_two_gigabytes_is_closed(cores: usize) {
    closes(cores, &heartbeat_with(18, &[0x7f, 0xff, 0xff, 0xff]));
}
on_one_and_two_cores!(a_content_of_two_gigabytes_is_closed);

fn an_unknown_version_of_the_second_protocol_is_closed(cores: usize) {
    closes(cores, &v2_with(1, 3));
}
on_one_and_two_cores!(an_unknown_version_of_the_second_protocol_is_closed);

fn a_negative_switch_is_closed(cores: usize) {
    closes(cores, &v2_with(11, 0x81));
}
on_one_and_two_cores!(a_negative_switch_is_closed);

fn a_wrong_checksum_is_closed(cores: usize) {
    let mut frame =
        Frame { layout: Layout::V2Crc, ..Frame::request(1, "a.Class", vec![b'N'; 40]) }.encode();
    let last = frame.len() - 1;
    frame[last] ^= 1;
    closes(cores, &frame);
}
on_one_and_two_cores!(a_wrong_checksum_is_closed);

fn a_declared_frame_length_reserves_no_memory(cores: usize) {
    let node = Rollcall::start(cores);
    let mut neighbour = Bystander::connect(&node);
    let frame = Frame::request(1, "a.Class", vec![0; 6 << 20]).encode();
    let before = node.resident_kib();

    let mut clients: Vec<_> = (0..200).map(|_| node.client()).collect();
    clients.iter_mut().for_each(|client| client.send_bytes(&frame[..100]));
    neighbour.assert_unaffected();

    let grown = node.resident_kib().saturating_sub(before);
    assert!(grown < 50 * 1024, "200 announced frames of 6 MiB took {grown} KiB");
}
on_one_and_two_cores!(a_declared_frame_length_reserves_no_memory);

fn an_unknown_class_is_a_server_exception(cores: usize) {
    is_answered(cores, SERVER_EXCEPTION, |frame| frame.class = "com.example.Unknown".into());
}
on_one_and_two_cores!(an_unknown_class_is_a_server_exception);

fn an_unknown_codec_is_a_deserialize_exception(cores: usize) {
    is_answered(cores, DESERIALIZE_EXCEPTION, |frame| frame.codec = 77);
}
on_one_and_two_cores!(an_unknown_codec_is_a_deserialize_exception);

fn a_truncated_body_is_a_deserialize_exception(cores: usize) {
    is_answered(cores, DESERIALIZE_EXCEPTION, |frame| {
        frame.content.truncate(frame.content.len() / 2)
    });
}
on_one_and_two_cores!(a_truncated_body_is_a_deserialize_exception);

fn deeply_nested_lists_are_a_deserialize_exception(cores: usize) {
    is_answered(cores, DESERIALIZE_EXCEPTION, |frame| {
        frame.content = b"Vl\x00\x00\x00\x01".repeat(100_000)
    });
}
on_one_and_two_cores!(deeply_nested_lists_are_a_deserialize_exception);

fn a_list_of_two_billion_is_a_deserialize_exception(cores: usize) {
    is_answered(cores, DESERIALIZE_EXCEPTION, |frame| {
        frame.content = b"Vl\x7f\xff\xff\xffNz".to_vec()
    });
}
on_one_and_two_cores!(a_list_of_two_billion_is_a_deserialize_exception);

fn a_class_of_two_billion_fields_is_a_deserialize_exception(cores: usize) {
    is_answered(cores, DESERIALIZE_EXCEPTION, |frame| {
        frame.content = [b"O\x91a".to_vec(), i32_tag(i32::MAX)].concat()
    });
}
on_one_and_two_cores!(a_class_of_two_billion_fields_is_a_deserialize_exception);

fn too_many_class_definitions_are_a_deserialize_exception(cores: usize) {
    is_answered(cores, DESERIALIZE_EXCEPTION, |frame| {
        frame.content = b"O\x91a\x90".repeat(100_000)
    });
}
on_one_and_two_cores!(too_many_class_definitions_are_a_deserialize_exception);

fn a_reference_to_nothing_is_a_deserialize_exception(cores: usize) {
    is_answered(cores, DESERIALIZE_EXCEPTION, |frame| frame.content = b"J\x07".to_vec());
}
on_one_and_two_cores!(a_reference_to_nothing_is_a_deserialize_exception);

fn a_list_that_holds_itself_where_strings_belong_is_a_deserialize_exception(cores: usize) {
    is_answered(cores, DESERIALIZE_EXCEPTION, |frame| {
        // Replace the publisher's data list with a list that contains only itself. The
        // reference numbers follow the order of appearance.
        let list =
            frame.content.windows(2).position(|bytes| bytes == b"Vl").expect("there is a list");
        frame.content.splice(list.., b"Vl\x00\x00\x00\x01J\x02z".iter().copied());
    });
}
on_one_and_two_cores!(a_list_that_holds_itself_where_strings_belong_is_a_deserialize_exception);

fn four_bytes_for_one_character_are_a_deserialize_exception(cores: usize) {
    is_answered(cores, DESERIALIZE_EXCEPTION, |frame| {
        let value = frame
            .content
            .windows(6)
            .position(|bytes| bytes == b"\x05value")
            .expect("the encoded string");
        frame.content.splice(value..value + 6, b"\x02\xf0\x9f\x98\x80".iter().copied());
    });
}
on_one_and_two_cores!(four_bytes_for_one_character_are_a_deserialize_exception);

fn a_registration_without_a_version_is_refused_permanently(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let mut request = client
        .request(&Registration::new("bad", "p").version(0x0102_0304_0506_0708).publish(Some(&[])));
    let version = b"L\x01\x02\x03\x04\x05\x06\x07\x08";
    let at =
        request.content.windows(9).position(|bytes| bytes == version).expect("the encoded version");
    request.content.splice(at..at + 9, *b"N");

    client.send_bytes(&request.encode());

    let answer = client.registered(request.id);
    assert!(answer.success && answer.refused && answer.message.is_some(), "{answer:?}");
}
on_one_and_two_cores!(a_registration_without_a_version_is_refused_permanently);

fn an_unknown_event_type_is_refused_permanently(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let mut request = client.request(&Registration::new("bad", "p").publish(Some(&[])));
    let at = request
        .content
        .windows(8)
        .position(|bytes| bytes == b"REGISTER")
        .expect("the encoded type");
    request.content.splice(at..at + 8, b"DISTURBS".iter().copied());

    client.send_bytes(&request.encode());

    let answer = client.registered(request.id);
    assert!(answer.success && answer.refused, "{answer:?}");
}
on_one_and_two_cores!(an_unknown_event_type_is_refused_permanently);

fn unknown_fields_of_unknown_classes_are_skipped(cores: usize) {
    use rollcall_tests::hessian::Value;
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let mut message = Registration::new("newer", "p").publish(Some(&["value".into()]));
    let Value::Object(_, fields) = &mut message else { unreachable!("a message is an object") };
    let nested = Value::Object(
        "com.example.Newer".into(),
        vec![("deep".into(), Value::List(vec![Value::Map(Vec::new())]))],
    );
    fields.insert(0, ("addedLater".into(), nested));

    client.register_ok(&message);

    client.register_ok(&Registration::new("newer", "s").subscribe("zone"));
    client.list_of(&["value"]);
}
on_one_and_two_cores!(unknown_fields_of_unknown_classes_are_skipped);

fn an_unsolicited_response_is_ignored(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let unasked = Frame::request(4_711, "", Vec::new());

    client.send_bytes(
        &unasked.response(0, "com.alipay.sofa.registry.core.model.Result", b"N".to_vec()).encode(),
    );
    client.send_bytes(&unasked.response(0, "", vec![0xff; 100]).encode());

    client.heartbeat();
}
on_one_and_two_cores!(an_unsolicited_response_is_ignored);

/// A client whose message exceeds the frame limit keeps reconnecting for as long as it runs.
#[test]
fn repeated_oversized_frames_are_logged_once_and_use_little_cpu() {
    let node = Rollcall::start(1);
    let mut neighbour = Bystander::connect(&node);
    let announced = heartbeat_with(18, &(9_i32 << 20).to_be_bytes());
    let before = node.cpu_ticks();
    for _ in 0..50 {
        let mut client = node.client();
        let _ = client.try_send_bytes(&announced);
        // The connection is closed before all of this is sent.
        let _ = client.try_send_bytes(&[0; 8 << 20]);
        client.until_closed(CLOSE_TIMEOUT);
    }
    let ticks = node.cpu_ticks() - before;

    let message =
        "invalid frame; closing the connection (repeats from this address are counted, not logged)";
    eventually("the refusal is logged", || !node.logged(message).is_empty());
    let told = node.logged(message);
    assert_eq!(told.len(), 1, "{told:?}");
    let line = told[0].to_string();
    assert!(line.contains("frame of 9437206 bytes: limit is 8388608"), "{line}");
    assert!(line.contains("127.0.0.1:"), "{line}");
    assert!(node.logged("client connection closed by the server").is_empty());
    assert_eq!(node.metric("rollcall_frames_bad_total{reason=\"length\"}"), 50);
    // At 327 reconnects a minute, 50 take 9 s, and 1 % of that is 9 ticks. An unoptimized build
    // takes several times as long.
    assert!(ticks < 100, "{ticks} ticks of 10 ms");
    neighbour.assert_unaffected();
}
