//! The nodes, switches, values and lists of the meta port.

use super::*;

const SUCCESS: &str = "{\"success\":true,\"message\":null}";

#[test]
fn nodes_have_sofaregistrys_fields_in_order() {
    let port = TestPort::of(&golden(), META);
    let url = "{\"protocol\":null,\"host\":\"\",\"ipAddress\":\"127.0.0.1\",\"port\":0,\"path\":\"\",\
               \"serializerIndex\":1,\"parameters\":null,\"addressString\":\"127.0.0.1:0\"}";
    let nodes = |entry: &str| {
        format!("{{\"DefaultDataCenter\":{{\"127.0.0.1\":{entry}}}}}").replace("URL", url)
    };

    assert_eq!(
        port.get("/digest/session/node/query").body,
        nodes(
            "{\"nodeUrl\":URL,\"regionId\":\"DEFAULT_ZONE\",\"name\":null,\"nodeStatus\":\"WORKING\",\
             \"nodeType\":\"SESSION\",\"ip\":\"127.0.0.1\",\"state\":\"ready\"}"
        )
    );
    assert_eq!(
        port.get("/digest/data/node/query").body,
        nodes(
            "{\"nodeUrl\":URL,\"nodeName\":\"127.0.0.1\",\"dataCenter\":\"DefaultDataCenter\",\"regionId\":null,\
             \"nodeStatus\":\"WORKING\",\"registrationTimestamp\":0,\"nodeType\":\"DATA\",\"ip\":\"127.0.0.1\",\"state\":\"ready\"}"
        )
    );
    assert_eq!(
        port.get("/digest/meta/node/query").body,
        nodes(
            "{\"nodeType\":\"META\",\"nodeUrl\":URL,\"dataCenter\":\"DefaultDataCenter\",\"name\":\"127.0.0.1\",\
             \"regionId\":null,\"nodeStatus\":\"WORKING\",\"ip\":\"127.0.0.1\",\"state\":\"ready\"}"
        )
    );
}

#[test]
fn the_push_switch_is_reported_on_both_ports() {
    let node = golden();
    let (meta, session) = (TestPort::of(&node, META), TestPort::of(&node, SESSION));
    let reported = || (meta.get("/digest/pushSwitch").body, session.get("/digest/pushSwitch").body);
    let (open, closed) = ("{\"pushSwitch\":\"open\"}", "{\"pushSwitch\":\"closed\"}");

    let never = r#"{"msg":"OperationStatus is NOTFOUND","pushSwitch":"open","stopPush":"false"}"#;
    let stopped = r#"{"pushSwitch":"closed","stopPush":"true"}"#;
    let resumed = r#"{"pushSwitch":"open","stopPush":"false"}"#;
    assert_eq!(reported(), (never.into(), open.into()));
    assert!(meta.get("/stopPushDataSwitch/open").is_ok("application/json", SUCCESS));
    assert_eq!(reported(), (stopped.into(), closed.into()));
    assert!(meta.get("/stopPushDataSwitch/close").is_ok("application/json", SUCCESS));
    assert_eq!(reported(), (resumed.into(), open.into()));
}

#[test]
fn gray_open_takes_only_addresses_and_ends_with_the_next_change_of_the_switch() {
    let port = TestPort::of(&golden(), META);
    let gray_open = |body| port.post("/stopPushDataSwitch/grayOpen", body).status;
    let listed = || port.get("/digest/pushSwitch").json()["grayPushSwitch"].clone();
    let ips = r#"{"ips":["10.0.0.7"]}"#;

    assert_eq!(gray_open(ips), StatusCode::OK);
    for body in ["", "[]", r#"{"ips":"10.0.0.8"}"#, r#"{"ips":["host"]}"#, r#"{"ip":[]}"#] {
        assert_eq!(gray_open(body), StatusCode::BAD_REQUEST, "{body}");
    }
    assert_eq!(listed(), ips);

    port.get("/stopPushDataSwitch/open");

    assert_eq!(listed(), Value::Null);
}

