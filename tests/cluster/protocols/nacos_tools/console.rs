//! The console API of Nacos 3, which a tool uses once it has detected that version.

use serde_json::json;

use super::{Tool, column, node};

#[test]
fn the_console_api_manages_namespaces_entries_and_services() {
    let node = node();
    let tool = Tool::new(&node);
    let data =
        |method, path: &str| tool.ok(method, &format!("v3/console/{path}")).json()["data"].take();

    assert_eq!(data("POST", "core/namespace?customNamespaceId=dev&namespaceName=Dev"), true);
    assert_eq!(data("GET", "core/namespace/exist?customNamespaceId=dev"), true);
    let entry = "cs/config?dataId=a&groupName=G&namespaceId=dev&content=1";
    assert_eq!(data("GET", entry), json!(null));
    assert_eq!(data("POST", entry), true);
    assert_eq!(data("GET", entry)["content"], "1");

    data("POST", "ns/service?serviceName=shop&metadata=a%3D1");
    data(
        "PUT",
        r#"ns/service/cluster?serviceName=shop&metadata=%7B%7D&healthChecker=%7B"type":"NONE"%7D"#,
    );
    assert_eq!(data("GET", "ns/service?serviceName=shop")["metadata"], json!({"a": "1"}));
    tool.register("serviceName=shop&ip=a.invalid&ephemeral=false");
    tool.wait_for_targets(1);
    let page = data("GET", "ns/instance/list?serviceName=shop");
    assert_eq!(column(&page["pageItems"], "ip"), json!(["a.invalid"]));
    let instance = tool.get("v3/admin/ns/instance?serviceName=shop&ip=a.invalid&port=80");
    assert_eq!(instance["data"]["ephemeral"], false);
}
