//! The answers that SDKs depend on, with raw clients that name an SDK.

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{eventually, http};
use serde_json::json;

use super::node;

const GO: &str = "Nacos-Go-Client:v2.2.4";

#[test]
fn an_invalid_call_fails_in_its_own_response_type_and_without_a_list() {
    let node = node(1);
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());

    for (request, expected) in [
        ("InstanceRequest", "InstanceResponse"),
        ("BatchInstanceRequest", "BatchInstanceResponse"),
        ("SubscribeServiceRequest", "SubscribeServiceResponse"),
        ("ServiceQueryRequest", "QueryServiceResponse"),
    ] {
        client.start_call(request, &json!({"requestId": "7"}));
        let (kind, response) = client.typed_response();

        assert_eq!(kind, expected);
        assert_eq!(response["errorCode"], 400);
        assert_eq!(response["requestId"], "7");
        assert_eq!(response.get("serviceInfo"), None);
    }
}

#[test]
fn the_push_after_a_subscription_of_python_has_a_higher_time() {
    let node = node(1);
    let mut client =
        NacosGrpcClient::connect_with_sdk(node.nacos_grpc(), "Nacos-Python-Client:v2.0.0");
    client.register("shop", &json!({"ip": "10.0.0.7", "port": 80}));

    let answered = client.subscribe("shop")["serviceInfo"].take();
    let pushed = client.next_push().expect("a push");

    assert_eq!(answered["hosts"][0]["port"], 80);
    assert_eq!(answered["hosts"], pushed["hosts"]);
    assert!(answered["lastRefTime"].as_u64() < pushed["lastRefTime"].as_u64());
}

#[test]
fn a_go_client_that_is_sent_away_is_made_to_listen_again_elsewhere() {
    let node = node(1);
    let mut client = NacosGrpcClient::connect_with_sdk(node.nacos_grpc(), GO);
    let entries = ["a", "b"].map(|it| json!({"dataId": it, "group": "G", "md5": ""}));
    let listen = json!({"listen": true, "configListenContexts": entries});
    assert_eq!(client.call("ConfigBatchListenRequest", &listen)["success"], true);

    http::get(node.addresses.session, "/nacos/v2/core/loader/reloadCurrent?count=0");

    for name in ["a", "b"] {
        assert_eq!(client.next_notification().expect("a notification")["dataId"], name);
    }
    assert_ne!(client.call("ConfigBatchListenRequest", &listen)["success"], true);
    assert_eq!(client.next_reset(), None);
}

#[test]
fn a_response_without_a_request_id_acknowledges_its_push() {
    let node = node(1);
    let mut client = NacosGrpcClient::connect_with_sdk(node.nacos_grpc(), "2.0.0");
    client.omit_request_ids();

    for service in ["a", "b", "c"] {
        client.subscribe(service);
    }

    eventually("the pushes are acknowledged", || {
        node.metric(r#"rollcall_pushes_ended_total{outcome="acknowledged"}"#) >= 3
            && node.metric("rollcall_pushes_in_flight") == 0
    });
}