#[test]
fn the_renew_switches_turn_together_and_apart() {
    let port = TestPort::of(&golden(), META);
    let turned = |path: &str| {
        assert!(port.get(path).is_ok("application/json", SUCCESS), "{path}");
        let reported = port.get("/renewSwitch/get").json();
        let text = |name: &str| reported[name].as_str().expect("a text").to_owned();
        (text("enableDataDatumExpire"), text("enableDataRenewSnapshot"))
    };
    let texts = |expire: &str, renew: &str| (expire.to_owned(), renew.to_owned());

    let never = "{\"enableDataDatumExpire\":\"null\",\"enableDataRenewSnapshot\":\"null\"}";
    assert!(port.get("/renewSwitch/get").is_ok("application/json", never));
    assert_eq!(turned("/renewSwitch/disable"), texts("false", "false"));
    assert_eq!(turned("/renewSwitch/enable"), texts("true", "true"));
    assert_eq!(turned("/renewSwitch/session/disable"), texts("true", "false"));
    assert_eq!(turned("/renewSwitch/session/enable"), texts("true", "true"));
    assert_eq!(turned("/renewSwitch/data/disable"), texts("false", "true"));
    assert_eq!(turned("/renewSwitch/data/enable"), texts("true", "true"));
}

#[test]
fn the_unused_decision_mode_is_accepted() {
    let port = TestPort::of(&golden(), META);
    let set = |body: &str| port.post("/decisionMode", body);

    for body in ["\"RUNTIME\"", "\"OFF\"", ""] {
        assert!(set(body).is_ok("application/json", SUCCESS), "{body}");
    }
    assert_eq!(set("\"NONSENSE\"").status, StatusCode::BAD_REQUEST);
}

fn value(version: i64, data: &str) -> String {
    json!({
        "dataId": "com.example.golden.Config", "group": "DEFAULT_GROUP", "instanceId": "DEFAULT_INSTANCE_ID",
        "version": version, "data": data,
    })
    .to_string()
}

#[test]
fn a_value_is_put_queried_and_removed() {
    let port = TestPort::of(&golden(), META);
    let query = "/persistentData/query?dataInfoId=com.example.golden.Config%23@%23DEFAULT_INSTANCE_ID%23@%23DEFAULT_GROUP";

    assert!(
        port.post("/persistentData/put", &value(1024, "hello")).is_ok("application/json", SUCCESS)
    );
    assert!(
        port.post("/persistentData/put", &value(1024, "hello")).is_ok("application/json", SUCCESS)
    );
    let older = port.post("/persistentData/put", &value(1000, "older"));
    let why = "{\"success\":false,\"message\":\"version 1000 is not newer than 1024\",\"code\":\"value_outdated\"}";
    assert!(older.is_ok("application/json", why), "{older:?}");
    let expected_body = "{\"success\":true,\"message\":null,\"data\":{\"dataId\":\"com.example.golden.Config\",\
                 \"group\":\"DEFAULT_GROUP\",\"instanceId\":\"DEFAULT_INSTANCE_ID\",\"version\":1024,\"data\":\"hello\"}}";
    assert!(port.get(query).is_ok("application/json", expected_body));
    assert!(
        port.post("/persistentData/remove", &value(1025, "")).is_ok("application/json", SUCCESS)
    );
    assert_eq!(port.get(query).json()["data"], Value::Null);
}

#[test]
fn a_missing_field_is_named_in_the_error() {
    let port = TestPort::of(&golden(), META);
    let lacks = |path: &str, name: &str| {
        let mut body: Value = serde_json::from_str(&value(1, "v")).expect("JSON");
        body.as_object_mut().expect("an object").remove(name);
        let response = port.post(path, &body.to_string());
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{response:?}");
        assert_eq!(
            response.json(),
            json!({ "success": false, "code": "parameter_missing", "message": format!("parameter {name} is missing") })
        );
    };

    for name in ["dataId", "group", "instanceId", "version", "data"] {
        lacks("/persistentData/put", name);
    }
    lacks("/persistentData/remove", "version");
}

