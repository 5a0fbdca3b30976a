//! Applications that share an address: disabling or enabling one does not affect the others.

use std::net::IpAddr;

use rollcall_meta_core::{MetaCommand, OffApp, OffClient};
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{ConnectId, Scope};

use super::node::{TestSessionNode, ZONE, accepted, registration_info};
use crate::query::AdminCommand;
use crate::session::request::{ClientRequest, RegistrationInfo};
use crate::session::{ClosedBy, Event};

const SHARED: [u8; 4] = [10, 1, 1, 1];

/// Opens a connection from the shared address.
fn open(node: &mut TestSessionNode, core: u16, port: u16) -> ConnectId {
    let shared = IpAddr::from(SHARED);
    node.open_from(core, &format!("{shared}:{port}"))
}

/// The registration of this application, with its name as the id.
fn registration_of(app: &str, id: &str, version: i64) -> RegistrationInfo {
    RegistrationInfo { app: app.into(), ..registration_info(id, app, version, ZONE) }
}

fn publish(node: &mut TestSessionNode, on: ConnectId, app: &str, id: &str, version: i64) {
    let units: Vec<u16> = app.encode_utf16().collect();
    let request = ClientRequest::Publisher {
        info: registration_of(app, id, version),
        boxes: Some(Boxes::from_utf16([units.as_slice()])),
    };
    node.request(on, request);
    node.run();
}

fn subscribe(node: &mut TestSessionNode, on: ConnectId, app: &str, id: &str) {
    let request = ClientRequest::Subscriber {
        info: registration_of(app, id, 1),
        scope: Scope::DataCenter,
        compression: None,
        registers: true,
    };
    node.request(on, request);
    node.run();
}

fn disable(node: &mut TestSessionNode, app: &str, publishers: bool, subscribers: bool) {
    let client = OffClient { ip: SHARED.into(), publishers, subscribers };
    let app = Some(app.into());
    let off = MetaCommand::AppsOff(vec![OffApp { app, client }]);
    node.send_to_all(|| Event::Meta(off.clone()));
}

fn enable(node: &mut TestSessionNode, app: &str) {
    let on = MetaCommand::AppsOpen(vec![(SHARED.into(), app.into())]);
    node.send_to_all(|| Event::Meta(on.clone()));
}

#[test]
fn one_of_two_applications_at_an_address_can_be_disabled() {
    for cores in [1, 2] {
        let mut node = TestSessionNode::new(cores);
        let (pay, shop) = (open(&mut node, 0, 7), open(&mut node, cores - 1, 8));
        for core in 0..cores {
            let id = node.service_at(core);
            for (app, client) in [("pay", pay), ("shop", shop)] {
                publish(&mut node, client, app, &id, 1);
                subscribe(&mut node, client, app, &id);
            }
        }
        node.settle();

        disable(&mut node, "pay", true, true);

        for core in 0..cores {
            let id = node.service_at(core);
            assert_eq!(node.stored(&id), ["shop"]);
        }
        let pushes = node.delivered();
        assert!(pushes.iter().all(|push| push.zones.is_empty() == (push.connect_id == pay)));
        assert_eq!(pushes.len(), 2 * usize::from(cores));
        assert!(node.closed.is_empty());
    }
}

#[test]
fn one_of_two_applications_on_a_connection_can_be_disabled() {
    for cores in [1, 2] {
        for (is_there, off, left) in [
            (true, "pay", "shop"),
            (true, "shop", "pay"),
            (false, "pay", "shop"),
            (false, "shop", "pay"),
        ] {
            let mut node = TestSessionNode::new(cores);
            let client = open(&mut node, 0, 7);
            let id = node.service_at(cores - 1);
            for app in ["pay", "shop"] {
                publish(&mut node, client, app, &id, 1);
                subscribe(&mut node, client, app, &id);
            }
            node.settle();
            if !is_there {
                node.close(client, ClosedBy::Server);
            }

            disable(&mut node, off, true, true);

            assert_eq!(node.stored(&id), [left]);
            let pushes = node.delivered();
            assert_eq!(pushes.len(), 2 * usize::from(is_there));
            for push in pushes {
                assert_eq!(push.register_ids, [if push.zones.is_empty() { off } else { left }]);
            }
        }
    }
}

