//! Disabling and enabling clients.

use super::*;

const DONE: &str = "{\"success\":true,\"message\":\"\"}";

#[test]
fn connections_are_taken_off_in_the_forms_of_both_versions() {
    let node = golden();
    let port = Port::of(&node, SESSION).with("content-type", "application/json; charset=utf-8");
    let five = json!({ "connectIds": [CLIENT] }).to_string();
    let six = json!({ "connectIds": [{
        "clientHostAddress": "127.0.0.1", "clientPort": 58568, "sessionHostAddress": "127.0.0.1", "sessionPort": 9600,
    }] });

    for body in [five, six.to_string()] {
        assert!(
            port.post("/api/clients/off", &body)
                .is_ok("application/json", DONE)
        );
        assert!(
            port.post("/api/clients/on", &body)
                .is_ok("application/json", DONE)
        );
    }

    let (off, on) = (
        Order::Off(Clients::with([at(CLIENT)])),
        Order::Open(Clients::with([at(CLIENT)])),
    );
    assert_eq!(*node.orders.borrow(), [off.clone(), on.clone(), off, on]);
}

#[test]
fn a_request_without_connections_is_refused_in_the_words_of_the_original() {
    let port = Port::of(&golden(), SESSION);
    let none = "{\"success\":false,\"message\":\"ConnectIds can not be null.\"}";

    let nothing = port.post("/api/clients/off", "");
    assert!(nothing.is_ok(
        "application/json",
        "{\"success\":false,\"message\":\"Request can not be null.\"}"
    ));
    for body in ["{}", "{\"connectIds\":[]}", "{\"connectIds\":null}"] {
        assert!(
            port.post("/api/clients/off", body)
                .is_ok("application/json", none),
            "{body}"
        );
    }
}

#[test]
fn rubbish_takes_nobody_off() {
    let node = golden();
    let port = Port::of(&node, SESSION);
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
        let seen = port.post("/api/clients/off", body);
        assert_eq!(seen.status, StatusCode::BAD_REQUEST, "{body}");
    }

    assert!(node.orders.borrow().is_empty());
}

#[test]
fn addresses_are_off_for_good_until_they_are_on() {
    let node = golden();
    let port = Port::of(&node, META).with("content-type", "application/x-www-form-urlencoded");
    let query = || port.get("/api/clientManager/query").body;

    assert_eq!(
        query(),
        "{\"success\":false,\"message\":\"data not found\",\"data\":null}"
    );
    assert!(
        port.post("/api/clientManager/clientOff", "ips=127.0.0.1")
            .is_ok("application/json", DONE)
    );
    assert_eq!(
        query(),
        "{\"success\":true,\"message\":null,\"data\":{\"version\":1,\"clientOffAddress\":{\"127.0.0.1\":\
         {\"version\":0,\"address\":\"127.0.0.1\",\"pub\":true,\"sub\":true}},\"reduces\":[]}}"
    );
    assert!(node.is_off("127.0.0.1", "pay"));
    assert!(
        port.post("/api/clientManager/clientOpen", "ips=127.0.0.1")
            .is_ok("application/json", DONE)
    );
    assert_eq!(
        query(),
        "{\"success\":true,\"message\":null,\"data\":{\"version\":2,\"clientOffAddress\":{},\"reduces\":[]}}"
    );
    let nobody = "{\"success\":false,\"message\":\"ips is empty\"}";
    assert!(
        port.post("/api/clientManager/clientOff", "")
            .is_ok("application/json", nobody)
    );
    assert_eq!(
        port.post("/api/clientManager/clientOff", "ips=host").status,
        StatusCode::BAD_REQUEST
    );
}

#[test]
fn one_side_of_a_client_can_be_off() {
    let node = golden();
    let port = Port::of(&node, META);
    let ips = "ips=[{\"address\":\"1.1.1.1\",\"pub\":true,\"sub\":false}]";

    assert!(
        port.post("/api/clientManager/clientOffWithSub", ips)
            .is_ok("application/json", DONE)
    );

    let client = OffClient {
        ip: "1.1.1.1".parse().expect("an address"),
        publishers: true,
        subscribers: false,
    };
    assert!(
        node.meta
            .borrow()
            .clients_off()
            .any(|off| off.client == client)
    );
    for body in ["ips=1.1.1.1", "ips=[{\"address\":\"1.1.1.1\"}]", "ips=[7]"] {
        assert_eq!(
            port.post("/api/clientManager/clientOffWithSub", body)
                .status,
            StatusCode::BAD_REQUEST
        );
    }
}

