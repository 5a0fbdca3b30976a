//! The diagnostic endpoints of the data port.

use rollcall_core::limits;
use rollcall_core::query::PublisherRow;

use super::super::api::data;
use super::*;

const QUERY: &str = "/digest/datum/query?dataId=com.example.golden.Echo&group=DEFAULT_GROUP&instanceId=DEFAULT_INSTANCE_ID";

#[test]
fn a_datum_has_sofaregistrys_fields_in_order() {
    let port = TestPort::of(&golden(), DATA);
    let datum = json!({ "DefaultDataCenter": {
        "dataInfoId": "com.example.golden.Echo#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP",
        "dataCenter": "DefaultDataCenter", "dataId": "com.example.golden.Echo",
        "instanceId": "DEFAULT_INSTANCE_ID", "group": "DEFAULT_GROUP",
        "pubMap": { "7d81966d-0d1f-4d69-aff9-1d8af914796d": session::publisher() },
        "version": 8_162_278_206_996_480_i64, "containsUnPub": false,
    } });

    assert!(port.get(QUERY).is_ok("application/json", &datum.to_string()));
    let own = format!("{QUERY}&dataCenter=DefaultDataCenter");
    assert!(port.get(&own).is_ok("application/json", &datum.to_string()));
}

#[test]
fn a_large_publisher_is_streamed_in_one_response_at_a_time() {
    let node = golden();
    let text = "x".repeat(3 * limits::HTTP_ROW_BYTES);
    node.cores.borrow_mut()[0].publishers[0].boxes = vec![text.clone()];
    let port = TestPort::of(&node, DATA);

    let other = node.large_response_permit.take();
    assert_ne!(port.get(QUERY).status, StatusCode::OK);
    drop(other);
    let rests = node.yields.get();
    let response = port.get(QUERY);

    assert!(response.body.contains(&text));
    assert!(node.yields.get() >= rests + 3);
}

#[test]
fn a_missing_datum_is_reported_as_in_sofaregistry() {
    let port = TestPort::of(&empty(), DATA);

    assert!(port.get(QUERY).is_ok("application/json", "{}"));
    let own = port.get(&format!("{QUERY}&dataCenter=DefaultDataCenter"));
    assert!(own.is_ok("application/json", "{\"DefaultDataCenter\":null}"));
    let remote = TestPort::of(&golden(), DATA).get(&format!("{QUERY}&dataCenter=NoSuchDc"));
    assert!(remote.is_ok("application/json", "{\"NoSuchDc\":null}"));
}

#[test]
fn publishers_of_a_connection_are_found_in_both_spellings() {
    let port = TestPort::of(&golden(), DATA);
    let publishers = json!({ "7d81966d-0d1f-4d69-aff9-1d8af914796d": session::publisher() });

    let five = port.post("/digest/connect/query", "{\"127.0.0.1\":\"58568\"}");
    let six = port.post("/digest/connect/query", "{\"127.0.0.1:58568\":\"127.0.0.1:9600\"}");

    assert_eq!(five.json(), json!({ "127.0.0.1:58568": publishers }));
    assert_eq!(six.json(), json!({ "127.0.0.1:58568_127.0.0.1:9600": publishers }));
    assert!(
        port.post("/digest/connect/query", "{\"127.0.0.1\":\"1\"}").is_ok("application/json", "{}")
    );
    assert!(port.post("/digest/connect/query", "{}").is_ok("application/json", "{}"));
}

#[test]
fn datums_are_counted_and_listed() {
    let port = TestPort::of(&golden(), DATA);
    let id = "com.example.golden.Echo#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP";

    let line = "CacheDigest [Datum] size of datum in DefaultDataCenter is 1,\
                [Publisher] size of publisher in DefaultDataCenter is 1";
    assert!(port.get("/digest/datum/count").is_ok("application/json", line));
    let fresh = TestPort::of(&empty(), DATA).get("/digest/datum/count");
    assert!(fresh.is_ok("application/json", "CacheDigest datum cache is empty"));
    assert_eq!(port.get("/datum/api/getDatumSizes").json(), json!({ "DefaultDataCenter": 1 }));
    assert_eq!(port.get("/datum/api/summary/query").json(), json!({ id: 1 }));
    assert_eq!(
        port.get("/digest/datum/getDataInfoIdList").json(),
        json!([format!("DefaultDataCenter,{id},1")])
    );
}

#[test]
fn hosts_of_a_role_are_listed_by_data_center() {
    let port = TestPort::of(&golden(), DATA);

    let hosts = |role| port.get(&format!("/digest/{role}/serverList/query")).body;

    assert_eq!(hosts("meta"), "{\"DefaultDataCenter\":[\"127.0.0.1\"]}");
    assert_eq!(hosts("session"), "{\"DefaultDataCenter\":[\"127.0.0.1\"]}");
    assert_eq!(hosts("data"), "{\"DefaultDataCenter\":[]}");
}

