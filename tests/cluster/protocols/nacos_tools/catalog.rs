//! Services, their instances and their subscribers.

use rollcall_tests::config_store::{self, encode};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Registration, Rollcall, eventually, http};
use serde_json::json;

use super::{Tool, column, items, node};

/// `shop` has a disabled instance and one in another cluster, `empty` was only created, and `pay` is
/// in another group.
fn populated() -> (Rollcall, Tool) {
    let node = node();
    let tool = Tool::new(&node);
    tool.register("serviceName=shop&ip=10.0.0.1");
    tool.register("serviceName=shop&ip=10.0.0.2");
    tool.register("serviceName=shop&ip=10.0.0.3&clusterName=EAST");
    tool.register("serviceName=pay&groupName=G&ip=10.0.0.4");
    tool.register("serviceName=shop&namespaceId=dev&ip=10.0.0.5");
    tool.ok("POST", "v1/ns/service?serviceName=empty&protectThreshold=0.5");
    tool.wait_for_targets(5);
    tool.ok("PUT", "v1/ns/instance?serviceName=shop&ip=10.0.0.2&port=80&enabled=false");
    (node, tool)
}

#[test]
fn the_catalog_lists_searches_and_pages_the_services_of_a_namespace() {
    let (_node, tool) = populated();
    let names = |query: &str| {
        let page = tool.get(&format!("v1/ns/catalog/services?{query}"));
        json!([page["count"], column(&page["serviceList"], "name")])
    };
    let max = i64::MAX;

    let shop = json!({
        "name": "shop", "groupName": "DEFAULT_GROUP", "clusterCount": 2, "ipCount": 3,
        "healthyInstanceCount": 3, "triggerFlag": "false",
    });
    assert_eq!(tool.get("v1/ns/catalog/services")["serviceList"][1], shop);
    assert_eq!(names("pageNo=1&pageSize=9"), json!([3, ["empty", "shop", "pay"]]));
    assert_eq!(names("pageNo=2&pageSize=2"), json!([3, ["pay"]]));
    assert_eq!(names("pageNo=-5&pageSize=1"), json!([3, ["empty"]]));
    assert_eq!(names(&format!("pageNo={max}&pageSize={max}")), json!([3, []]));
    assert_eq!(names("hasIpCount=true"), json!([2, ["shop", "pay"]]));
    assert_eq!(names("serviceNameParam=h.*p"), json!([1, ["shop"]]));
    assert_eq!(names("groupNameParam=DEF"), json!([2, ["empty", "shop"]]));
    assert_eq!(names("namespaceId=dev"), json!([1, ["shop"]]));
    assert_eq!(tool.send("GET", "v1/ns/catalog/services?pageSize=-1").status, 400);

    let whole = tool.get("v1/ns/catalog/services?withInstances=true&serviceNameParam=shop");
    let hosts = &whole[0]["clusterMap"]["DEFAULT"]["hosts"];
    assert_eq!(column(hosts, "enabled"), json!([true, false]));
    let page = tool.get("v3/admin/ns/service/list?pageNo=2&pageSize=2")["data"].take();
    let fields = ["totalCount", "pageNumber", "pagesAvailable"].map(|it| &page[it]);
    assert_eq!(json!(fields), json!([3, 2, 2]));
    assert_eq!(column(&page["pageItems"], "name"), json!(["pay"]));
    let whole = tool.get("v3/admin/ns/service/list?withInstances=true&groupNameParam=%5EG");
    let host = &whole["data"]["pageItems"][0]["clusterMap"]["DEFAULT"]["hosts"][0];
    assert_eq!(host["serviceName"], "G@@pay");
    assert_eq!(tool.failure("GET", "v3/admin/ns/service/list?pageNo=0"), (400, 20_002));

    let found = json!({"dev": ["DEFAULT_GROUP@@shop"], "public": ["DEFAULT_GROUP@@shop"]});
    assert_eq!(
        tool.get("v1/ns/service/names?expr=sho"),
        json!({"META-INF/services": found, "count": 2})
    );
}