#[test]
fn the_session_port_takes_clients_off_here_or_for_good() {
    let node = golden();
    let port = Port::of(&node, SESSION);

    assert!(
        port.post("/api/clientManager/clientOff", "ips=127.0.0.9")
            .is_ok("application/json", DONE)
    );
    let ip = "127.0.0.9".parse().expect("an address");
    assert_eq!(*node.orders.borrow(), [Order::Off(Clients::at([ip]))]);
    assert!(!node.is_off("127.0.0.9", "pay"));

    let lasting = port.post(
        "/api/clientManager/persistence/clientOff",
        "ips=127.0.0.9;127.0.0.8",
    );
    assert!(lasting.is_ok(
        "application/json",
        "{\"success\":true,\"message\":null,\"data\":1}"
    ));
    let zone = port
        .post("/api/clientManager/zone/queryClientOff", "")
        .json();
    assert_eq!(
        zone["data"]["127.0.0.1"],
        json!({ "success": true, "ips": ["127.0.0.8", "127.0.0.9"] })
    );
}

#[test]
fn one_application_behind_an_address_is_off_until_it_is_on() {
    let node = golden();
    for (role, under) in [(META, ""), (SESSION, "persistence/")] {
        let port = Port::of(&node, role);
        let turn = |turn: &str, form: &str| {
            let told = port.post(&format!("/api/clientManager/{under}{turn}"), form);
            assert_eq!(told.json()["success"], true, "{form}");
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
fn an_application_is_told_to_register_anew_at_this_node() {
    let node = golden();
    let port = Port::of(&node, SESSION);

    for turn in ["clientOff", "clientOpen"] {
        let path = format!("/api/clientManager/{turn}");
        assert!(
            port.post(&path, "ips=127.0.0.9&app=pay")
                .is_ok("application/json", DONE)
        );
    }

    let ip = "127.0.0.9".parse().expect("an address");
    let pay = Clients::of_apps([(ip, "pay".into())]);
    assert_eq!(
        *node.orders.borrow(),
        [Order::Off(pay.clone()), Order::Open(pay)]
    );
    assert!(!node.is_off("127.0.0.9", "pay"));
}

#[test]
fn addresses_and_applications_can_be_off_together_and_are_shown_apart() {
    let node = golden();
    let port = Port::of(&node, META);
    let ips = "ips=[{\"address\":\"1.1.1.1\",\"pub\":true},\
               {\"address\":\"1.1.1.2\",\"sub\":true,\"app\":\"pay\"},\
               {\"address\":\"1.1.1.3\",\"pub\":true,\"app\":null}]";

    assert!(
        port.post("/api/clientManager/clientOffWithSub", ips)
            .is_ok("application/json", DONE)
    );

    assert!(node.is_off("1.1.1.1", "pay") && node.is_off("1.1.1.3", "pay"));
    assert!(!node.is_off("1.1.1.2", "pay"), "only its subscribers are");
    let shown = port.get("/api/clientManager/query").body;
    assert_eq!(
        shown,
        "{\"success\":true,\"message\":null,\"data\":{\"version\":1,\"clientOffAddress\":{\
         \"1.1.1.1\":{\"version\":0,\"address\":\"1.1.1.1\",\"pub\":true,\"sub\":false},\
         \"1.1.1.3\":{\"version\":0,\"address\":\"1.1.1.3\",\"pub\":true,\"sub\":false}},\"reduces\":[],\
         \"clientOffApplications\":[{\"address\":\"1.1.1.2\",\"app\":\"pay\",\"pub\":false,\"sub\":true,\"version\":0}]}}"
    );
}

#[test]
fn what_is_no_application_takes_nobody_off() {
    let node = golden();
    let meta = Port::of(&node, META);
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
        let told = meta.post(&format!("/api/clientManager/{path}"), form);
        assert_eq!(told.status, StatusCode::BAD_REQUEST, "{form}");
        assert!(told.body.contains("parameter app "), "{}", told.body);
    }
    let here = Port::of(&node, SESSION).post("/api/clientManager/clientOff", &no_app[0].1);

    assert_eq!(here.status, StatusCode::BAD_REQUEST);
    assert!(node.orders.borrow().is_empty());
    assert_eq!(node.meta.borrow().clients_off_version(), 0);
}
