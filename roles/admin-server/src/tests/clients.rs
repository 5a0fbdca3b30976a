//! Disabling and enabling clients.

use super::*;

const DONE: &str = "{\"success\":true,\"message\":\"\"}";

#[test]
fn connections_are_disabled_in_the_formats_of_both_versions() {
    let node = golden();
    let port = TestPort::of(&node, SESSION).with("content-type", "application/json; charset=utf-8");
    let five = json!({ "connectIds": [CLIENT] }).to_string();
    let six = json!({ "connectIds": [{
        "clientHostAddress": "127.0.0.1", "clientPort": 58568, "sessionHostAddress": "127.0.0.1", "sessionPort": 9600,
    }] });

    for body in [five, six.to_string()] {
        assert!(port.post("/api/clients/off", &body).is_ok("application/json", DONE));
        assert!(port.post("/api/clients/on", &body).is_ok("application/json", DONE));
    }

    let (off, on) = (
        AdminCommand::DropRegistrations(ClientSelector::by_connections([at(CLIENT)])),
        AdminCommand::Reconnect(ClientSelector::by_connections([at(CLIENT)])),
    );
    assert_eq!(*node.commands.borrow(), [off.clone(), on.clone(), off, on]);
}

#[test]
fn a_request_without_connections_gets_sofaregistrys_message() {
    let port = TestPort::of(&golden(), SESSION);
    let none = "{\"success\":false,\"message\":\"ConnectIds can not be null.\"}";

    let nothing = port.post("/api/clients/off", "");
    assert!(
        nothing.is_ok(
            "application/json",
            "{\"success\":false,\"message\":\"Request can not be null.\"}"
        )
    );
    for body in ["{}", "{\"connectIds\":[]}", "{\"connectIds\":null}"] {
        assert!(port.post("/api/clients/off", body).is_ok("application/json", none), "{body}");
    }
}

#[test]
fn an_invalid_body_disables_no_client() {
    let node = golden();
    let port = TestPort::of(&node, SESSION);
    let rubbish = [
        "{\"connectIds\":[",
        "{\"connectIds\":\"x\"}",
        "{\"unknown\":1}",
        "[]",
        "{\"connectIds\":[\"nonsense\"]}",
        "{\"connectIds\":[{\"clientHostAddress\":\"127.0.0.1\"}]}",
        "{\"connectIds\":[7]}",
    ];

    for body in rubbish {
        let response = port.post("/api/clients/off", body);
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{body}");
    }

    assert!(node.commands.borrow().is_empty());
}

#[test]
fn addresses_stay_disabled_until_enabled() {
    let node = golden();
    let port = TestPort::of(&node, META).with("content-type", "application/x-www-form-urlencoded");
    let query = || port.get("/api/clientManager/query").body;

    assert_eq!(query(), "{\"success\":false,\"message\":\"data not found\",\"data\":null}");
    assert!(
        port.post("/api/clientManager/clientOff", "ips=127.0.0.1").is_ok("application/json", DONE)
    );
    assert_eq!(
        query(),
        "{\"success\":true,\"message\":null,\"data\":{\"version\":1,\"clientOffAddress\":{\"127.0.0.1\":\
         {\"version\":0,\"address\":\"127.0.0.1\",\"pub\":true,\"sub\":true}},\"reduces\":[]}}"
    );
    assert!(node.is_off("127.0.0.1", "pay"));
    assert!(
        port.post("/api/clientManager/clientOpen", "ips=127.0.0.1").is_ok("application/json", DONE)
    );
    assert_eq!(
        query(),
        "{\"success\":true,\"message\":null,\"data\":{\"version\":2,\"clientOffAddress\":{},\"reduces\":[]}}"
    );
    let no_addresses = "{\"success\":false,\"message\":\"ips is empty\"}";
    assert!(port.post("/api/clientManager/clientOff", "").is_ok("application/json", no_addresses));
    assert_eq!(
        port.post("/api/clientManager/clientOff", "ips=host").status,
        StatusCode::BAD_REQUEST
    );
}

#[test]
fn one_side_of_a_client_can_be_off() {
    let node = golden();
    let port = TestPort::of(&node, META);
    let ips = "ips=[{\"address\":\"1.1.1.1\",\"pub\":true,\"sub\":false}]";

    assert!(port.post("/api/clientManager/clientOffWithSub", ips).is_ok("application/json", DONE));

    let client = OffClient {
        ip: "1.1.1.1".parse().expect("an address"),
        publishers: true,
        subscribers: false,
    };
    assert!(node.meta.borrow().clients_off().any(|off| off.client == client));
    for body in ["ips=1.1.1.1", "ips=[{\"address\":\"1.1.1.1\"}]", "ips=[7]"] {
        assert_eq!(
            port.post("/api/clientManager/clientOffWithSub", body).status,
            StatusCode::BAD_REQUEST
        );
    }
}

