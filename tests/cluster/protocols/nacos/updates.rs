//! The Nacos instance API changes instances of every protocol.

use rollcall_tests::access::Key;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Registration, Rollcall, eventually, http};
use serde_json::{Value as Json, json};

use super::client::HttpClient;
use super::node;

const ADDRESS: &str = "ip=10.0.0.7&port=80";

fn register(node: &Rollcall, port: u16) -> NacosGrpcClient {
    let mut provider = NacosGrpcClient::connect(node.nacos_grpc());
    let instance = json!({"ip": "10.0.0.7", "port": port, "metadata": {"version": "1"}});
    assert_eq!(provider.register("shop", &instance)["success"], true);
    provider
}

fn field(client: &HttpClient, name: &str) -> Vec<Json> {
    let hosts = client.hosts().into_iter();
    hosts.map(|mut host| host[name].take()).collect()
}

#[test]
fn every_api_version_disables_a_grpc_instance_which_can_still_be_read() {
    let node = node(2);
    let (client, _provider) = (HttpClient::new(&node), register(&node, 80));
    eventually("the instance is listed", || client.ports() == [80]);

    for (method, path) in [
        ("PUT", "v1/ns/instance"),
        ("PATCH", "v1/ns/instance"),
        ("PUT", "v2/ns/instance"),
        ("PUT", "v3/client/ns/instance"),
        ("PUT", "v3/admin/ns/instance"),
        ("PUT", "v3/admin/ns/instance/partial"),
    ] {
        for (enabled, ports) in [("False", &[][..]), ("true", &[80])] {
            let reply = client.send(method, path, &format!("{ADDRESS}&enabled={enabled}"));

            assert_eq!(reply.status, 200, "{method} {path}: {reply:?}");
            eventually("the list is updated", || client.ports() == ports);
            let instance = client.ok("GET", "instance", ADDRESS).json();
            assert_eq!(instance["enabled"], !ports.is_empty());
        }
    }
}

#[test]
fn an_update_keeps_omitted_fields_and_replaces_earlier_metadata_edits() {
    let node = node(1);
    let (client, _provider) = (HttpClient::new(&node), register(&node, 80));
    eventually("the instance is listed", || client.ports() == [80]);

    client.ok("PUT", "instance", &format!("{ADDRESS}&weight=3&metadata=a%3D1"));
    client.ok("PATCH", "instance", &format!("{ADDRESS}&metadata=b%3D2"));

    eventually("the edit overrides the registered metadata", || {
        field(&client, "metadata") == [json!({"version": "1", "b": "2"})]
    });
    assert_eq!(field(&client, "weight"), [json!(3.0)]);
}

#[test]
fn a_batch_edits_the_metadata_of_all_or_some_instances() {
    let node = node(1);
    let (client, _provider) = (HttpClient::new(&node), register(&node, 80));
    let mut bolt = node.client();
    let registration = Registration::new("shop", "one");
    bolt.register_ok(&registration.publish(Some(&["10.0.0.7:81".into()])));
    eventually("both instances are listed", || client.ports() == [80, 81]);
    let batch = "instance/metadata/batch";

    let all = client.ok("PUT", batch, "metadata=a%3D1,b%3D2").json();
    let some = r#"metadata=a%3D&instances=[{"ip":"10.0.0.7","port":"81"},{"ip":"x","port":1}]"#;
    let some = client.ok("DELETE", batch, some).json();

    assert_eq!(all["updated"].as_array().map(Vec::len), Some(2));
    let updated = json!(["10.0.0.7:81:localhost:DEFAULT:ephemeral"]);
    assert_eq!(some["updated"], updated);
    let expected = [json!({"version": "1", "a": "1", "b": "2"}), json!({"b": "2"})];
    eventually("both instances are edited", || field(&client, "metadata") == expected);
    assert_eq!(client.status("PUT", batch, "metadata=a%3D1&instances=x"), 400);
}

#[test]
fn a_batch_needs_the_same_rights_as_a_single_update() {
    let node = node(1);
    let owner = Key::add(&node, "owner", &["--publish", "shop"]);
    let reader = Key::add(&node, "reader", &["--subscribe", "shop"]);
    let operator = Key::add(&node, "ops", &["--may", "operate"]);
    let send = |key: &Key, method, route| {
        let path = format!("/nacos/v1/ns/{route}?serviceName=shop&{ADDRESS}&metadata=a%3D1");
        http::request_with(node.nacos(), method, &path, &key.bearer())
    };
    assert_eq!(send(&owner, "POST", "instance").status, 200);

    assert_eq!(send(&reader, "PUT", "instance").status, 403);
    assert_eq!(send(&operator, "PUT", "instance").status, 200);
    for method in ["PUT", "DELETE"] {
        assert_eq!(send(&reader, method, "instance/metadata/batch").status, 403);
        let reply = send(&operator, method, "instance/metadata/batch");
        assert!(reply.body.contains("10.0.0.7:80"), "{reply:?}");
    }
}

#[test]
fn an_update_that_precedes_the_registration_applies_if_the_service_exists() {
    let node = node(2);
    let client = HttpClient::new(&node);
    let (leased, persistent) = ("ip=10.0.0.7&port=81", "ip=a.invalid&port=82&ephemeral=false");
    let update = |at: &str| client.status("PUT", "instance", &format!("{at}&weight=3"));
    assert_eq!(update(ADDRESS), 404);
    client.ok("POST", "service", "protectThreshold=0.1");

    assert_eq!([ADDRESS, leased, persistent].map(update), [200; 3]);

    assert!(client.hosts().is_empty());
    let _provider = register(&node, 80);
    client.ok("POST", "instance", leased);
    client.ok("POST", "instance", persistent);
    eventually("all instances have the weight", || field(&client, "weight") == [3.0; 3]);
}
