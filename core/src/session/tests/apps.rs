//! Applications that share an address: disabling or enabling one does not affect the others.

use std::net::IpAddr;

use super::node::{Node, ZONE, declared, taken};
use crate::meta::{MetaCommand, OffApp, OffClient};
use crate::model::clients::Clients;
use crate::model::names::{ConnectId, Scope};
use crate::protocol::sofa::Boxes;
use crate::query::Order;
use crate::session::request::{Declared, Request};
use crate::session::{EndedBy, Event};

const SHARED: [u8; 4] = [10, 1, 1, 1];

/// Opens a connection from the shared address.
fn open(node: &mut Node, core: u16, port: u16) -> ConnectId {
    let shared = IpAddr::from(SHARED);
    node.open_from(core, &format!("{shared}:{port}"))
}

/// The registration of this application, with its name as the id.
fn said(app: &str, id: &str, version: i64) -> Declared {
    Declared {
        app: app.into(),
        ..declared(id, app, version, ZONE)
    }
}

fn publish(node: &mut Node, on: ConnectId, app: &str, id: &str, version: i64) {
    let units: Vec<u16> = app.encode_utf16().collect();
    let request = Request::Publisher {
        declared: said(app, id, version),
        boxes: Some(Boxes::from_utf16([units.as_slice()])),
    };
    node.ask(on, request);
    node.run();
}

fn subscribe(node: &mut Node, on: ConnectId, app: &str, id: &str) {
    let request = Request::Subscriber {
        declared: said(app, id, 1),
        scope: Scope::DataCenter,
        takes_packed: false,
        registers: true,
    };
    node.ask(on, request);
    node.run();
}

fn take_off(node: &mut Node, app: &str, publishers: bool, subscribers: bool) {
    let client = OffClient {
        ip: SHARED.into(),
        publishers,
        subscribers,
    };
    let app = Some(app.into());
    let off = MetaCommand::AppsOff(vec![OffApp { app, client }]);
    node.tell_all(|| Event::Meta(off.clone()));
}

fn take_on(node: &mut Node, app: &str) {
    let on = MetaCommand::AppsOpen(vec![(SHARED.into(), app.into())]);
    node.tell_all(|| Event::Meta(on.clone()));
}

#[test]
fn one_of_two_applications_behind_an_address_is_off() {
    for cores in [1, 2] {
        let mut node = Node::new(cores);
        let (pay, shop) = (open(&mut node, 0, 7), open(&mut node, cores - 1, 8));
        for core in 0..cores {
            let id = node.service_at(core);
            for (app, client) in [("pay", pay), ("shop", shop)] {
                publish(&mut node, client, app, &id, 1);
                subscribe(&mut node, client, app, &id);
            }
        }
        node.settle();

        take_off(&mut node, "pay", true, true);

        for core in 0..cores {
            let id = node.service_at(core);
            assert_eq!(node.stored(&id), ["shop"]);
        }
        let pushes = node.delivered();
        assert!(pushes.iter().all(|push| push.connect_id == shop));
        assert_eq!(pushes.len(), usize::from(cores));
        assert!(node.closed.is_empty());
    }
}

#[test]
fn one_of_two_applications_on_a_connection_is_off() {
    for cores in [1, 2] {
        for (is_there, off, left) in [
            (true, "pay", "shop"),
            (true, "shop", "pay"),
            (false, "pay", "shop"),
            (false, "shop", "pay"),
        ] {
            let mut node = Node::new(cores);
            let client = open(&mut node, 0, 7);
            let id = node.service_at(cores - 1);
            for app in ["pay", "shop"] {
                publish(&mut node, client, app, &id, 1);
                subscribe(&mut node, client, app, &id);
            }
            node.settle();
            if !is_there {
                node.close(client, EndedBy::Us);
            }

            take_off(&mut node, off, true, true);

            assert_eq!(node.stored(&id), [left]);
            let mut pushes = node.delivered();
            let told = pushes.pop().map(|push| push.register_ids);
            assert_eq!(told, is_there.then(|| vec![left.to_owned()]));
            assert_eq!(node.stats().subscribers, u64::from(is_there));
        }
    }
}

