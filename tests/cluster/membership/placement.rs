//! Where a cluster keeps its lists: across zones, and within the memory budget of each node.

use std::cell::{Cell, RefCell};

use rollcall_tests::cluster::form;
use rollcall_tests::cluster_checks::{self, services};
use rollcall_tests::health::status;
use rollcall_tests::hessian::Value;
use rollcall_tests::{Cluster, Options, RawClient, Registration, Rollcall, Text, eventually, http};

const LIMIT: u64 = 1 << 20;
const HELD: &str = "rollcall_published_bytes{of=\"held\"}";
const REFUSAL: &str = "would exceed the memory limit of 1048576 bytes";

fn start(options: Vec<Options>) -> Vec<Rollcall> {
    form(options, Rollcall::with)
}

/// Whether the owner and the first replica of a service are in different zones.
fn is_spread(node: &Rollcall, service: &str) -> bool {
    let id = format!("{service}%23%40%23DEFAULT_INSTANCE_ID%23%40%23DEFAULT_GROUP");
    let path = format!("/api/servers/slot?dataInfoId={id}");
    let slot = http::get(node.addresses.session, &path).json();
    let is_east = |name: &serde_json::Value| name == "n0" || name == "n1";
    is_east(&slot["owner"]["name"]) != is_east(&slot["copies"][0]["name"])
}

#[test]
fn every_list_has_its_first_replica_in_another_zone_and_survives_the_loss_of_one() {
    let cluster = Cluster::new().set("cluster.copies", 2);
    let mut nodes = start(vec![
        cluster.options(0).set("node.failure_domain", "east"),
        cluster.options(1).set("node.zone", "EAST"),
        cluster.options(2).set("node.zone", "west"),
        cluster.non_meta_options("n3").set("node.failure_domain", "west"),
    ]);
    eventually("each list is in both zones", || {
        services().iter().all(|it| is_spread(&nodes[0], it))
    });
    let listing = http::get(nodes[0].addresses.session, "/api/cluster").json();
    let mut members = listing["nodes"].as_array().into_iter().flatten();
    let first = members.find(|it| it["name"] == "n0").expect("a member");
    assert_eq!(first["failureDomain"], "east");
    assert_eq!(first["zone"], "DEFAULT_ZONE");
    assert!(!first["version"].to_string().contains("east"), "{first}");
    let _publisher = cluster_checks::publisher(&nodes[0], "one");

    nodes[2..].iter_mut().for_each(Rollcall::kill_now);

    let mut subscribers = cluster_checks::subscribers(&nodes[..2]);
    cluster_checks::assert_all_receive(&mut subscribers, &["one"]);
}

/// Sends a registration, and returns whether it is refused for lack of memory.
fn is_refused(client: &mut RawClient, message: &Value) -> bool {
    let result = client.register(message);
    let is_clear = result.message.iter().any(|it| it.to_string().contains(REFUSAL));
    assert!(result.success || is_clear && !result.refused, "{result:?}");
    !result.success
}