#[test]
fn one_side_of_an_application_can_be_disabled() {
    let mut node = TestSessionNode::new(2);
    let (pay, shop) = (open(&mut node, 0, 7), open(&mut node, 1, 8));
    for (app, client) in [("pay", pay), ("shop", shop)] {
        publish(&mut node, client, app, "s", 1);
        subscribe(&mut node, client, app, "s");
    }
    node.settle();

    disable(&mut node, "pay", false, true);

    assert_eq!(node.stored("s"), ["pay", "shop"]);
    let emptied = node.delivered();
    assert!(matches!(&emptied[..], [push] if push.connect_id == pay && push.zones.is_empty()));
    publish(&mut node, pay, "pay", "s", 2);
    publish(&mut node, shop, "shop", "s", 2);
    assert!(node.delivered().iter().all(|push| push.connect_id == shop));
    disable(&mut node, "shop", true, false);
    assert_eq!(node.stored("s"), ["pay"]);
    assert_eq!(node.delivered().len(), 1, "it is still told");
}

#[test]
fn an_application_stays_disabled_after_a_reconnect() {
    for cores in [1, 2] {
        let mut node = TestSessionNode::new(cores);
        let (watcher, shop) = (node.open(0), open(&mut node, 0, 8));
        node.subscribe(watcher, "s", "sub");
        publish(&mut node, shop, "shop", "s", 1);
        disable(&mut node, "pay", true, true);
        node.settle();
        node.now.wall_ms += 1_000;

        let publisher = open(&mut node, cores - 1, 9);
        publish(&mut node, publisher, "pay", "s", 1);
        assert_eq!(node.last_response(), &accepted("pay", 1));
        let subscriber = open(&mut node, cores - 1, 10);
        subscribe(&mut node, subscriber, "pay", "s");
        assert_eq!(node.stored("s"), ["shop"]);
        let visible = node.delivered();
        assert_eq!(visible.len(), 1);
        assert!(visible[0].connect_id == subscriber && visible[0].zones.is_empty());

        enable(&mut node, "pay");

        assert_eq!(node.closed, [publisher, subscriber]);
        let back = open(&mut node, cores - 1, 11);
        subscribe(&mut node, back, "pay", "s");
        let lists = node.delivered();
        let list = lists.iter().rfind(|push| push.connect_id == back);
        assert!(list.is_some_and(|list| list.version > visible[0].version));
        publish(&mut node, back, "pay", "s", 2);
        assert_eq!(node.stored("s"), ["pay", "shop"]);
    }
}

#[test]
fn enabling_an_application_does_not_affect_others_at_the_address() {
    let mut node = TestSessionNode::new(1);
    let shop = open(&mut node, 0, 8);
    publish(&mut node, shop, "shop", "s", 1);
    disable(&mut node, "pay", true, true);
    node.now.wall_ms += 5_000;
    let pay = open(&mut node, 0, 7);
    subscribe(&mut node, pay, "pay", "s");
    node.settle();
    let version = node.version("s");
    enable(&mut node, "pay");

    subscribe(&mut node, shop, "shop", "s");
    node.settle();
    assert_eq!(node.version("s"), version);

    subscribe(&mut node, pay, "pay", "s");
    node.settle();
    assert!(node.version("s") > version, "it has seen a newer list");
}

#[test]
fn disabling_an_application_ends_its_grace_period() {
    for cores in [1, 2] {
        let mut node = TestSessionNode::new(cores);
        let (pay, shop) = (open(&mut node, 0, 7), open(&mut node, 0, 8));
        for core in 0..cores {
            let id = node.service_at(core);
            publish(&mut node, pay, "pay", &id, 1);
            publish(&mut node, shop, "shop", &id, 1);
        }
        node.close(pay, ClosedBy::Server);
        node.close(shop, ClosedBy::Server);

        disable(&mut node, "pay", true, false);

        for core in 0..cores {
            let id = node.service_at(core);
            assert_eq!(node.stored(&id), ["shop"]);
        }
        assert_eq!(node.stats().publishers_in_grace, u64::from(cores));
    }
}

#[test]
fn an_application_can_be_made_to_register_again() {
    let mut node = TestSessionNode::new(2);
    let (pay, shop) = (open(&mut node, 0, 7), open(&mut node, 1, 8));
    publish(&mut node, pay, "pay", "s", 1);
    publish(&mut node, shop, "shop", "s", 1);
    let clients = ClientSelector::by_apps([(SHARED.into(), "pay".into())]);
    assert_eq!([0, 1].map(|core| node.session(core).count_affected(&clients, true)), [1, 0]);

    node.send_to_all(|| Event::AdminCommand(AdminCommand::DropRegistrations(clients.clone())));
    assert_eq!(node.stored("s"), ["shop"]);
    publish(&mut node, pay, "pay", "s", 2);
    assert_eq!(node.stored("s"), ["pay", "shop"]);

    node.send_to_all(|| Event::AdminCommand(AdminCommand::Reconnect(clients.clone())));
    assert_eq!(node.closed, [pay]);
}
