//! Behavior common to all routes: errors, methods, content types and access control.

use rollcall_meta_core::auth::{AccessKey, AdminRole};

use super::*;

#[test]
fn an_unknown_path_is_404_with_a_message() {
    for role in [SESSION, META, DATA] {
        for path in ["/no/such/path", "/health", "/manage/noPeer"] {
            let response = TestPort::of(&golden(), role).get(path);
            assert_eq!(response.status, StatusCode::NOT_FOUND);
            let message = format!("no such path on this port: {path}");
            assert_eq!(
                response.json(),
                json!({ "success": false, "code": "no_such_path", "message": message })
            );
        }
    }
}

#[test]
fn a_wrong_method_is_405_with_the_right_ones() {
    let put = TestPort::of(&golden(), META).send(Method::PUT, "/persistentData/put", "{}");
    let get = TestPort::of(&golden(), SESSION).get("/api/clients/off");
    let post = TestPort::of(&golden(), SESSION).post("/health/check", "");
    let options = TestPort::of(&golden(), SESSION).send(Method::OPTIONS, "/health/check", "");

    for (response, allow) in [(&put, "POST"), (&get, "POST"), (&post, "GET, HEAD")] {
        assert_eq!(response.status, StatusCode::METHOD_NOT_ALLOWED);
        assert_eq!(response.headers["allow"], allow);
        assert_eq!(
            response.json()["message"],
            format!("method not allowed; allowed methods: {allow}")
        );
    }
    assert_eq!((options.status, options.body.as_str()), (StatusCode::NO_CONTENT, ""));
    assert_eq!(options.headers["allow"], "GET, HEAD");
}

#[test]
fn a_bad_parameter_is_400_and_named() {
    let node = golden();
    let bad = [
        (SESSION, "/digest/pub/data/query", "dataInfoId"),
        (SESSION, "/digest/pub/data/query?dataInfoId=x", "dataInfoId"),
        (SESSION, "/digest/nonsense/data/query?dataInfoId=a%23@%23b%23@%23c", "type"),
        (SESSION, "/digest/nonsense/serverList/query", "type"),
        (SESSION, "/connections/details?address=x", "address"),
        (DATA, "/digest/nonsense/serverList/query", "type"),
        (DATA, "/digest/datum/query?dataId=x", "instanceId"),
        (DATA, "/digest/datum/query", "dataId"),
        (META, "/digest/nonsense/node/query", "type"),
    ];

    for (role, path, name) in bad {
        let response = TestPort::of(&node, role).get(path);
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{path}");
        let message = response.json()["message"].as_str().expect("a text").to_owned();
        assert!(message.starts_with(&format!("parameter {name} ")), "{message}");
    }
}

#[test]
fn a_bad_body_is_400_with_a_reason() {
    let node = golden();
    let bad = [
        (SESSION, "/digest/all/connect/query", "{}"),
        (SESSION, "/digest/all/connect/query", ""),
        (SESSION, "/digest/all/connect/query", "[\"nonsense\"]"),
        (DATA, "/digest/connect/query", "[]"),
        (DATA, "/digest/connect/query", "{\"127.0.0.1\":\"x\"}"),
        (META, "/persistentData/put", "{\"dataId\":\"x\""),
        (META, "/persistentData/put", "{\"dataId\":\"x\",\"extra\":1}"),
        (META, "/persistentData/put", ""),
    ];

    for (role, path, body) in bad {
        let response = TestPort::of(&node, role).post(path, body);
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{path} {body}");
        assert_eq!(response.json()["success"], false);
    }
}

#[test]
fn wrong_content_types_are_406_and_415() {
    let choosy = TestPort::of(&golden(), SESSION).with("accept", "text/html");
    let typed = TestPort::of(&golden(), SESSION).with("content-type", "text/plain");

    assert_eq!(choosy.get("/health/check").status, StatusCode::NOT_ACCEPTABLE);
    assert_eq!(choosy.get("/api/servers/query").status, StatusCode::NOT_ACCEPTABLE);
    assert_eq!(choosy.get("/metrics").status, StatusCode::OK);
    assert_eq!(typed.post("/api/clients/off", "x").status, StatusCode::UNSUPPORTED_MEDIA_TYPE);
    assert_eq!(
        typed.post("/api/clientManager/clientOff", "x").status,
        StatusCode::UNSUPPORTED_MEDIA_TYPE
    );
}