#[test]
fn the_catalog_shows_a_service_with_its_clusters_and_disabled_instances() {
    let (_node, tool) = populated();
    let checker = r#"healthChecker={"type":"NONE"}&checkPort=80&useInstancePort4Check=true"#;
    tool.ok("PUT", &format!("v3/admin/ns/cluster?serviceName=shop&clusterName=EAST&{checker}"));

    let detail = tool.get("v1/ns/catalog/service?serviceName=DEFAULT_GROUP@@shop");
    assert_eq!(detail["service"]["name"], "shop");
    assert_eq!(
        column(&detail["clusters"], "healthChecker"),
        json!([{"type": "TCP"}, {"type": "NONE"}])
    );
    let clusters = &tool.get("v1/ns/service?serviceName=shop")["clusters"];
    assert_eq!(column(clusters, "name"), json!(["DEFAULT", "EAST"]));
    for version in ["v2", "v3/admin"] {
        let detail = tool.get(&format!("{version}/ns/service?serviceName=shop"));
        assert_eq!(detail["data"]["clusterMap"]["EAST"]["clusterName"], "EAST");
    }

    let instances = "ns/catalog/instances?serviceName=shop";
    let page = tool.get(&format!("v1/{instances}&clusterName=DEFAULT&pageNo=2&pageSize=1"));
    assert_eq!((&page["count"], column(&page["list"], "ip")), (&json!(2), json!(["10.0.0.2"])));
    let disabled = tool.get(&format!("v2/{instances}&enabledOnly=false"));
    assert_eq!(column(&disabled["data"]["instances"], "ip"), json!(["10.0.0.2"]));
    let listed = tool.get("v3/admin/ns/instance/list?serviceName=shop&clusterName=DEFAULT");
    assert_eq!(column(&listed["data"], "enabled"), json!([true, false]));
    for missing in [
        &format!("v1/{instances}&clusterName=WEST"),
        "v1/ns/catalog/instances?serviceName=other&clusterName=DEFAULT",
        "v1/ns/catalog/service?serviceName=other",
    ] {
        assert_eq!(tool.send("GET", missing).status, 404, "{missing}");
    }
    assert_eq!(tool.get("v1/ns/service/selector/types")["data"], json!(["none"]));
    assert_eq!(tool.get("v3/admin/ns/health/checkers")["data"]["TCP"]["type"], "TCP");
}

#[test]
fn a_created_service_is_listed_for_nacos_clients_until_it_is_removed() {
    let (node, tool) = populated();
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    let mut names = || {
        let over_grpc = client.call("ServiceListRequest", &json!({"pageNo": 1, "pageSize": 9}));
        let over_http = tool.get("v1/ns/service/list?pageNo=1&pageSize=9")["doms"].take();
        assert_eq!(over_grpc["serviceNames"], over_http);
        over_http
    };
    let service = "v3/admin/ns/service?serviceName";

    assert_eq!(names(), json!(["empty", "shop"]));
    assert_eq!(http::get(node.nacos(), "/v1/services").json(), json!(["shop"]));
    assert_eq!(tool.failure("POST", &format!("{service}=empty")), (400, 21_007));
    assert_eq!(tool.failure("DELETE", &format!("{service}=shop")), (400, 21_009));
    assert_eq!(tool.get(&format!("{service}=empty"))["data"]["protectThreshold"], 0.5);

    tool.ok("DELETE", &format!("{service}=empty"));

    assert_eq!(names(), json!(["shop"]));
    assert_eq!(tool.failure("GET", &format!("{service}=empty")), (400, 21_008));
}

