//! Tests of the routes, with the shapes that Nacos 2.5.1 and 3.0.3 return.

use super::NacosRoute::*;
use super::SourceApi::{V1, V3};
use super::*;

fn read_v3(route: NacosRoute, data: Value) -> Result<Option<Value>, String> {
    let body = json!({"code": 0, "message": "success", "data": data});
    route.interpret(V3, 200, body.to_string().as_bytes())
}

#[test]
fn each_version_gets_its_own_parameters_once() {
    let entry = [("dataId", "a"), ("group", "G"), ("tenant", "prod")];
    let service = [("serviceName", "G@@db"), ("groupName", "G")];

    assert_eq!(Entry.parameters(V1, &entry), "dataId=a&group=G&show=all&tenant=prod");
    assert_eq!(Entry.parameters(V3, &entry), "dataId=a&groupName=G&namespaceId=prod");
    assert_eq!(Settings.parameters(V3, &service), "groupName=G&serviceName=db");
}

#[test]
fn results_of_nacos_3_get_the_shapes_of_nacos_2() {
    let cluster = json!({"healthChecker": {"type": "TCP"}, "healthyCheckPort": 80, "useInstancePortForCheck": true, "metadata": {}});
    let translated = json!({"name": "C", "healthChecker": {"type": "TCP"}, "defaultCheckPort": 80, "useIPPort4Check": true, "metadata": {}});
    for (route, given, expected) in [
        (
            Overview,
            json!({"totalCount": 1, "pageItems": [{"serviceName": "db"}]}),
            json!([{"serviceName": "db"}]),
        ),
        (
            Settings,
            json!({"serviceName": "db", "protectThreshold": 0.5, "clusterMap": {"C": cluster}}),
            json!({"service": {"name": "db", "protectThreshold": 0.5}, "clusters": [translated]}),
        ),
        (
            Published,
            json!([{"namespaceId": "prod", "groupName": "G", "publisherInfo": {"port": 80, "clusterName": "C"}}]),
            json!([{"namespace": "prod", "group": "G", "registeredInstance": {"port": 80, "cluster": "C"}}]),
        ),
        (
            EntryNames,
            json!([{"dataId": "a", "groupName": "G", "modifyTime": 0}]),
            json!([{"dataId": "a", "group": "G", "lastModified": 0}]),
        ),
        (
            EntrySearch,
            json!({"totalCount": 2, "pageItems": [{"dataId": "a", "groupName": "G"}]}),
            json!({"totalCount": 2, "pageItems": [{"dataId": "a", "group": "G"}]}),
        ),
    ] {
        assert_eq!(read_v3(route, given), Ok(Some(expected)));
    }
}

#[test]
fn a_beta_needs_its_addresses_which_nacos_3_has_in_a_rule() {
    let rule = json!({"type": "beta", "expr": "10.0.0.1,10.0.0.2"}).to_string();
    let beta = read_v3(Beta, json!({"content": "a", "grayRule": rule}));

    assert_eq!(beta.expect("a result").expect("a path")["betaIps"], "10.0.0.1,10.0.0.2");
    assert!(read_v3(Beta, json!({"content": "a", "grayRule": "7"})).is_err());
    assert!(Beta.interpret(V1, 200, br#"{"code":200,"data":{"content":"a"}}"#).is_err());
    assert!(Beta.interpret(V1, 200, br#"{"code":500,"data":null}"#).is_err());
}

#[test]
fn a_version_by_tag_needs_the_rule_that_its_name_implies() {
    for (kind, tag, is_ok) in
        [("tag", "blue", true), ("tag", "red", false), ("tagv2", "blue", false)]
    {
        let rule = json!({"type": kind, "expr": tag}).to_string();
        let version = json!({"content": "a", "grayName": "tag_blue", "grayRule": rule});
        assert_eq!(read_v3(Tagged, version).is_ok(), is_ok, "{kind} {tag}");
    }
}

#[test]
fn an_absent_item_differs_from_an_absent_path() {
    for (route, api, status, body, has_path) in [
        (Entry, V1, 200, "", true),
        (Entry, V3, 404, r#"{"code":20004}"#, true),
        (Beta, V1, 200, r#"{"code":200,"data":null}"#, true),
        (Settings, V1, 404, "service G@@db is not found!", true),
        (Settings, V3, 400, r#"{"code":21008}"#, true),
        (Published, V1, 404, r#"{"code":20004}"#, true),
        (Tagged, V3, 404, r#"{"code":20004}"#, true),
        (Tagged, V3, 404, r#"{"status":404}"#, false),
        (Instances, V1, 501, r#"{"status":501}"#, false),
        (Entry, V1, 404, "", false),
        (Entry, V3, 404, r#"{"status":404}"#, false),
        (Overview, V3, 404, r#"{"code":20004}"#, false),
        (Instances, V1, 410, r#"{"status":410}"#, false),
    ] {
        let result = route.interpret(api, status, body.as_bytes());
        assert_eq!(result, Ok(has_path.then_some(Value::Null)), "{route:?} {api:?} {status}");
    }
}

#[test]
fn a_garbled_response_is_an_error() {
    let bodies = [
        "null",
        "7",
        "{}",
        "<html>",
        "[{",
        r#"{"code":0,"data":null}"#,
        r#"{"code":0,"data":"ok"}"#,
        r#"{"code":500,"data":[]}"#,
    ];
    for route in [Namespaces, Overview, Settings, Published, EntryNames, EntrySearch, Entry, Users]
    {
        for (api, body) in bodies.into_iter().flat_map(|it| [(V1, it), (V3, it)]) {
            let result = route.interpret(api, 200, body.as_bytes());
            assert!(result.is_err(), "{route:?} {api:?} {body}");
        }
    }
    assert!(Entry.interpret(V3, 200, b"").is_err());
    assert!(Overview.interpret(V1, 200, b"").is_err());
    assert!(read_v3(Overview, json!({"totalCount": 2, "pageItems": [{}]})).is_err());
    assert!(read_v3(Users, json!({"pageItems": []})).is_err());
    assert!(read_v3(EntryNames, json!([7])).is_err());
}

#[test]
fn the_error_for_the_console_of_nacos_3_names_the_right_port() {
    let error = State.interpret(V1, 500, b"").expect_err("a refusal");
    assert!(error.contains("the clients' port"), "{error}");
}
