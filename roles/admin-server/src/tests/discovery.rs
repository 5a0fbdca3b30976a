//! Server discovery.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::*;
use rollcall_protocol::message::Message;

#[test]
fn servers_are_listed_in_the_format_that_clients_parse() {
    let port = TestPort::of(&golden(), SESSION);

    assert!(port.get("/api/servers/query").is_ok("text/plain", "127.0.0.1:9600"));
    assert!(port.get("/api/servers/query.json").is_ok("application/json", "[\"127.0.0.1:9600\"]"));
    assert!(
        port.get("/api/servers/queryWithWeight").is_ok("text/plain", "127.0.0.1:9600?weight=1")
    );
    assert!(port.get("/api/servers/connectionNum").is_ok("text/plain", "1"));
    assert!(port.get("/api/servers/dataCenter").is_ok("application/json", "[\"127.0.0.1:9600\"]"));
    assert!(port.get("/api/servers/alive").is_ok("text/plain", "OK"));
    assert!(
        port.with("accept", "application/json")
            .get("/api/servers/alive")
            .is_ok("application/json", "OK")
    );
}

#[test]
fn the_parameters_of_the_real_clients_are_taken() {
    let port = TestPort::of(&golden(), SESSION);
    let java = "?env=null&zone=DEFAULT_ZONE&dataCenter=DefaultDataCenter&appName=golden-app&instanceId=null";
    let node = "?env=&zone=DEFAULT_ZONE&dataCenter=DefaultDataCenter&appName=app&instanceId=";

    for query in [java, node, "?zone=null", "?zone=", "?zone=default_zone", "?appName=100%&zone"] {
        let response = port.get(&format!("/api/servers/query{query}"));
        assert!(response.is_ok("text/plain", "127.0.0.1:9600"), "{query}: {response:?}");
    }
}

fn other(host: &str, zone: &str) -> NodeEntry {
    NodeEntry {
        roles: Roles::ALL,
        host: host.into(),
        bolt_port: 9700,
        zone: zone.into(),
        connections: Some(80),
        preference: DiscoveryPreference::Normal,
    }
}

#[test]
fn a_server_that_takes_no_clients_is_not_named() {
    let node = golden();
    let mut apart = other("10.0.0.2", "DEFAULT_ZONE");
    apart.roles.session = false;
    node.facts.borrow_mut().peers = vec![apart];

    let named = TestPort::of(&node, SESSION).get("/api/servers/query").body;

    assert_eq!(named, "127.0.0.1:9600");
}

#[test]
fn a_zone_has_its_own_servers_and_without_any_all() {
    let node = golden();
    node.facts.borrow_mut().peers =
        vec![other("10.0.0.2", "SHANGHAI"), other("::2", "DEFAULT_ZONE")];
    let port = TestPort::of(&node, SESSION);

    assert_eq!(port.get("/api/servers/query").body, "127.0.0.1:9600;[::2]:9700");
    assert_eq!(port.get("/api/servers/query?zone=shanghai").body, "10.0.0.2:9700");
    assert_eq!(
        port.get("/api/servers/queryWithWeight?zone=Shanghai").body,
        "10.0.0.2:9700?weight=80"
    );
    let all = "127.0.0.1:9600;10.0.0.2:9700;[::2]:9700";
    assert_eq!(port.get("/api/servers/query?zone=NO_SUCH_ZONE").body, all);
}

#[test]
fn no_ready_server_outweighs_all_others() {
    let node = golden();
    node.facts.borrow_mut().peers = vec![other("10.0.0.2", "DEFAULT_ZONE")];

    let weighted = TestPort::of(&node, SESSION).get("/api/servers/queryWithWeight");

    assert_eq!(weighted.body, "127.0.0.1:9600?weight=1;10.0.0.2:9700?weight=1");
}

#[test]
fn underloaded_servers_are_listed_with_one_fallback() {
    let node = golden();
    let zone = "DEFAULT_ZONE";
    let mut empty = other("10.0.0.9", zone);
    empty.preference = DiscoveryPreference::First;
    node.facts.borrow_mut().peers = vec![other("10.0.0.2", zone), empty];
    let port = TestPort::of(&node, SESSION);

    let listed: BTreeSet<_> = (0..100).map(|_| port.get("/api/servers/query").body).collect();

    let each_time_one = ["10.0.0.9:9700;10.0.0.2:9700", "10.0.0.9:9700;127.0.0.1:9600"];
    assert_eq!(listed, each_time_one.map(str::to_owned).into());
    let all = port.get("/api/servers/dataCenter").body;
    assert_eq!(all.matches(':').count(), 3, "{all}");
}