#[test]
fn one_side_of_an_application_can_be_off() {
    let mut node = Node::new(2);
    let (pay, shop) = (open(&mut node, 0, 7), open(&mut node, 1, 8));
    for (app, client) in [("pay", pay), ("shop", shop)] {
        publish(&mut node, client, app, "s", 1);
        subscribe(&mut node, client, app, "s");
    }
    node.settle();

    take_off(&mut node, "pay", false, true);

    assert_eq!(node.stored("s"), ["pay", "shop"]);
    publish(&mut node, pay, "pay", "s", 2);
    publish(&mut node, shop, "shop", "s", 2);
    assert!(node.delivered().iter().all(|push| push.connect_id == shop));
    take_off(&mut node, "shop", true, false);
    assert_eq!(node.stored("s"), ["pay"]);
    assert_eq!(node.delivered().len(), 1, "it is still told");
}

#[test]
fn an_application_stays_off_on_a_new_connection_until_it_is_on() {
    for cores in [1, 2] {
        let mut node = Node::new(cores);
        let (watcher, shop) = (node.open(0), open(&mut node, 0, 8));
        node.subscribe(watcher, "s", "sub");
        publish(&mut node, shop, "shop", "s", 1);
        take_off(&mut node, "pay", true, true);
        node.settle();
        node.now.wall_ms += 1_000;

        let publisher = open(&mut node, cores - 1, 9);
        publish(&mut node, publisher, "pay", "s", 1);
        assert_eq!(node.last_answer(), &taken("pay", 1));
        let subscriber = open(&mut node, cores - 1, 10);
        subscribe(&mut node, subscriber, "pay", "s");
        assert_eq!(node.stored("s"), ["shop"]);
        let shown = node.delivered();
        assert_eq!(shown.len(), 1);
        assert!(shown[0].connect_id == subscriber && shown[0].zones.is_empty());

        take_on(&mut node, "pay");

        assert_eq!(node.closed, [publisher, subscriber]);
        let back = open(&mut node, cores - 1, 11);
        subscribe(&mut node, back, "pay", "s");
        let lists = node.delivered();
        let list = lists.iter().rfind(|push| push.connect_id == back);
        assert!(list.is_some_and(|list| list.version > shown[0].version));
        publish(&mut node, back, "pay", "s", 2);
        assert_eq!(node.stored("s"), ["pay", "shop"]);
    }
}

#[test]
fn who_is_let_back_costs_others_behind_the_address_nothing() {
    let mut node = Node::new(1);
    let shop = open(&mut node, 0, 8);
    publish(&mut node, shop, "shop", "s", 1);
    take_off(&mut node, "pay", true, true);
    node.now.wall_ms += 5_000;
    let pay = open(&mut node, 0, 7);
    subscribe(&mut node, pay, "pay", "s");
    node.settle();
    let version = node.version("s");
    take_on(&mut node, "pay");

    subscribe(&mut node, shop, "shop", "s");
    node.settle();
    assert_eq!(node.version("s"), version);

    subscribe(&mut node, pay, "pay", "s");
    node.settle();
    assert!(node.version("s") > version, "it has seen a newer list");
}

#[test]
fn an_application_that_is_taken_off_in_a_grace_is_gone_at_once() {
    for cores in [1, 2] {
        let mut node = Node::new(cores);
        let (pay, shop) = (open(&mut node, 0, 7), open(&mut node, 0, 8));
        for core in 0..cores {
            let id = node.service_at(core);
            publish(&mut node, pay, "pay", &id, 1);
            publish(&mut node, shop, "shop", &id, 1);
        }
        node.close(pay, EndedBy::Us);
        node.close(shop, EndedBy::Us);

        take_off(&mut node, "pay", true, false);

        for core in 0..cores {
            let id = node.service_at(core);
            assert_eq!(node.stored(&id), ["shop"]);
        }
        assert_eq!(node.stats().publishers_in_grace, u64::from(cores));
    }
}

#[test]
fn an_application_can_be_told_to_register_anew() {
    let mut node = Node::new(2);
    let (pay, shop) = (open(&mut node, 0, 7), open(&mut node, 1, 8));
    publish(&mut node, pay, "pay", "s", 1);
    publish(&mut node, shop, "shop", "s", 1);
    let clients = Clients::of_apps([(SHARED.into(), "pay".into())]);
    assert_eq!(
        [0, 1].map(|core| node.session(core).touches(&clients, true)),
        [1, 0]
    );

    node.tell_all(|| Event::Order(Order::Off(clients.clone())));
    assert_eq!(node.stored("s"), ["shop"]);
    publish(&mut node, pay, "pay", "s", 2);
    assert_eq!(node.stored("s"), ["pay", "shop"]);

    node.tell_all(|| Event::Order(Order::Open(clients.clone())));
    assert_eq!(node.closed, [pay]);
}
