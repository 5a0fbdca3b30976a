//! Third-party tools take instances offline and bring them back.

use std::net::Ipv4Addr;

use rollcall_tests::addresses::free_port;
use rollcall_tests::{ClientKind, SimClient, eventually, http};

use super::{NEWEST, node};

#[test]
fn the_spring_actuator_takes_its_application_down_and_up() {
    let node = node(2);
    let mut observer = SimClient::connected_to(NEWEST, &node);
    let mut provider = SimClient::connected_to(ClientKind::Spring, &node);
    let address = free_port(Ipv4Addr::LOCALHOST);
    observer.subscribe("sees", "shop", "");
    provider.publish("serves", "shop", &[address.to_string().as_str().into()]);
    observer.lists_until("sees", |seen| seen.strings().len() == 1);

    for (status, count) in [("DOWN", 0), ("UP", 1)] {
        let body = format!(r#"{{"status":"{status}"}}"#);
        let reply = http::post(address, "/actuator/serviceregistry", &body);

        assert!((200..300).contains(&reply.status), "{reply:?}");
        observer.lists_until("sees", |seen| seen.strings().len() == count);
    }
}

#[test]
fn the_maintain_service_updates_the_instance_of_another_client() {
    let node = node(2);
    let mut provider = SimClient::connected_to(NEWEST, &node);
    provider.subscribe("sees", "shop", "");
    let (first, second) = ("10.0.0.1:80?version=1", "10.0.0.2:80");
    provider.publish("serves", "shop", &[first.into(), second.into()]);
    provider.lists_until_strings("sees", &[first, second]);

    for (version, weight) in [("1.4.8", 2.0), ("2.5.1", 3.0), ("3.2.1", 4.0)] {
        let mut tool = SimClient::connected_to(ClientKind::Nacos(version), &node);

        tool.update_instance("shop", "10.0.0.1:80", false, 1.0);
        provider.lists_until_strings("sees", &[second]);
        tool.update_instance("shop", &format!("10.0.0.1:80?by={version}"), true, weight);

        let edited = format!("10.0.0.1:80?by={version}&version=1");
        provider.lists_until_strings("sees", &[edited.as_str(), second]);
        let path = "/nacos/v1/ns/instance?serviceName=shop&ip=10.0.0.1&port=80";
        eventually("the weight is set", || {
            http::get(node.nacos(), path).json()["weight"] == weight
        });
    }
}