#[test]
fn a_setting_put_as_a_value_takes_effect() {
    let node = golden();
    let port = TestPort::of(&node, META);
    let put = |data: &str| {
        let setting = json!({
            "dataId": "session.stop.push.data.switch", "instanceId": "9600", "group": "CONFIG", "version": 1, "data": data,
        });
        port.post("/persistentData/put", &setting.to_string())
    };

    assert!(put("true").is_ok("application/json", SUCCESS));
    assert!(node.meta.borrow().is_push_stopped());
    assert_eq!(put("perhaps").status, StatusCode::BAD_REQUEST);
}

#[test]
fn a_blacklist_replaces_the_one_before() {
    let node = golden();
    let port = TestPort::of(&node, META);
    let lists = r#"{"FORBIDDEN_PUB":{"IP_FULL":["1.1.1.1","10.15.233.150"]},"FORBIDDEN_SUB_BY_PREFIX":{"IP_FULL":["1.1.1.1"]}}"#;
    let is_forbidden =
        |side, ip: &str| node.meta.borrow().is_blacklisted(side, ip.parse().expect("an address"));

    assert!(port.post("/blacklist/update", lists).is_ok("application/json", SUCCESS));
    assert!(
        is_forbidden(RegistrationSide::Publisher, "10.15.233.150")
            && !is_forbidden(RegistrationSide::Subscriber, "10.15.233.150")
    );
    assert!(port.post("/blacklist/update", "{}").is_ok("application/json", SUCCESS));
    assert!(!is_forbidden(RegistrationSide::Publisher, "10.15.233.150"));
}

#[test]
fn an_invalid_blacklist_is_rejected() {
    let port = TestPort::of(&golden(), META);
    let rubbish = [
        "",
        "not json",
        "[]",
        "{\"FORBIDDEN\":{}}",
        "{\"FORBIDDEN_PUB\":[]}",
        "{\"FORBIDDEN_PUB\":{\"IP_PREFIX\":[]}}",
        "{\"FORBIDDEN_PUB\":{\"IP_FULL\":[\"host\"]}}",
    ];

    for body in rubbish {
        let response = port.post("/blacklist/update", body);
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{body}");
        assert_eq!(response.json()["success"], false);
    }
}

#[test]
fn sessions_stop_only_after_pushing_was_stopped() {
    let port =
        TestPort::of(&golden(), META).with("content-type", "application/x-www-form-urlencoded");

    let early = port.post("/shutdown/update", "shutdown=true").json();
    port.get("/stopPushDataSwitch/open");
    let late = port.post("/shutdown/update", "shutdown=true").json();

    assert_eq!((&early["success"], &late["success"]), (&json!(false), &json!(true)));
    assert_eq!(port.get("/shutdown/query").json(), json!({ "switch": "true" }));
    assert_eq!(port.post("/shutdown/update", "shutdown=maybe").status, StatusCode::BAD_REQUEST);
}

#[test]
fn a_lagging_node_does_not_take_a_change_for_one_without_effect() {
    use rollcall_meta_core::address_lists::AddressList::GrayOpen;

    let node = golden();
    node.cluster.replace(Some(crate::fake::two_nodes()));
    let opened = GrayOpen.replace(&node.meta.borrow(), vec![[10, 0, 0, 7].into()]);
    node.unapplied.replace(Vec::from_iter(opened));

    let seen = TestPort::of(&node, META).post("/stopPushDataSwitch/grayOpen", r#"{"ips":[]}"#);

    assert!(seen.is_ok("application/json", SUCCESS));
    assert!(node.unapplied.borrow().is_empty());
    assert!(GrayOpen.read(&node.meta.borrow()).is_empty());
}

#[test]
fn a_lagging_node_removes_a_data_center_that_it_has_not_seen_yet() {
    use rollcall_meta_core::centers::Center;

    let node = golden();
    node.cluster.replace(Some(crate::fake::two_nodes()));
    let west = Center::new("west".into(), vec!["10.1.0.1:9600".into()]);
    let added = rollcall_meta_core::MetaCommand::Put {
        data_info_id: Center::id("west"),
        version: 1,
        value: west.value(),
    };
    node.unapplied.replace(vec![added]);

    let seen = TestPort::of(&node, META).post("/api/centers/remove?name=west", "");

    assert!(seen.is_ok("application/json", SUCCESS));
    assert_eq!(node.meta.borrow().value(&Center::id("west")), None);
}