#[test]
fn subscribers_of_every_protocol_are_listed_once_per_address_application_and_library() {
    let (node, tool) = populated();
    let mut clients = [node.nacos_grpc(); 2].map(NacosGrpcClient::connect);
    for client in &mut clients {
        assert_eq!(client.subscribe("shop")["resultCode"], 200);
    }
    let mut bolt = node.client();
    bolt.register_ok(&Registration::new("shop", "one").app("cart").subscribe("global"));
    tool.ok("GET", "v1/ns/instance/list?serviceName=shop");
    let subscribers = |query: &str| tool.get(&format!("v1/ns/service/subscribers?{query}"));

    let all = subscribers("serviceName=shop");
    assert_eq!(all["count"], 2, "{all}");
    let of_bolt = items(&all["subscribers"]).iter().find(|it| it["app"] == "cart");
    assert_eq!(of_bolt.map(|it| &it["serviceName"]), Some(&json!("DEFAULT_GROUP@@shop")));
    let beyond = subscribers("serviceName=shop&pageNo=3&pageSize=1");
    assert_eq!(beyond, json!({"count": 2, "subscribers": []}));
    let page = tool.get("v3/admin/ns/service/subscribers?serviceName=shop&pageSize=1");
    assert_eq!(page["data"]["totalCount"], 2);
    assert_eq!(column(&page["data"]["pageItems"], "ip"), json!(["127.0.0.1"]));

    drop((clients, bolt));

    eventually("the list is empty", || subscribers("serviceName=shop")["count"] == 0);
}

#[test]
fn a_selector_is_refused_unless_it_selects_everything() {
    let node = node();
    let (tool, mut client) = (Tool::new(&node), NacosGrpcClient::connect(node.nacos_grpc()));
    let [none, label] = [r#"{"type":"none"}"#, r#"{"type":"label","expression":"a"}"#];
    for (method, path) in [
        ("POST", "v1/ns/service?serviceName=shop"),
        ("PUT", "v2/ns/service?serviceName=shop"),
        ("PUT", "v3/admin/ns/service?serviceName=shop"),
        ("GET", "v1/ns/service/list?pageNo=1"),
    ] {
        let refused = tool.send(method, &format!("{path}&selector={}", encode(label)));

        assert!(refused.status == 400 && refused.body.contains("selector"), "{refused:?}");
        tool.ok(method, &format!("{path}&selector={}", encode(none)));
    }
    let list = |it| client.call("ServiceListRequest", &json!({"selector": it}))["errorCode"].take();
    assert_eq!([label, none].map(list), [400, 0]);
}

#[test]
fn each_request_is_counted_once_under_its_kind() {
    let node = node();
    let (tool, mut client) = (Tool::new(&node), NacosGrpcClient::connect(node.nacos_grpc()));
    let (shop, entry) = ("serviceName=shop&ip=127.0.0.1&port=80", "cs/configs?dataId=a&group=G");

    tool.register("serviceName=shop&ip=127.0.0.1");
    tool.ok("PUT", &format!("v1/ns/instance/beat?{shop}"));
    tool.ok("GET", "v1/ns/instance/list?serviceName=shop");
    tool.ok("DELETE", &format!("v1/ns/instance?{shop}"));
    tool.ok("POST", &format!("v1/{entry}&content=1"));
    tool.ok("GET", &format!("v1/{entry}"));
    tool.ok("POST", "v1/auth/login?username=a&password=b");
    client.register("pay", &json!({"ip": "127.0.0.1", "port": 80}));
    client.subscribe("pay");
    client.call("ServiceQueryRequest", &json!({"serviceName": "shop"}));
    config_store::listen(&mut client, &["a"]);
    for (method, path) in [("PUT", "/cart/a"), ("PUT", "/cart/a"), ("GET", "/cart")] {
        let reply = http::request(node.nacos(), method, &format!("/v1/services{path}"), None);
        assert_eq!(reply.status, 200, "{reply:?}");
    }

    for (kind, count) in [
        ("publish", 3),
        ("unpublish", 1),
        ("subscribe", 1),
        ("heartbeat", 2),
        ("query", 3),
        ("config_read", 1),
        ("config_write", 1),
        ("config_listen", 1),
        ("login", 1),
    ] {
        let counted = node.metric(&format!("rollcall_requests_total{{kind=\"{kind}\"}}"));
        assert_eq!(counted, count, "{kind}");
    }
}