/// A one-core node with `each` publishers on each of `connections` connections.
fn publishing(connections: usize, each: usize, text: &str) -> FakeNode {
    let row = |connection: usize, number: usize| {
        let regist_id = format!("pub-{connection}-{number}");
        let mut registration = fake::registration("s", &regist_id, 1);
        registration.address = at(&format!("10.0.0.1:{}", 1_000 + connection));
        PublisherRow { registration, boxes: vec![text.to_owned()] }
    };
    let rows = (0..each).flat_map(|number| (0..connections).map(move |at| row(at, number)));
    fake::with_cores(vec![FakeCore { publishers: rows.collect(), ..FakeCore::default() }])
}

/// A request body that names the first `connections` connections.
fn first(connections: usize) -> String {
    let pairs =
        (0..connections).map(|at| (format!("10.0.0.1:{}", 1_000 + at), json!("10.0.0.2:1")));
    Value::Object(pairs.collect()).to_string()
}

#[test]
fn a_thousand_connections_take_one_scan() {
    let queries = |connections: usize| {
        let node = Rc::new(publishing(1_000, 3, "text"));
        let response = TestPort::of(&node, DATA).post("/digest/connect/query", &first(connections));
        let parsed = response.json();
        let parsed = parsed.as_object().expect("an object");
        assert_eq!(parsed.len(), connections);
        for (at, (connect_id, publishers)) in parsed.iter().enumerate() {
            assert_eq!(*connect_id, format!("10.0.0.1:{}_10.0.0.2:1", 1_000 + at));
            assert_eq!(publishers.as_object().map(|it| it.len()), Some(3));
        }
        node.queries.get()
    };

    assert_eq!(queries(1_000), queries(1));
}

#[test]
fn connections_over_the_memory_limit_take_several_scans() {
    let text = "x".repeat(data::GROUPED_BYTES_MAX / 8);
    let node = Rc::new(publishing(7, 3, &text));
    let walk = 21_usize.div_ceil(node.slice);

    let response = TestPort::of(&node, DATA).post("/digest/connect/query", &first(7));

    let parsed = response.json();
    let parsed = parsed.as_object().expect("an object");
    let prefixes: Vec<_> = parsed.keys().map(|connect_id| &connect_id[..13]).collect();
    let expected: Vec<_> = (0..7).map(|at| format!("10.0.0.1:{}", 1_000 + at)).collect();
    assert_eq!(prefixes, expected);
    assert!(parsed.values().all(|it| it.as_object().is_some_and(|it| it.len() == 3)));
    assert_eq!(node.queries.get(), 4 * walk, "two at a time");
}

#[test]
fn grouped_publishers_need_the_memory_for_listings() {
    let node = Rc::new(publishing(2, 2, &"x".repeat(data::GROUPED_BYTES_MAX / 8)));
    let listings = node.facts().listings;
    let status = || TestPort::of(&node, DATA).post("/digest/connect/query", &first(2)).status;
    let unread: Vec<_> =
        (0..100).map_while(|_| listings.reserve(node.monotonic(), 1 << 20).ok()).collect();

    assert_eq!(status(), StatusCode::SERVICE_UNAVAILABLE);
    drop(unread);
    assert_eq!((status(), listings.reserved_bytes()), (StatusCode::OK, 0));
}

#[test]
fn a_single_connection_over_the_memory_limit_is_returned() {
    let text = "x".repeat(data::GROUPED_BYTES_MAX);
    let node = Rc::new(publishing(2, 2, &text));

    let response = TestPort::of(&node, DATA).post("/digest/connect/query", &first(2));

    let parsed = response.json();
    let parsed = parsed.as_object().expect("an object");
    assert_eq!(parsed.len(), 2);
    assert!(parsed.values().all(|it| it.as_object().is_some_and(|it| it.len() == 2)));
}

#[test]
fn the_format_of_6_x_has_its_defaults_and_shows_what_is_absent() {
    let node = empty();
    node.facts.borrow_mut().sofa_format = rollcall_base::config::SofaFormat::V6;
    let port = TestPort::of(&node, DATA);

    let datum = port.get("/digest/datum/query?dataId=absent&group=DEFAULT_GROUP");
    let count = port.get("/digest/datum/count").body;

    assert_eq!(datum.json(), json!({ "DefaultDataCenter": null }));
    assert!(count.ends_with("size of publisher in DefaultDataCenter is 0"));
}
