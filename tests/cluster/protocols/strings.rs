//! Any string is delivered unchanged.

use rollcall_tests::text::hard_strings;
use rollcall_tests::{Registration, Rollcall};

fn strings_of_any_utf_16_reach_a_raw_client_unchanged(cores: usize) {
    let node = Rollcall::start(cores);
    let (mut publisher, mut subscriber) = (node.client(), node.client());
    publisher.register_ok(&Registration::new("hard", "p").publish(Some(&hard_strings())));

    subscriber.register_ok(&Registration::new("hard", "s").subscribe("zone"));

    let list = subscriber.list_until(|list| !list.zones.is_empty());
    assert_eq!(list.zones["DEFAULT_ZONE"], hard_strings());
}
on_one_and_two_cores!(strings_of_any_utf_16_reach_a_raw_client_unchanged);

fn the_bytes_of_a_string_are_those_that_were_sent(cores: usize) {
    let node = Rollcall::start(cores);
    let mut publisher = node.client();
    let mut subscriber = node.client();
    subscriber.register_ok(&Registration::new("bytes", "s").subscribe("zone"));
    assert!(subscriber.list().zones.is_empty());
    // Nine units in chunks of 2, 3, 0 and 4. This is valid, but no encoder would write it.
    let chunks = b"s\x00\x02abs\x00\x03cdes\x00\x00S\x00\x04fghi";
    let whole = publisher.request(&Registration::new("bytes", "p").publish(Some(&["MARK".into()])));
    let mark = b"\x04MARK";
    let at = whole
        .content
        .windows(mark.len())
        .position(|bytes| bytes == mark)
        .expect("the encoded string");
    let mut sent = whole;
    sent.content.splice(at..at + mark.len(), chunks.iter().copied());

    publisher.send_bytes(&sent.encode());
    assert!(publisher.registered(sent.id).success);

    let pushed = subscriber.push("ReceivedData");
    assert!(
        pushed.content.windows(chunks.len()).any(|bytes| bytes == chunks),
        "{:02x?}",
        pushed.content
    );
}
on_one_and_two_cores!(the_bytes_of_a_string_are_those_that_were_sent);
