//! Every row of a long list in the console can be reached.

use rollcall_core::meta::{MetaCommand, namespaces};
use rollcall_core::model::names::DataInfoId;
use rollcall_core::query::DatumRow;

use super::*;

/// Adds a service with one publisher of these values.
fn publish(node: &FakeNode, id: DataInfoId, values: Vec<String>) {
    let mut cores = node.cores.borrow_mut();
    let mut publisher = cores[0].publishers[0].clone();
    (publisher.registration.data_info_id, publisher.boxes) = (id.clone(), values);
    cores[1].publishers.push(publisher);
    cores[1].datums.push(DatumRow { data_info_id: id, version: 7, publishers: 1 });
}

fn put(node: &FakeNode, data_info_id: DataInfoId, value: &str) {
    let put = MetaCommand::Put { data_info_id, version: 1, value: value.into() };
    node.apply(put).expect("there is room");
}

/// The numbers that follow `prefix`, on this page and all later ones.
fn numbers(port: &TestPort, path: &str, prefix: &str) -> Vec<u32> {
    let page = port.get(path).body;
    let rows = page.split(prefix).skip(1);
    let mut found: Vec<u32> =
        rows.filter_map(|it| it.split([':', '<']).next()?.parse().ok()).collect();
    if let Some((_, rest)) = page.split_once("rel=\"next\" href=\"") {
        let next = rest.split(['"', '#']).next().expect("a link");
        found.extend(numbers(port, &next.replace("&amp;", "&"), prefix));
    }
    found
}

#[test]
fn instances_are_paged_in_address_order_and_filtered() {
    let node = golden();
    let value = |n: u32| format!("10.1.0.{n}:80?rack=r{}&nacos.healthy={}", n % 2, n < 248);
    publish(&node, fake::id("shop"), (0..250).rev().map(value).collect());
    let port = TestPort::of(&node, SESSION);
    let path = |query: &str| format!("/console/service?id=shop%23%40%23%23%40%23&{query}");

    for (query, expected) in [
        ("", (0..250).collect()),
        ("offset=9999", (200..250).collect()),
        ("instances=RACK%3Dr0", (0..250).step_by(2).collect()),
        ("instances=10.1.0.2", vec![2]),
        ("instances=r1+.24", vec![241, 243, 245, 247, 249]),
        ("state=unhealthy", vec![248, 249]),
        ("state=offline", vec![]),
    ] {
        assert_eq!(numbers(&port, &path(query), "\"row\">10.1.0."), expected, "{query}");
    }
    assert_eq!(port.get(&path("state=ill")).status, StatusCode::BAD_REQUEST);
}

#[test]
fn health_orders_and_selects_among_all_services() {
    let node = golden();
    for n in 100..220 {
        let health = [(1, n != 219), (2, n != 219 && n != 170)];
        let values =
            health.map(|(host, is_healthy)| format!("10.1.0.{host}:80?nacos.healthy={is_healthy}"));
        publish(&node, fake::id(&format!("shop{n}")), values.into());
    }
    let port = TestPort::of(&node, SESSION);
    let found = |query: &str| numbers(&port, &format!("/console/services?{query}"), ">shop");

    assert_eq!(found("sort=health")[..3], [219, 170, 100]);
    assert_eq!(found("health=unhealthy"), [170, 219]);
    assert_eq!(found("health=down"), [219]);
    assert_eq!(found("health=healthy").len(), 118);
}

#[test]
fn stored_values_are_paged_and_filtered() {
    let node = golden();
    for n in 0..230 {
        put(&node, fake::id(&format!("value{n}")), "1");
    }
    let port = TestPort::of(&node, SESSION);

    let mut all = numbers(&port, "/console/operators", "<summary>value");
    all.sort_unstable();
    assert_eq!(all, Vec::from_iter(0..230));
    assert_eq!(numbers(&port, "/console/operators?values=e229", "<summary>value"), [229]);
}

#[test]
fn services_and_config_offer_namespaces_by_the_same_names() {
    let node = golden();
    for (id, name) in [("a1", "Staging"), ("b1", "Test"), ("b2", "Test")] {
        put(&node, namespaces::id(id), &json!({ "name": name }).to_string());
    }
    let port = TestPort::of(&node, SESSION);

    for path in ["/console/services", "/console/configs"] {
        let page = port.get(path).body;
        for option in ["\">public", "\"a1\">Staging<", "\"b2\">Test · b2<"] {
            assert!(page.contains(option), "{path} lacks {option}: {page}");
        }
        assert!(!page.contains(">DEFAULT_INSTANCE_ID"), "{page}");
    }
}
