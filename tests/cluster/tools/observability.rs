//! What operators see of services, clients and traffic is what there is.

use std::cell::{Cell, RefCell};

use rollcall_tests::dns::{DnsPort, RecordType, encode_query};
use rollcall_tests::events::SseStream;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Options, Registration, Rollcall, eventually, http, program};
use serde_json::json;

#[test]
fn a_lookup_creates_no_service() {
    let (node, dns) = DnsPort::start(Options::cores(2).with_nacos());
    let (session, data, nacos) = (node.addresses.session, node.addresses.data, node.nacos());
    let mut grpc = NacosGrpcClient::connect(node.nacos_grpc());
    grpc.register("shop", &json!({"ip": "10.0.0.7", "port": 80}));

    assert_eq!(http::get(session, "/v1/services/ghost1").status, 200);
    assert_eq!(http::get(nacos, "/nacos/v1/ns/instance/list?serviceName=ghost2").status, 200);
    let query = json!({"serviceName": "ghost3", "groupName": "DEFAULT_GROUP"});
    assert_eq!(grpc.call("ServiceQueryRequest", &query)["success"], true);
    assert!(dns.records("ghost4.rollcall", RecordType::A).is_empty());

    assert_eq!(node.metric("rollcall_datums"), 1);
    for (port, path) in [
        (session, "/api/services"),
        (session, "/v1/services"),
        (session, "/digest/getDataInfoIdList"),
        (data, "/digest/datum/getDataInfoIdList"),
        (data, "/datum/api/summary/query"),
        (nacos, "/nacos/v1/ns/catalog/services?pageNo=1&pageSize=9"),
    ] {
        let listing = http::get(port, path).body;
        assert!(listing.contains("shop") && !listing.contains("ghost"), "{path}: {listing}");
    }
}

#[test]
fn clients_have_their_protocol_and_byte_counts() {
    let (node, dns) = DnsPort::start(Options::cores(1).with_nacos());
    let send = |method, path: &str| http::request(node.nacos(), method, path, None).body.len();
    let instance = "serviceName=shop&ip=10.0.0.7&port=80";

    let provider = send("PUT", "/v1/services/shop/10.0.0.8:80?ttl=600");
    let leased = send("POST", &format!("/nacos/v1/ns/instance?{instance}"))
        + send("PUT", &format!("/nacos/v1/ns/instance/beat?{instance}"));
    assert!(node.metric("rollcall_sent_bytes_total") > (provider + leased) as u64);
    send("GET", "/nacos/v1/ns/instance/list?serviceName=shop");
    let mut stream = SseStream::subscribe(node.nacos(), "/v1/services/shop");
    stream.next();
    dns.exchange(&encode_query("shop.rollcall", RecordType::A));
    let mut grpc = NacosGrpcClient::connect(node.nacos_grpc());
    grpc.subscribe("shop");

    let clients = node.addresses.connections("");
    let protocols = Vec::from_iter(clients.iter().map(|it| it["protocol"].clone()));
    assert_eq!(protocols, ["nacos", "v1", "dns", "nacos"], "a lease is no connection");
    for client in &clients {
        assert!(client["receivedBytes"].as_u64() > Some(0), "{client}");
        assert!(client["sentBytes"].as_u64() > Some(0), "{client}");
    }
    let count = |it| node.metric(&format!("rollcall_connections_by_protocol{{protocol=\"{it}\"}}"));
    assert_eq!(["bolt", "nacos", "v1", "dns"].map(count), [0, 2, 1, 1]);
}

#[test]
fn the_metrics_of_pushes_and_of_the_event_loop_move() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let services = ["shop".to_owned()];
    let [mut reader, mut idle] = [0, 1].map(|core| node.client_on_core(core));
    reader.subscribe_all(&services);
    idle.register_ok(&Registration::new("shop", "idle").subscribe("dataCenter"));

    // The idle subscriber misses a version only once its core has sent it pushes, and that core may be late.
    let (reader, version) = (RefCell::new(reader), Cell::new(0));
    for name in [
        "rollcall_pushes_replaced_total",
        "rollcall_push_latency_seconds_count{stage=\"change_to_notice\"}",
        "rollcall_push_latency_seconds_count{stage=\"notice_to_body\"}",
    ] {
        eventually(name, || {
            version.update(|it| it + 1);
            let (mut reader, value) = (reader.borrow_mut(), version.get().to_string());
            reader.publish_all(&services, "provider", version.get(), &value);
            reader.list_of(&[&value]);
            node.metric(name) > 0
        });
    }
    // A Bolt response without a body, to request 0x003fffff.
    reader
        .borrow_mut()
        .send_bytes(&[1, 0, 0, 2, 1, 0, 63, 255, 255, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    program::freeze(node.pid());
    std::thread::sleep(rollcall_core::limits::STALL_THRESHOLD);
    program::signal(node.pid(), "CONT");

    for name in [
        "rollcall_mesh_batches_total",
        "rollcall_turns_late_total",
        "rollcall_dropped_total{reason=\"unknown_response\"}",
    ] {
        eventually(name, || node.metric(name) > 0);
    }
}