#[test]
fn a_leaving_server_is_listed_only_if_there_is_no_other() {
    let node = golden();
    node.facts.borrow_mut().preference = DiscoveryPreference::Last;
    let port = TestPort::of(&node, SESSION);

    assert_eq!(port.get("/api/servers/query").body, "127.0.0.1:9600");
    node.facts.borrow_mut().peers = vec![other("10.0.0.2", "DEFAULT_ZONE")];
    assert_eq!(port.get("/api/servers/query").body, "10.0.0.2:9700");
}

#[test]
fn an_unready_node_names_itself_last_in_every_response() {
    let node = golden();
    node.facts.borrow_mut().unready_reason = Some(Message::verbatim("isolated"));
    node.facts.borrow_mut().preference = DiscoveryPreference::Last;
    let port = TestPort::of(&node, SESSION);
    assert_eq!(port.get("/api/servers/query").body, "127.0.0.1:9600");

    for zone in ["DEFAULT_ZONE", "SHANGHAI"] {
        for preference in
            [DiscoveryPreference::First, DiscoveryPreference::Normal, DiscoveryPreference::Last]
        {
            let peer = other("10.0.0.2", zone);
            node.facts.borrow_mut().peers = vec![NodeEntry { preference, ..peer }];
            for query in ["", "?zone=SHANGHAI", "?zone=NO_SUCH_ZONE"] {
                let get = |path| port.get(&format!("/api/servers/{path}{query}")).body;
                assert_eq!(get("query"), "10.0.0.2:9700;127.0.0.1:9600");
                assert_eq!(get("dataCenter"), r#"["10.0.0.2:9700","127.0.0.1:9600"]"#);
                assert_eq!(
                    get("queryWithWeight"),
                    "10.0.0.2:9700?weight=80;127.0.0.1:9600?weight=81"
                );
            }
        }
    }
}

#[test]
fn a_draining_node_does_not_list_itself() {
    let node = golden();
    node.facts.borrow_mut().phase = NodePhase::Draining;
    let port = TestPort::of(&node, SESSION);

    assert!(port.get("/api/servers/query").is_ok("text/plain", ""));
    assert!(port.get("/api/servers/query.json").is_ok("application/json", "[]"));
    node.facts.borrow_mut().peers = vec![other("10.0.0.2", "SHANGHAI")];
    assert_eq!(port.get("/api/servers/query").body, "10.0.0.2:9700");
}

/// The discovery response for a client that connects from `peer` to `local` while Bolt listens on
/// `bolt`.
fn discovered(
    bolt: &str,
    advertise: Option<(&str, Option<u16>)>,
    peer: &str,
    local: &str,
) -> String {
    let node = golden();
    node.facts.borrow_mut().bolt = at(bolt);
    node.facts.borrow_mut().advertise =
        advertise.map(|(host, port)| AdvertisedBolt { host: host.into(), port });
    TestPort::of(&node, SESSION).between(peer, local).get("/api/servers/query").body
}

#[test]
fn a_client_gets_the_address_it_connected_to() {
    let (near, far, six) = ("127.0.0.1:1", "10.0.0.9:1", "[fd00::9]:1");

    assert_eq!(discovered("0.0.0.0:9611", None, far, "10.0.0.1:9603"), "10.0.0.1:9611");
    assert_eq!(discovered("[::]:9600", None, six, "[fd00::1]:9603"), "[fd00::1]:9600");
    assert_eq!(
        discovered("[::]:9600", None, "[::1]:1", "[::1]:9603"),
        "127.0.0.1:9600",
        "which Java can parse"
    );
    assert_eq!(discovered("0.0.0.0:9600", None, near, "127.0.0.1:9603"), "127.0.0.1:9600");
    assert_eq!(discovered("0.0.0.0:9600", None, "[::1]:1", "[::1]:9603"), "127.0.0.1:9600");
}

#[test]
fn a_tunnelled_client_gets_only_its_tunnel() {
    let node = golden();
    node.facts.borrow_mut().bolt = at("0.0.0.0:9600");
    node.facts.borrow_mut().peers = vec![other("10.0.0.2", "DEFAULT_ZONE")];
    let port = || TestPort::of(&node, SESSION).between("10.0.0.9:1", "10.0.0.1:9603");
    let listed = |port: TestPort| port.get("/api/servers/query").body;
    let both = "10.0.0.1:9600;10.0.0.2:9700";

    for (host, way) in [
        ("localhost:9603", "localhost:9600"),
        ("127.0.0.2:9603", "127.0.0.2:9600"),
        ("10.0.0.1:9603", both),
    ] {
        assert_eq!(listed(port().with_tls().with("host", host)), way);
        assert_eq!(listed(port().with("host", host)), both, "in the clear");
    }
}

#[test]
fn a_port_bound_to_one_address_is_listed_with_it() {
    assert_eq!(discovered("10.0.0.5:9600", None, "127.0.0.1:1", "127.0.0.1:9603"), "10.0.0.5:9600");
    assert_eq!(
        discovered("127.0.0.1:9600", None, "127.0.0.1:1", "127.0.0.1:9603"),
        "127.0.0.1:9600"
    );
}

#[test]
fn an_advertised_address_goes_first() {
    let far = ("10.0.0.9:1", "10.0.0.1:9603");

    assert_eq!(
        discovered("0.0.0.0:9600", Some(("registry.example", None)), far.0, far.1),
        "registry.example:9600"
    );
    assert_eq!(
        discovered("0.0.0.0:9600", Some(("10.1.1.1", Some(30600))), far.0, far.1),
        "10.1.1.1:30600"
    );
}

#[test]
fn an_unreachable_address_is_never_listed() {
    let far = ("10.0.0.9:1", "10.0.0.1:9603");

    assert_eq!(discovered("0.0.0.0:9600", Some(("0.0.0.0", None)), far.0, far.1), "10.0.0.1:9600");
    assert_eq!(
        discovered("0.0.0.0:9600", Some(("127.0.0.1", None)), far.0, far.1),
        "10.0.0.1:9600"
    );
    assert_eq!(discovered("127.0.0.1:9600", None, far.0, far.1), "");
    assert_eq!(discovered("0.0.0.0:9600", None, "10.0.0.9:1", "127.0.0.1:9603"), "");
}

/// The discovery response on an interface with these addresses, for a request with this `Host`
/// header.
fn discovered_on(interface: &[&str], host: &'static str, bolt: &str, local: &str) -> String {
    let node = golden();
    node.facts.borrow_mut().bolt = at(bolt);
    let addresses = interface.iter().map(|ip| ip.parse::<IpAddr>().expect("an address"));
    node.interface.borrow_mut().extend(addresses);
    TestPort::of(&node, SESSION)
        .between("[fd00::9]:1", local)
        .with("host", host)
        .get("/api/servers/query")
        .body
}

#[test]
fn an_ipv6_client_gets_an_address_that_java_can_parse() {
    let (dual, six) = (&["fd00::1", "10.0.0.1", "fe80::1"], &["fd00::1", "fe80::1"]);
    let (address, name) = ("[fd00::1]:9603", "registry.example:9603");

    for bolt in ["[::]:9600", "0.0.0.0:9600"] {
        for local in ["[fd00::1]:9603", "[fe80::1]:9603"] {
            assert_eq!(discovered_on(dual, address, bolt, local), "10.0.0.1:9600");
        }
    }
    let by_name = discovered_on(six, name, "[::]:9600", "[fd00::1]:9603");
    assert_eq!(by_name, "registry.example:9600");
    let own = discovered_on(six, name, "[fd00::1]:9600", "[fd00::1]:9603");
    assert_eq!(own, "registry.example:9600");
    let other = discovered_on(six, name, "[fd00::2]:9600", "[fd00::1]:9603");
    assert_eq!(other, "[fd00::2]:9600", "the name leads elsewhere");
}

#[test]
fn only_bound_and_reachable_addresses_are_listed() {
    let six = &["fd00::1", "fe80::1"];
    let discover = |bolt, local| discovered_on(six, "[fd00::1]:9603", bolt, local);

    assert_eq!(discover("0.0.0.0:9600", "[fd00::1]:9603"), "");
    assert_eq!(discover("[::]:9600", "[fe80::1]:9603"), "[fd00::1]:9600");
    let only_link = discovered_on(&["fe80::1"], "x", "[::]:9600", "[fe80::1]:9603");
    assert_eq!(only_link, "", "a link-local address needs its zone");
    assert_eq!(discover("127.0.0.1:9600", "[fd00::1]:9603"), "");
}