#[test]
fn a_full_replica_stops_new_publishers_on_every_protocol_until_it_has_room() {
    let cluster = Cluster::new();
    let options = |index| cluster.options(index).with_nacos();
    let small = options(2).set("session.published_bytes_max", LIMIT);
    let nodes = start(vec![options(0), options(1), small]);
    let (node, full) = (&nodes[0], &nodes[2]);
    let (client, last_id) = (RefCell::new(node.client()), Cell::new(0));
    let next_id = || last_id.replace(last_id.get() + 1) + 1;
    let publish = |service: &str, id: &str, version, bytes: usize| {
        let text = [Text::from("x".repeat(bytes).as_str())];
        let registration = Registration::new(service, id).version(version);
        let message = registration.publish((bytes > 0).then_some(&text[..]));
        !is_refused(&mut client.borrow_mut(), &message)
    };
    let provide = |method, port: u32| {
        let path = format!("/v1/services/shop/10.0.0.1:{port}?ttl=3600");
        http::request(node.addresses.session, method, &path, None)
    };
    assert_eq!(provide("PUT", 9_999).status, 200);
    assert!(publish("shop", "old", 1, 100));
    let mut watcher = full.client();
    watcher.register_ok(&Registration::new("large", "s").subscribe("global"));

    // It fits once, but not again as an encoded list.
    assert!(publish("large", "large", 1, 700_000));

    eventually("the gauge is over the limit", || full.metric(HELD) > LIMIT);
    eventually("Bolt is refused", || !publish("shop", &next_id().to_string(), 1, 10));
    assert!(node.metric("rollcall_registrations_refused_total{bound=\"bytes\"}") > 0);
    eventually("/v1 is refused", || provide("PUT", next_id()).body.contains(REFUSAL));
    eventually("Nacos is refused", || {
        let port = next_id();
        let path = format!("/nacos/v1/ns/instance?serviceName=shop&ip=10.0.0.2&port={port}");
        let reply = http::request(node.nacos(), "POST", &path, None);
        reply.body.contains(REFUSAL)
    });
    let subscription = Registration::new("other", "s2").subscribe("global");
    assert!(!is_refused(&mut watcher, &subscription), "a subscription");
    assert_eq!(provide("PUT", 9_999).status, 200, "a renewal");
    assert!(publish("shop", "old", 2, 110), "a change");

    assert!(publish("large", "large", 2, 0), "a removal");
    eventually("the gauge falls", || full.metric(HELD) < LIMIT / 2);
    eventually("Bolt is accepted", || publish("shop", &next_id().to_string(), 1, 10));
}

/// Registers the provider with this id, which takes a hundredth of the budget. Returns whether it is accepted.
fn provide(client: &mut RawClient, id: &str) -> bool {
    let text = [Text::from(format!("{id:<10000}").as_str())];
    !is_refused(client, &Registration::new("shop", id).publish(Some(&text)))
}

/// Registers an application that takes over two fifths of the budget, half of that for its subscriptions.
fn subscribe_and_provide(client: &mut RawClient) -> bool {
    client.subscribe_all(&Vec::from_iter((0..90).map(|number| format!("needed-{number}"))));
    (0..22).all(|number| provide(client, &format!("moving-{number}")))
}

#[test]
fn a_loss_that_would_not_fit_is_announced_and_returning_providers_go_before_new_ones() {
    const MISSING: &str = "rollcall_cluster_failover_missing_bytes";
    const WARNING: &str = "no room for a failover";
    let cluster = Cluster::of(1).set("session.grace_ms", 120_000);
    let session = |name| {
        let options = cluster.non_meta_options(name).set("node.roles", "session");
        options.set("session.published_bytes_max", LIMIT)
    };
    let owner = cluster.options(0).set("node.roles", "meta,data");
    let mut nodes = start(vec![owner, session("stays"), session("dies")]);
    let ids = |name: &'static str, count| (0..count).map(move |number| format!("{name}-{number}"));
    let (mut staying, mut moving, mut extra) =
        (nodes[1].client(), nodes[2].client(), nodes[2].client());
    assert!(ids("staying", 40).all(|id| provide(&mut staying, &id)));
    assert!(subscribe_and_provide(&mut moving));

    assert!(ids("extra", 35).all(|id| provide(&mut extra, &id)));
    for node in &nodes {
        eventually("the metric shows the lack of memory", || node.metric(MISSING) > 0);
        let status = status(node);
        assert!(status.code == Some(0) && status.text.contains(WARNING), "{status:?}");
    }
    assert!(http::get(nodes[0].addresses.meta, "/console").body.contains(WARNING));
    extra.close();
    eventually("the warning ends", || !status(&nodes[1]).text.contains(WARNING));

    nodes[2].kill_now();
    eventually("the node is removed", || status(&nodes[1]).text.contains("is down"));
    // The first estimate of the returning clients lasts this long.
    std::thread::sleep(std::time::Duration::from_secs(4));
    let (mut new, mut moved) = (nodes[1].client(), nodes[1].client());
    let admitted = ids("new", 60).filter(|id| provide(&mut new, id)).count();

    assert!(subscribe_and_provide(&mut moved), "{admitted} new ones took the room");
    staying.close();
    eventually("new providers are accepted again", || provide(&mut nodes[1].client(), "later"));
}
