//! Requests that wait in admission control: their order, and their refusal.

use std::io::Write;
use std::thread;

use rollcall_cluster::admission::OVERLOADED;
use rollcall_core::limits;
use rollcall_tests::frame::Frame;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::program::{freeze, signal};
use rollcall_tests::stall::StalledCore;
use rollcall_tests::{Options, RawClient, Registration, Rollcall, config_store, eventually, http};
use serde_json::json;

/// Nearly as many calls as one connection may have open.
const CALLS: u16 = 120;
const BOLT_PUBLISHERS: usize = 3 * limits::ADMISSION_WAITING_PER_CONNECTION_MAX;

/// Returns once the node has accepted the client's stream.
fn connect(node: &Rollcall, sdk: &str) -> NacosGrpcClient {
    let mut client = NacosGrpcClient::connect_with_sdk(node.nacos_grpc(), sdk);
    assert_eq!(client.call("HealthCheckRequest", &json!({}))["resultCode"], 200);
    client
}

#[test]
fn writes_behind_a_stalled_disk_are_refused_without_effect_while_other_calls_are_served() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    config_store::publish(&node, "entry", "saved");
    let [mut writer, mut other] = [(); 2].map(|()| connect(&node, "Nacos-Java-Client:v2.5.1"));
    let disk = StalledCore::of_thread(&node, "control-io");

    for number in 0..CALLS {
        let name = number.to_string();
        let write = json!({"requestId": name, "dataId": name, "group": config_store::GROUP, "content": "new"});
        writer.start_call("ConfigPublishRequest", &write);
    }
    assert_eq!(other.call("HealthCheckRequest", &json!({}))["resultCode"], 200);
    assert_eq!(other.call("ConfigQueryRequest", &config_store::name("entry"))["content"], "saved");
    // No write can succeed yet, so this is a refusal.
    let mut responses = vec![writer.typed_response()];
    drop(disk);
    responses.extend((1..CALLS).map(|_| writer.typed_response()));

    let mut refused = 0;
    for (kind, response) in responses {
        assert_eq!(kind, "ConfigPublishResponse", "{response}");
        let entry = config_store::get(&node, response["requestId"].as_str().expect("an id"));
        if response["resultCode"] == 200 {
            assert_eq!(entry.body, "new");
            continue;
        }
        refused += 1;
        assert_eq!(response["errorCode"], 500, "{response}");
        assert_eq!(response["message"], OVERLOADED);
        assert_eq!(entry.status, 404, "{response}");
    }
    assert!((1..u64::from(CALLS)).contains(&refused), "{refused}");
    eventually("each refusal is counted once", || {
        node.metric_sum("rollcall_requests_shed_total") == refused
    });
    assert_eq!(writer.call("HealthCheckRequest", &json!({}))["resultCode"], 200);
}

/// Changes one instance of each service twice. It ends registered in the odd services, and would in the even ones if the calls were swapped.
fn start_grpc_changes(client: &mut NacosGrpcClient, port: u16) {
    for service in 0..CALLS / 2 {
        let mut changes = ["registerInstance", "deregisterInstance"];
        changes.rotate_left(usize::from(service % 2));
        for change in changes {
            let instance = json!({"ip": "10.0.0.1", "port": port});
            let body =
                json!({"serviceName": service.to_string(), "type": change, "instance": instance});
            client.start_call("InstanceRequest", &body);
        }
    }
}

/// Adds and removes publishers, and adds a last one. A registration that its deregistration has overtaken is refused.
fn bolt_changes(client: &mut RawClient) -> Vec<Frame> {
    let mut changes = Vec::new();
    for number in 0..BOLT_PUBLISHERS {
        let registration = Registration::new("bolt", &format!("p{number}"));
        changes.push(registration.publish(Some(&["removed".into()])));
        changes.push(registration.version(2).publish(None));
    }
    changes.push(Registration::new("bolt", "last").publish(Some(&["last".into()])));
    changes.iter().map(|it| client.request(it)).collect()
}

fn a_burst_of_registrations_and_deregistrations_keeps_its_order(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).with_nacos());
    // The registrations of this SDK are not refused, however slow the host is.
    let mut clients = [(); 6].map(|()| connect(&node, "Nacos-Go-Client:v2.3.5"));
    let mut bolt = node.client();
    bolt.heartbeat();
    let requests = bolt_changes(&mut bolt);
    let bytes: Vec<u8> = requests.iter().flat_map(Frame::encode).collect();
    let mut socket = bolt.writer();

    // The node finds more requests in its sockets than it starts in one turn.
    freeze(node.pid());
    let writing = thread::spawn(move || socket.write_all(&bytes).expect("the node keeps reading"));
    for (client, port) in clients.iter_mut().zip(1..) {
        start_grpc_changes(client, port);
    }
    signal(node.pid(), "CONT");

    for request in &requests {
        let response = bolt.registered(request.id);
        assert!(response.success && !response.refused, "{response:?}");
    }
    writing.join().expect("all was written");
    for response in clients.iter().flat_map(|it| (0..CALLS).map(|_| it.response())) {
        assert_eq!(response["resultCode"], 200, "{response}");
    }
    bolt.register_ok(&Registration::new("bolt", "s").subscribe("global"));
    bolt.list_of(&["last"]);
    for service in 0..usize::from(CALLS / 2) {
        let path = format!("/nacos/v1/ns/instance/list?serviceName={service}");
        eventually(&format!("service {service} has its last change"), || {
            let list = http::get(node.nacos(), &path).json();
            list["hosts"].as_array().map(Vec::len) == Some(service % 2 * clients.len())
        });
    }
}
on_one_and_two_cores!(a_burst_of_registrations_and_deregistrations_keeps_its_order);
