//! What a key may see and change.

use rollcall_tests::access::Key;
use serde_json::json;

use super::{Tool, column, node};

/// In the namespace `dev`, the key may subscribe to `shop` and publish `pay`.
fn assert_sees_only_its_services(narrow: &Tool) {
    let catalog = narrow.get("v1/ns/catalog/services?namespaceId=dev");
    assert_eq!(column(&catalog["serviceList"], "name"), json!(["pay", "shop"]));
    let whole = narrow.get("v1/ns/catalog/services?namespaceId=dev&withInstances=true");
    assert_eq!(column(&whole, "serviceName"), json!(["shop"]));
    assert_eq!(narrow.get("v1/ns/service/names")["count"], 2);
    let labels = column(&narrow.get("prometheus"), "labels");
    assert_eq!(column(&labels, "__meta_serviceName"), json!(["shop"]));
    assert_eq!(
        narrow.get("v1/ns/operator/metrics?onlyStatus=false"),
        json!({"status": "UP", "serviceCount": 2, "instanceCount": 2})
    );
    for (path, service) in [
        ("catalog/service", "vault"),
        ("catalog/service", "unknown"),
        ("catalog/instances", "pay"),
        ("service/subscribers", "pay"),
    ] {
        let path = format!("v1/ns/{path}?namespaceId=dev&serviceName={service}");
        assert_eq!(narrow.send("GET", &path).status, 403, "{path}");
    }
}

#[test]
fn a_tool_sees_only_what_its_key_may_see_and_changes_need_an_operator() {
    let node = node();
    let everything = ["--publish", "*", "--subscribe", "*", "--write-config", "*"];
    let wide = Tool::with_key(&node, &Key::add(&node, "wide", &everything));
    let of_shop = ["--subscribe", "shop#@#dev", "--publish", "pay#@#dev"];
    let narrow = Tool::with_key(&node, &Key::add(&node, "narrow", &of_shop));
    let operator = Tool::with_key(&node, &Key::add(&node, "operator", &["--may", "operate"]));
    let keyless = Tool::new(&node);
    for (service, namespace) in [("shop", "dev"), ("pay", "dev"), ("vault", "dev"), ("shop", "x")] {
        wide.register(&format!("serviceName={service}&namespaceId={namespace}&ip=10.0.0.1"));
    }
    wide.ok("POST", "v1/cs/configs?dataId=a&group=G&content=x&tenant=dev");
    wide.wait_for_targets(4);
    let create = "v1/console/namespaces?customNamespaceId=secret&namespaceName=Secret";
    let switch = "v1/ns/operator/switches?entry=lightBeatEnabled&value=false";

    for (method, path) in [("POST", create), ("PUT", switch), ("GET", "v1/core/cluster/nodes")] {
        let statuses = [&keyless, &wide, &operator].map(|it| it.send(method, path).status);
        assert_eq!(statuses, [403, 403, 200], "{path}");
    }

    assert_sees_only_its_services(&narrow);
    let namespaces = |tool: &Tool| {
        let list = tool.get("v1/console/namespaces")["data"].take();
        json!(["namespace", "serviceCount", "configCount"].map(|it| column(&list, it)))
    };
    assert_eq!(namespaces(&keyless), json!([[""], [0], [0]]));
    assert_eq!(namespaces(&narrow), json!([["", "dev"], [0, 2], [0, 0]]));
    assert_eq!(
        namespaces(&operator),
        json!([["", "dev", "secret", "x"], [0, 3, 0, 1], [0, 1, 0, 0]])
    );
    for path in ["prometheus", "v1/ns/catalog/services", "v1/ns/operator/switches"] {
        assert_eq!(keyless.send("GET", path).status, 403, "{path}");
    }
    assert_eq!(keyless.get("v1/console/server/state")["auth_enabled"], "true");

    Key::add(&node, "anonymous", &["--subscribe", "vault"]);
    keyless.wait_for_targets(1);
    let wrong = Tool::with_headers(&node, "Authorization: Bearer wide:wrong\r\n");
    assert_eq!(wrong.send("GET", "prometheus").status, 403);
}