#[test]
fn the_session_port_disables_clients_once_or_persistently() {
    let node = golden();
    let port = TestPort::of(&node, SESSION);

    assert!(
        port.post("/api/clientManager/clientOff", "ips=127.0.0.9").is_ok("application/json", DONE)
    );
    let ip = "127.0.0.9".parse().expect("an address");
    assert_eq!(
        *node.commands.borrow(),
        [AdminCommand::DropRegistrations(ClientSelector::by_addresses([ip]))]
    );
    assert!(!node.is_off("127.0.0.9", "pay"));

    let persistent =
        port.post("/api/clientManager/persistence/clientOff", "ips=127.0.0.9;127.0.0.8");
    assert!(persistent.is_ok("application/json", "{\"success\":true,\"message\":null,\"data\":1}"));
    let zone = port.post("/api/clientManager/zone/queryClientOff", "").json();
    assert_eq!(
        zone["data"]["127.0.0.1"],
        json!({ "success": true, "ips": ["127.0.0.8", "127.0.0.9"] })
    );
}

#[test]
fn one_application_behind_an_address_is_off_until_it_is_on() {
    let node = golden();
    for (role, under) in [(META, ""), (SESSION, "persistence/")] {
        let port = TestPort::of(&node, role);
        let turn = |turn: &str, form: &str| {
            let response = port.post(&format!("/api/clientManager/{under}{turn}"), form);
            assert_eq!(response.json()["success"], true, "{form}");
        };

        turn("clientOff", "ips=127.0.0.1;127.0.0.2&app=pay%20%26%20go");
        assert!(node.is_off("127.0.0.1", "pay & go") && node.is_off("127.0.0.2", "pay & go"));
        assert!(!node.is_off("127.0.0.1", "shop"));
        turn("clientOpen", "ips=127.0.0.2");
        turn("clientOpen", "ips=127.0.0.2&app=shop");
        assert!(node.is_off("127.0.0.2", "pay & go"));
        turn("clientOpen", "ips=127.0.0.1,127.0.0.2&app=pay%20%26%20go");
        assert!(!node.is_off("127.0.0.1", "pay & go") && !node.is_off("127.0.0.2", "pay & go"));
    }
}

#[test]
fn an_application_is_disabled_and_enabled_once_on_this_node() {
    let node = golden();
    let port = TestPort::of(&node, SESSION);

    for turn in ["clientOff", "clientOpen"] {
        let path = format!("/api/clientManager/{turn}");
        assert!(port.post(&path, "ips=127.0.0.9&app=pay").is_ok("application/json", DONE));
    }

    let ip = "127.0.0.9".parse().expect("an address");
    let pay = ClientSelector::by_apps([(ip, "pay".into())]);
    assert_eq!(
        *node.commands.borrow(),
        [AdminCommand::DropRegistrations(pay.clone()), AdminCommand::Reconnect(pay)]
    );
    assert!(!node.is_off("127.0.0.9", "pay"));
}

#[test]
fn disabled_addresses_and_applications_are_listed_separately() {
    let node = golden();
    let port = TestPort::of(&node, META);
    let ips = "ips=[{\"address\":\"1.1.1.1\",\"pub\":true},\
               {\"address\":\"1.1.1.2\",\"sub\":true,\"app\":\"pay\"},\
               {\"address\":\"1.1.1.3\",\"pub\":true,\"app\":null}]";

    assert!(port.post("/api/clientManager/clientOffWithSub", ips).is_ok("application/json", DONE));

    assert!(node.is_off("1.1.1.1", "pay") && node.is_off("1.1.1.3", "pay"));
    assert!(!node.is_off("1.1.1.2", "pay"), "only its subscribers are");
    let body = port.get("/api/clientManager/query").body;
    assert_eq!(
        body,
        "{\"success\":true,\"message\":null,\"data\":{\"version\":1,\"clientOffAddress\":{\
         \"1.1.1.1\":{\"version\":0,\"address\":\"1.1.1.1\",\"pub\":true,\"sub\":false},\
         \"1.1.1.3\":{\"version\":0,\"address\":\"1.1.1.3\",\"pub\":true,\"sub\":false}},\"reduces\":[],\
         \"clientOffApplications\":[{\"address\":\"1.1.1.2\",\"app\":\"pay\",\"pub\":false,\"sub\":true,\"version\":0}]}}"
    );
}

#[test]
fn an_invalid_application_name_disables_no_client() {
    let node = golden();
    let meta = TestPort::of(&node, META);
    let long = format!("ips=1.1.1.1&app={}", "x".repeat(1025));
    let entry = |app: &str| format!("ips=[{{\"address\":\"1.1.1.1\",\"pub\":true,\"app\":{app}}}]");
    let no_app = [
        ("clientOff", "ips=1.1.1.1&app=".to_owned()),
        ("clientOff", "ips=1.1.1.1&app=%20".into()),
        ("clientOpen", "ips=1.1.1.1&app".into()),
        ("clientOff", long),
        ("clientOffWithSub", entry("\"\"")),
        ("clientOffWithSub", entry("7")),
        ("clientOffWithSub", entry("null") + "&app=pay"),
    ];

    for (path, form) in &no_app {
        let response = meta.post(&format!("/api/clientManager/{path}"), form);
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{form}");
        assert!(response.body.contains("parameter app "), "{}", response.body);
    }
    let here = TestPort::of(&node, SESSION).post("/api/clientManager/clientOff", &no_app[0].1);

    assert_eq!(here.status, StatusCode::BAD_REQUEST);
    assert!(node.commands.borrow().is_empty());
    assert_eq!(node.meta.borrow().clients_off_version(), 0);
}
