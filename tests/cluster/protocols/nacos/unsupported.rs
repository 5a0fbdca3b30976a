//! The calls of the Java SDK 3.2.1 that Rollcall lacks.

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::http;
use serde_json::json;

use super::node;

/// Each request type, and the type that the SDK expects in response.
const CALLS: [(&str, &str); 6] = [
    ("LockOperationRequest", "LockOperationResponse"),
    ("ConfigChangeClusterSyncRequest", "ConfigChangeClusterSyncResponse"),
    ("ServerLoaderInfoRequest", "ServerLoaderInfoResponse"),
    ("ServerReloadRequest", "ServerReloadResponse"),
    // No SDK has these two.
    ("QueryFutureRequest", "QueryFutureResponse"),
    ("ConfigFutureRequest", "ConfigFutureResponse"),
];

#[test]
fn an_unsupported_call_fails_alone_in_its_own_response_type() {
    let node = node(1);
    let mut client =
        NacosGrpcClient::connect_with_sdk(node.nacos_grpc(), "Nacos-Java-Client:v3.2.1");
    // Supported requests have fields of these names, with other types.
    let body = json!({"requestId": "7", "labels": ["a"], "type": 1, "dataId": {}});

    for (request, expected) in CALLS {
        client.start_call(request, &body);
        let (kind, response) = client.typed_response();

        assert_eq!(kind, expected);
        assert_eq!([&response["resultCode"], &response["errorCode"]], [500, 501], "{request}");
        assert_eq!(response["requestId"], "7");
        let message = response["message"].as_str().expect("a message");
        assert!(message.starts_with(&format!("unsupported request type {request:?}")), "{message}");
        let registered = client.register("shop", &json!({"ip": "10.0.0.7", "port": 80}));
        assert_eq!(registered["resultCode"], 200, "after {request}");
    }
}

#[test]
fn a_skill_is_unsupported_and_not_absent_over_http() {
    let node = node(1);

    for path in ["client/ai/skills?name=a", "client/ai/agentspecs?name=a", "admin/ai/a2a/list"] {
        let reply = http::get(node.nacos(), &format!("/nacos/v3/{path}"));

        assert!(reply.status == 501 && reply.body.contains("no skills"), "{reply:?}");
    }
    assert_eq!(http::get(node.nacos(), "/nacos/v3/client/aid").status, 404);
}
