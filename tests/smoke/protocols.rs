//! A change reaches the readers of each protocol.

use rollcall_client::{Client, Settings};
use rollcall_tests::cluster_checks::{publisher, services};
use rollcall_tests::dns::{DnsPort, RecordType, sorted_answers};
use rollcall_tests::events::SseStream;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Options, Rollcall, WAIT_TIMEOUT, config_store, eventually, http};
use serde_json::json;

fn bolt_subscribers_see_publishers_arrive_and_leave(cores: usize) {
    let node = Rollcall::start(cores);
    let mut subscriber = node.client();
    subscriber.subscribe_all(&services());

    let [_staying, leaving] = ["staying", "leaving"].map(|name| publisher(&node, name));
    subscriber.lists_until(&services(), &["leaving", "staying"]);

    leaving.close();
    subscriber.lists_until(&services(), &["staying"]);
}
on_one_and_two_cores!(bolt_subscribers_see_publishers_arrive_and_leave);

#[test]
fn nacos_grpc_subscribers_see_instances_arrive_and_leave() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let [mut provider, mut subscriber] = [node.nacos_grpc(); 2].map(NacosGrpcClient::connect);
    let instance = json!({"ip": "10.0.0.1", "port": 80});
    assert_eq!(subscriber.subscribe("shop")["resultCode"], 200);

    assert_eq!(provider.register("shop", &instance)["resultCode"], 200);
    subscriber.wait_for_ports(&[80]);

    assert_eq!(provider.deregister("shop", &instance)["resultCode"], 200);
    subscriber.wait_for_ports(&[]);
}

#[test]
fn nacos_http_lists_an_instance_until_it_is_deregistered() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let instance = "/nacos/v1/ns/instance?serviceName=shop&ip=10.0.0.1&port=80";
    let send = |method| http::request(node.nacos(), method, instance, None).body;
    let hosts = || {
        let reply = http::get(node.nacos(), "/nacos/v1/ns/instance/list?serviceName=shop");
        (reply.status == 200).then(|| reply.json()["hosts"].take())
    };

    assert_eq!(send("POST"), "ok");
    eventually("the instance is listed", || {
        hosts().is_some_and(|hosts| hosts[0]["ip"] == "10.0.0.1")
    });

    assert_eq!(send("DELETE"), "ok");
    eventually("the list is empty", || hosts() == Some(json!([])));
}

#[test]
fn a_config_change_reaches_its_listener() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let mut listener = NacosGrpcClient::connect(node.nacos_grpc());
    assert_eq!(config_store::listen(&mut listener, &["app"])["resultCode"], 200);

    config_store::publish(&node, "app", "color=blue");

    let notification = listener.next_notification().expect("a notification");
    assert_eq!(notification["dataId"], "app");
    assert_eq!(config_store::get(&node, "app").body, "color=blue");
}

#[test]
fn the_http_api_streams_the_changes_of_a_service() {
    let node = Rollcall::start(1);
    let (api, provider) = (node.addresses.session, "/v1/services/shop/10.0.0.1:80");
    let mut stream = SseStream::subscribe(api, "/v1/services/shop");
    assert!(stream.next().is_empty());

    let registered = http::request(api, "PUT", &format!("{provider}?ttl=600"), None);
    assert_eq!(registered.status, 200);
    assert_eq!(stream.next(), ["10.0.0.1:80"]);

    http::request(api, "DELETE", provider, None);
    assert!(stream.next().is_empty());
}

#[test]
fn dns_resolves_a_service_over_udp_and_tcp() {
    let (node, dns) = DnsPort::start(Options::cores(1));
    let _publisher = publisher(&node, "10.0.0.1:80");
    let name = format!("{}.rollcall", services()[0]);

    eventually("the name resolves", || dns.records(&name, RecordType::A) == ["10.0.0.1"]);
    let response = dns.ask_over_tcp(&name, RecordType::A);
    assert_eq!(sorted_answers(&response), ["10.0.0.1"]);
}

#[test]
fn the_rust_client_discovers_a_node_publishes_and_subscribes() {
    let node = Rollcall::start(1);
    let settings = Settings::from(node.addresses.session.to_string()).patience(WAIT_TIMEOUT);
    let client = Client::connect(settings).expect("valid settings");
    let mut subscriber = client.subscribe("shop").expect("a valid name");

    let _publisher = client.publish("shop", ["10.0.0.1:80"]).expect("it is accepted");

    let mut changes = std::iter::from_fn(|| subscriber.next_within(WAIT_TIMEOUT));
    let change = changes.find(|it| !it.list.is_empty()).expect("a push");
    let listed: Vec<&str> = change.list.iter().map(|provider| &**provider).collect();
    assert_eq!(listed, ["10.0.0.1:80"]);
}
