//! Every row of a long list in the console can be reached.

use rollcall_core::query::DatumRow;
use rollcall_meta_core::auth::{AccessKey, AdminRole};
use rollcall_meta_core::{MetaCommand, namespaces};
use rollcall_protocol::model::listeners::{ListenerRow, ListenerState};
use rollcall_protocol::model::names::DataInfoId;

use super::*;

/// Adds a service with one publisher of these values.
fn publish(node: &FakeNode, id: DataInfoId, values: Vec<String>) {
    let mut cores = node.cores.borrow_mut();
    let mut publisher = cores[0].publishers[0].clone();
    (publisher.registration.data_info_id, publisher.boxes) = (id.clone(), values);
    cores[1].publishers.push(publisher);
    cores[1].datums.push(DatumRow {
        data_info_id: id,
        version: 7,
        publishers: 1,
        is_listed_at_stop: None,
    });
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

/// Two nodes of a cluster. The second answers the queries of the first.
fn cluster() -> [Rc<FakeNode>; 2] {
    let [own, peer] = [golden(), golden()];
    own.cluster.replace(Some(fake::two_nodes()));
    own.peer.replace(Some(peer.clone()));
    [own, peer]
}

#[test]
fn all_publishers_of_the_newest_list_are_paged() {
    let [own, peer] = cluster();
    {
        let core = &mut peer.cores.borrow_mut()[0];
        core.publishers = vec![core.publishers[0].clone(); 430];
        for (n, publisher) in core.publishers.iter_mut().enumerate() {
            publisher.boxes = vec![format!("value{n}")];
        }
        core.datums[0].publishers = 430;
        core.datums[0].version += 1;
    }

    let path = format!("/console/service?id={ECHO}");
    let found = numbers(&TestPort::of(&own, SESSION), &path, "<code>value");

    assert_eq!(found, Vec::from_iter(0..430));
}

#[test]
fn all_subscribers_of_all_nodes_are_paged() {
    let [own, peer] = cluster();
    for (node, apps) in [(&own, 0..230), (&peer, 230..510)] {
        let subscribers = &mut node.cores.borrow_mut()[1].subscribers;
        let mut subscriber = subscribers.remove(0);
        for n in apps {
            subscriber.registration.app = Some(format!("app{n}").as_str().into());
            subscribers.push(subscriber.clone());
        }
    }

    let path = format!("/console/service?id={ECHO}");
    let found = numbers(&TestPort::of(&own, SESSION), &path, "\"row\">app");

    assert_eq!(found, Vec::from_iter(0..510));
}

#[test]
fn a_node_that_gives_only_its_first_rows_is_named_on_later_pages() {
    let row = json!({ "address": CLIENT, "since_ms": 0, "says": [], "unsaid": 0 });
    let first = json!({
        "version": 0, "publishers": 0, "listed": [], "subscribers": u64::MAX, "consumers": vec![row; 200],
    });
    for (offset, is_named) in [(150, false), (200, true), (usize::MAX, true)] {
        let node = golden();
        node.cluster.replace(Some(fake::two_nodes()));
        node.peer_answers.replace(vec![first.to_string()]);

        let path = format!("/console/service?id={ECHO}&subscribersOffset={offset}");
        let page = TestPort::of(&node, SESSION).get(&path).body;

        let (notices, _) = page.split_once("class=\"facts\"").expect("the counts");
        assert_eq!(notices.contains("n2 did not respond"), is_named, "{offset}");
    }
}

#[test]
fn all_listeners_are_paged_with_the_pending_ones_first() {
    let nodes = cluster();
    for n in 1..=900 {
        nodes[n % 2].cores.borrow_mut()[n / 2 % 2].listeners.push(ListenerRow {
            address: at(&format!("10.1.0.1:{n}")),
            is_long_poll: false,
            state: if n > 650 { ListenerState::Pending } else { ListenerState::Notified },
            app: "".into(),
            client: "".into(),
            node: "".into(),
            gray: "".into(),
            beta_address: "".into(),
            tag: "".into(),
        });
    }
    let port = TestPort::of(&nodes[0], SESSION);

    let found = numbers(&port, "/console/config/listeners?dataId=a", "<code>10.1.0.1:");

    assert_eq!(found, Vec::from_iter((651..=900).chain(1..=650)));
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
fn access_keys_are_paged() {
    let node = golden();
    let key = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Nothing, 1);
    for n in 100..330 {
        put(&node, AccessKey::id(&format!("key{n}")), &key.value());
    }
    let port = TestPort::of(&node, SESSION);

    assert_eq!(numbers(&port, "/console/operators", ">key"), Vec::from_iter(100..330));
    assert!(!port.get("/console/operators").body.contains(">key150"));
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

#[test]
fn connections_from_one_source_port_to_two_nodes_are_both_listed() {
    let [own, _peer] = cluster();

    let page = TestPort::of(&own, SESSION).get("/console/connections").body;

    assert_eq!(page.matches(&format!("\"row\">{CLIENT}")).count(), 2, "{page}");
}

#[test]
fn the_history_continues_within_the_millisecond_at_which_a_page_ends() {
    let entries = (0..450).map(|n| fake::history_entry(n, 1_795_364_000_000 + u64::from(n / 7)));
    let answer = json!({ "entries": entries.collect::<Vec<_>>(), "is_truncated": false });
    let node = golden();
    node.cluster.replace(Some(fake::two_nodes()));
    node.peer_answers.replace(vec![answer.to_string(); 3]);
    let port = TestPort::of(&node, SESSION);

    assert_eq!(numbers(&port, "/console/history", ">host-"), Vec::from_iter((0..450).rev()));
    assert!(port.get("/console/history?skip=x").body.contains("must be a number"));
}