#[test]
fn remote_changes_need_the_token_and_reads_do_not() {
    let node = golden();
    let far = |access: AccessPolicy| {
        let mut port = TestPort::of(&node, META).between("10.0.0.9:1", "10.0.0.1:9615");
        port.admin = AdminServer::new(node.clone(), access);
        port
    };
    let with_token = || AccessPolicy {
        token: Some(rollcall_base::config::MaskedString::new("s3cret".to_owned())),
        trust_loopback: false,
        ..AccessPolicy::default()
    };

    let closed = far(AccessPolicy::default()).get("/stopPushDataSwitch/open");
    let challenged = far(with_token()).get("/stopPushDataSwitch/open");
    assert_eq!(
        (closed.status, challenged.status),
        (StatusCode::FORBIDDEN, StatusCode::UNAUTHORIZED)
    );
    assert_eq!(challenged.headers["www-authenticate"], "Bearer");
    assert!(!node.meta.borrow().is_push_stopped());

    assert_eq!(far(AccessPolicy::default()).get("/digest/pushSwitch").status, StatusCode::OK);
    let authorized = far(with_token()).with("authorization", "Bearer s3cret");
    assert_eq!(authorized.get("/stopPushDataSwitch/open").status, StatusCode::OK);
    assert!(node.meta.borrow().is_push_stopped());
}

#[test]
fn requests_are_counted_by_role_and_status() {
    let port = TestPort::of(&golden(), SESSION);
    port.get("/api/servers/query");
    port.get("/no/such/path");

    let text = port.get("/metrics");

    assert_eq!(text.content_type(), "text/plain; version=0.0.4; charset=utf-8");
    assert!(
        text.body.contains("rollcall_http_requests_total{role=\"session\",status=\"200\"} 1\n")
    );
    assert!(
        text.body.contains("rollcall_http_requests_total{role=\"session\",status=\"404\"} 1\n")
    );
}

#[test]
fn read_only_callers_see_no_registration_ids() {
    let node = golden();
    let datum = "/digest/datum/query?dataId=com.example.golden.Echo&instanceId=DEFAULT_INSTANCE_ID&group=DEFAULT_GROUP";
    let registrations = format!("/digest/all/data/query?dataInfoId={ECHO}");
    for (role, path) in [(SESSION, &*registrations), (DATA, datum)] {
        let near = TestPort::of(&node, role).get(path);
        let far = TestPort::of(&node, role).between("10.0.0.9:1", "10.0.0.1:9603");
        let far = far.get(path);
        assert_eq!((near.status, far.status), (StatusCode::OK, StatusCode::OK));

        let near = near.json();
        let mut redacted = near.clone();
        rollcall_admin::api::json::redact_ids(&mut redacted);
        assert_eq!(far.json(), redacted);
        assert_ne!(far.json(), near);
    }
}

#[test]
fn the_operate_role_cannot_store_a_key_as_a_value() {
    let node = golden();
    let root =
        rollcall_cluster::link::Secret::new(b"what only the nodes know").expect("long enough");
    let key = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Operate, 1);
    let secret = key.secret(&root, "clerk");
    let put = rollcall_meta_core::MetaCommand::Put {
        data_info_id: AccessKey::id("clerk"),
        version: 1,
        value: key.value(),
    };
    node.meta.borrow_mut().apply(put).expect("there is room");
    let access = AccessPolicy { root_secret: Some(root), ..AccessPolicy::default() };
    let mut port = TestPort::of(&node, META);
    port.admin = AdminServer::new(node.clone(), access);
    let authorized = format!("Bearer clerk:{secret}");
    let port = port.with("authorization", &authorized);
    let put = |group: &str| {
        let body = json!({"dataId": "chief", "group": group, "instanceId": "DEFAULT_INSTANCE_ID", "version": 1, "data": "{}"});
        port.post("/persistentData/put", &body.to_string()).status
    };

    assert_eq!(put("notes"), StatusCode::OK);
    assert_eq!(put("ACCESS_KEY"), StatusCode::FORBIDDEN);
    assert_eq!(port.post("/api/access/add?name=chief", "").status, StatusCode::FORBIDDEN);
}
