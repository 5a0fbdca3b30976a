//! The negotiation of Snappy and zstd.

use rollcall_client::Compression;
use rollcall_tests::frame::REQUEST;

use super::tap::Tap;
use super::*;

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Makes a node treat Snappy as an unknown encoding, as an older node does.
fn hide_snappy(frame: &mut [u8]) {
    if let Some(at) = frame.windows(7).position(|it| it == b"+snappy") {
        frame[at] = b'-';
    }
}

#[test]
fn each_subscriber_gets_the_format_that_it_asked_for() {
    let node = Rollcall::start(2);
    let texts: Vec<_> =
        (1_000..3_000).map(|port| format!("10.0.0.7:{port}?weight=50&app=orders")).collect();
    let texts: Vec<_> = texts.iter().map(String::as_str).collect();
    let provider = Client::connect(at(&node)).expect("settings");
    let _publisher = provider.publish(SERVICE, &texts).expect("accepted");
    // This client's decoder knows no compression.
    let mut plain = node.client();
    plain.register_ok(&Registration::new(SERVICE, "plain").subscribe("dataCenter"));
    plain.list_of(&texts);

    let whole: usize = texts.iter().map(|text| text.len()).sum();
    for (tap, compression, is_zstd) in [
        (Tap::to(&node), None, true),
        (Tap::to(&node), Some(Compression::Snappy), false),
        (Tap::on("127.0.0.1", &node, hide_snappy), Some(Compression::Snappy), true),
    ] {
        let settings = compression.into_iter().fold(tap.settings(), Settings::compression);
        for client in Rust::both(&settings) {
            client.subscribe(SERVICE).lists_until(&texts);

            let connections = tap.connections();
            let mut frames = connections.last().expect("a connection").to_client.iter();
            let push = frames.rfind(|it| it.command == REQUEST).expect("a push");
            assert!(push.content.len() < whole / 2, "{push:?}");
            assert_eq!(push.content.windows(4).any(|it| it == ZSTD_MAGIC), is_zstd);
        }
    }
}
