//! Namespaces that were created, and those that are only in use.

use serde_json::json;

use super::{Tool, column, node};

const V1: &str = "v1/console/namespaces";
const V2: &str = "v2/console/namespace";
const V3: &str = "v3/admin/core/namespace";

/// The namespace `a` exists, and `c` does not.
fn send_invalid_requests(tool: &Tool) {
    for refused in ["a&namespaceName=A", "a.b&namespaceName=A", "x&namespaceName=a*"] {
        assert_eq!(tool.ok("POST", &format!("{V1}?customNamespaceId={refused}")).json(), false);
    }
    for (method, path, expected) in [
        ("POST", format!("{V2}?namespaceId=a&namespaceName=A"), (400, 22_000)),
        ("POST", format!("{V3}?namespaceId=public&namespaceName=A"), (400, 22_002)),
        ("POST", format!("{V3}?namespaceId=x"), (400, 10_000)),
        ("GET", format!("{V2}?namespaceId=c"), (404, 22_001)),
    ] {
        assert_eq!(tool.failure(method, &path), expected, "{path}");
    }
}

#[test]
fn a_namespace_is_created_edited_and_removed_in_every_version_and_survives_a_crash() {
    let mut node = node();
    let tool = Tool::new(&node);
    let change = |method, path: String| tool.ok(method, &path).json();
    let names = || column(&tool.get(V1)["data"], "namespaceShowName");

    assert_eq!(change("POST", format!("{V1}?customNamespaceId=a&namespaceName=A")), true);
    assert_eq!(change("POST", format!("{V2}?namespaceId=b&namespaceName=B"))["data"], true);
    assert_eq!(change("POST", format!("{V3}?namespaceId=c&namespaceName=C"))["data"], true);
    assert_eq!(change("PUT", format!("{V1}?namespace=a&namespaceShowName=A2")), true);
    change("PUT", format!("{V3}?namespaceId=b&namespaceName=B2&namespaceDesc=%3Cb%3E"));
    assert_eq!(change("DELETE", format!("{V2}?namespaceId=c"))["data"], true);

    send_invalid_requests(&tool);
    assert_eq!(node.metric("rollcall_nacos_requests_refused_total"), 7);
    node.kill_now();
    node.restart();

    assert_eq!(names(), json!(["public", "A2", "B2"]));
    assert_eq!(tool.get(&format!("{V1}?show=all&namespaceId=b"))["namespaceDesc"], "<b>");
    assert_eq!(tool.get(&format!("{V1}?checkNamespaceIdExist=true&customNamespaceId=a")), true);
    assert_eq!(tool.get(&format!("{V3}/check?namespaceId=c"))["data"], 0);
    let ids = |path: &str| column(&tool.get(&format!("{path}/list"))["data"], "namespace");
    assert_eq!((ids(V2), ids(V3)), (json!(["", "a", "b"]), json!(["public", "a", "b"])));
    assert_eq!(change("POST", format!("{V1}?customNamespaceId=&namespaceName=Random")), true);
    assert_eq!(names().as_array().map(Vec::len), Some(4));
}

#[test]
fn a_namespace_in_use_is_listed_with_its_counts_whether_or_not_it_was_created() {
    let node = node();
    let tool = Tool::new(&node);
    tool.register("serviceName=shop&namespaceId=dev&ip=10.0.0.1");
    tool.ok("POST", "v1/ns/service?serviceName=empty&namespaceId=dev");
    for tenant in ["", "ops"] {
        tool.ok("POST", &format!("v1/cs/configs?dataId=a&group=G&content=x&tenant={tenant}"));
    }
    tool.wait_for_targets(1);
    let listed = || {
        let list = tool.get(V1)["data"].take();
        json!(["namespaceShowName", "serviceCount", "configCount"].map(|it| column(&list, it)))
    };
    let in_use = json!([["public", "dev", "ops"], [0, 2, 0], [1, 0, 1]]);
    assert_eq!(listed(), in_use);

    tool.ok("POST", &format!("{V1}?customNamespaceId=dev&namespaceName=Development"));
    tool.ok("PUT", &format!("{V1}?namespace=ops&namespaceShowName=Operations"));
    assert_eq!(listed()[0], json!(["public", "Development", "Operations"]));

    for id in ["dev", "ops"] {
        tool.ok("DELETE", &format!("{V1}?namespaceId={id}"));
    }
    assert_eq!(listed(), in_use);
}
