//! A list of many megabytes reaches every client that keeps reading, without disrupting its other
//! services. No encoding of a list exceeds the limit.

use std::ops::Range;

use rollcall_tests::{Options, RawClient, Registration, Rollcall, Text, eventually, http};

const FULL: Range<usize> = 21 * MIB..22 * MIB;
const MIB: usize = 1 << 20;
const SMALL_LIMIT: usize = 1 << 16;

/// Publishes 7 MiB of strings, a little less than the frame limit.
fn publish_big(client: &mut RawClient, name: &str, version: i64, letter: char) {
    let text = Text::from(letter.to_string().repeat(64 * 1024));
    let strings = vec![text; 7 * MIB / (64 * 1024)];
    let registration = Registration::new("big", name).version(version);
    client.register_ok(&registration.publish(Some(&strings)));
}

/// Reads pushes until one has arrived in each length range. Returns their lengths.
fn wait_for_pushes<const N: usize>(
    client: &mut RawClient,
    ranges: [Range<usize>; N],
) -> [usize; N] {
    let mut heard = [0; N];
    while heard.contains(&0) {
        let length = client.push("ReceivedData").content.len();
        for (range, heard) in ranges.iter().zip(&mut heard) {
            if range.contains(&length) {
                *heard = length;
            }
        }
    }
    heard
}

/// Three publishers of 7 MiB each and a reader limited to 3 MiB/s. The list and another service
/// change during the transfer.
fn a_list_of_21_mib_reaches_a_slow_reader_without_a_disconnect(cores: usize) {
    let node = Rollcall::start(cores);
    let mut publishers: Vec<_> = (0..3).map(|_| node.client()).collect();
    for (number, publisher) in publishers.iter_mut().enumerate() {
        publish_big(publisher, &format!("p{number}"), 1, 'a');
    }
    let mut readers: Vec<_> = (0..3).map(|_| node.client()).collect();
    readers.push(RawClient::connect_slowly(node.addresses.bolt, 3 << 20));
    for reader in &mut readers {
        reader.register_ok(&Registration::new("small", "s").subscribe("zone"));
        reader.send(&Registration::new("big", "b").subscribe("zone"));
    }
    let fast = readers.len() - 1;
    let mut long = 0;
    for reader in &mut readers[..fast] {
        [long] = wait_for_pushes(reader, [FULL]);
    }

    let mut other = node.client();
    let change = "a change that makes the list longer".repeat(20_000);
    for service in ["big", "small"] {
        let registration = Registration::new(service, "change");
        other.register_ok(&registration.publish(Some(&[change.as_str().into()])));
    }

    let longer = long + change.len()..22 * MIB;
    for reader in &mut readers {
        wait_for_pushes(reader, [longer.clone(), change.len()..MIB]);
    }
    assert_eq!(node.metric("rollcall_connections_closed_total{reason=\"slow_reader\"}"), 0);
}
on_one_and_two_cores!(a_list_of_21_mib_reaches_a_slow_reader_without_a_disconnect);

fn with_small_limit() -> Options {
    let options = Options::cores(1).with_nacos();
    options.set("session.list_bytes_max", SMALL_LIMIT)
}

/// The `/v1` list and the Nacos list of a service.
fn text_lists(node: &Rollcall, service: &str) -> [http::Reply; 2] {
    let of_nacos = format!("/nacos/v1/ns/instance/list?serviceName={service}");
    [
        http::get(node.addresses.session, &format!("/v1/services/{service}")),
        http::get(node.nacos(), &of_nacos),
    ]
}

#[test]
fn a_list_is_full_when_its_largest_encoding_is() {
    let node = Rollcall::with(with_small_limit());
    let mut client = node.client();
    let (escaped, long) = ("\u{1}".repeat(500), "s".repeat(1_000));
    let metadata: String = (0..300).map(|key| format!("{key}&")).collect();
    for (service, names, query) in [
        ("plain", "n", ""),
        ("names", &*escaped, ""),
        ("escapes", "n", &*escaped),
        ("metadata", "n", &*metadata),
        (&*long, "n", ""),
    ] {
        let mut register = |port: usize| {
            let registration = Registration::new(service, &port.to_string());
            let value = Text::from(format!("10.0.0.1:{port}?{query}"));
            client.register(&registration.zone(names).app(names).publish(Some(&[value])))
        };

        let accepted = (0..).take_while(|&port| register(port).success).count();

        let refusal = register(accepted).message.expect("a reason").to_string();
        assert!(refusal.contains("65536"), "{refusal}");
        eventually("both lists are complete", || {
            let [json, nacos] = text_lists(&node, service).map(|reply| reply.json());
            let lengths =
                [&json["providers"], &nacos["hosts"]].map(|it| it.as_array().map(Vec::len));
            lengths == [Some(accepted); 2]
        });
        let [json, nacos] = text_lists(&node, service).map(|reply| reply.body.len());
        let largest = json.max(nacos);
        assert!((SMALL_LIMIT * 3 / 4..=SMALL_LIMIT).contains(&largest), "{largest}");
    }
}

#[test]
fn a_small_registration_with_a_huge_json_list_is_refused_permanently() {
    let node = Rollcall::start(1);
    let name = "\u{1}".repeat(1_000);
    let registration = Registration::new("shop", "p").zone(&name).app(&name);

    let values = vec![Text::from(""); 10_000];
    let result = node.client().register(&registration.publish(Some(&values)));

    assert!(result.refused, "{result:?}");
}

#[test]
fn metadata_that_a_full_list_has_no_room_for_is_refused() {
    let node = Rollcall::with(with_small_limit());
    let mut client = node.client();
    let value = Text::from(format!("10.0.0.1:80?k={}", "x".repeat(SMALL_LIMIT - 2_000)));
    client.register_ok(&Registration::new("shop", "p").publish(Some(&[value])));
    let change = |what: &str| {
        let path = format!("/nacos/v1/ns/instance?serviceName=shop&ip=10.0.0.1&port=80&{what}");
        http::request(node.nacos(), "PUT", &path, None)
    };

    let reply = change(&format!("metadata=more%3D{}", "x".repeat(4_000)));

    assert!(reply.body.contains("list_bytes_max"), "{reply:?}");
    assert_eq!(change("enabled=false").status, 200);
}

#[test]
fn a_stored_list_above_the_limit_is_refused_and_never_cut() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let values: Vec<_> = (0..2_000).map(|port| Text::from(format!("10.0.0.1:{port}"))).collect();
    let registration = Registration::new("shop", "p");
    let mut node = Rollcall::on(Options::cores(1), folder.path());
    let mut client = node.client();
    client.register_ok(&registration.publish(Some(&values)));
    client.register_ok(&Registration::new("shop", "s").subscribe("zone"));
    client.list_until(|list| list.strings().len() == values.len());
    node.kill();

    let node = Rollcall::on(with_small_limit(), folder.path());
    let mut client = node.client();
    client.register_ok(&registration.publish(Some(&values)));

    for reply in text_lists(&node, "shop") {
        assert!(reply.status >= 400 && reply.body.contains("list_bytes_max"), "{reply:?}");
    }
    client.register_ok(&Registration::new("shop", "s").subscribe("zone"));
    assert_eq!(client.list().strings().len(), values.len());
    client.register_ok(&registration.version(2).publish(Some(&values[..10])));
    eventually("the shorter list is served", || {
        text_lists(&node, "shop").iter().all(|reply| reply.status == 200)
    });
}
