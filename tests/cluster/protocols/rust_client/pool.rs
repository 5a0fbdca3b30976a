//! The connection pool and its load balancers.

use std::collections::BTreeSet;

use rollcall_client::Balancer;

use super::calls::{is_list, sync_config};
use super::tap::Tap;
use super::*;

/// The number of publishers on each of the node's connections that has some.
fn publishers_by_connection(node: &Rollcall) -> Vec<u64> {
    let connections = node.addresses.connections("").into_iter();
    let counts = connections.filter_map(|it| it["publishers"].as_u64());
    counts.filter(|count| *count > 0).collect()
}

#[test]
fn each_balancer_chooses_its_connections() {
    let node = Rollcall::start(1);
    // Returns the number of requests on each connection to a light and to a heavy server.
    let spread = |balancer: Balancer, keys: usize| {
        let taps = ["127.0.0.1", "127.0.0.2"].map(|host| Tap::on(host, &node, |_| {}));
        let servers = [format!("{}", taps[0].address), format!("{}?weight=300", taps[1].address)];
        let settings = Settings::servers(servers).patience(WAIT_TIMEOUT);
        let client = Client::connect(settings.connections(4).balancer(balancer)).expect("settings");
        let requests = (0..400).map(|number| sync_config().hash_key((number % keys).to_string()));
        let calls: Vec<_> = requests.map(|it| client.call(it).future()).collect();
        calls.into_iter().for_each(|call| drop(call.wait().expect("a response")));
        taps.map(|tap| tap.request_counts())
    };

    assert_eq!(spread(Balancer::RoundRobin, 1), [[100, 100]; 2]);
    let weighted = spread(Balancer::WeightedRoundRobin, 1);
    let light: usize = weighted[0].iter().sum();
    assert!((90..=110).contains(&light), "{weighted:?}");
    let [light, heavy] = spread(Balancer::LocalFirst("127.0.0.1".to_owned()), 1);
    assert_eq!((light.iter().sum::<usize>(), heavy.len()), (400, 0));
    // The other three connections are never opened.
    assert_eq!(spread(Balancer::ConsistentHash, 1).concat(), [400]);
    for balancer in [Balancer::Random, Balancer::ConsistentHash] {
        let counts = spread(balancer, 400).map(|it| (it.len(), it.iter().sum::<usize>()));
        assert!(matches!(counts, [(2, ..200), (2, 200..)]), "{counts:?}");
    }
}

#[test]
fn connections_open_lazily_keep_their_services_and_reopen_in_the_background() {
    let node = Rollcall::start(2);
    let tap = Tap::to(&node);
    with_both_clients!(tap.settings().connections(3).balancer(Balancer::RoundRobin), |client| {
        let before = tap.connections().len();
        let counts = || tap.request_counts().split_off(before);
        let publish = |service: &str| client.publish_call(service, ["a"]).wait().expect("accepted");

        let (first, second) = (publish("first"), publish("second"));
        let also_first = publish("first");
        first.republish_call(["b"]).wait().expect("accepted");
        also_first.unregister_call().wait().expect("removed");
        second.unregister_call().wait().expect("removed");
        assert_eq!(counts(), [4, 2]);

        tap.connections()[before + 1].cut();
        eventually("the idle connection is reopened", || counts() == [4, 2, 0]);
        tap.connections()[before].cut();
        eventually("the registration is resent", || counts() == [4, 2, 0, 1]);
        first.unregister_call().wait().expect("removed");
        assert_eq!(counts(), [4, 2, 0, 2]);
    });
}

#[test]
fn every_connection_of_a_pool_uses_tls_and_the_key() {
    let certificates = Certificates::new();
    let secure =
        Rollcall::with(certificates.with_client_tls(Options::cores(1).set("tls.bolt", "require")));
    let tls = Tls::trusting(certificates.file("nodes-ca.pem"));
    let tls = tls.showing(certificates.file("client.pem"), certificates.file("client.key"));
    let guarded = Rollcall::start(1);
    add_key(&guarded, "anonymous", &["--subscribe", "none"]);
    let secret = add_key(&guarded, "orders", &["--publish", "*", "--subscribe", "*"]);

    for settings in [at(&secure).tls(tls), at(&guarded).key("orders", &secret)] {
        let (settings, events) =
            with_events(settings.connections(3).balancer(Balancer::RoundRobin));
        with_both_clients!(settings, |client| {
            for service in ["a", "b", "c"] {
                let publisher = client.publish_call(service, ["here"]).oneway().expect("valid");
                let list = client.subscribe(service).expect("a name");
                eventually("the instance is listed", || is_list(list.peek(), &["here"]));
                publisher.unregister_call().wait().expect("removed");
            }
            let connected = events.try_iter().filter(|it| matches!(it, Event::Connected { .. }));
            assert_eq!(connected.count(), 3);
        });
    }
}

#[test]
fn the_registrations_of_a_pool_survive_the_death_of_a_node() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let servers = nodes.iter().map(|node| node.addresses.bolt.to_string());
    let settings = Settings::servers(servers).patience(WAIT_TIMEOUT);
    let settings = settings.connections(3).balancer(Balancer::RoundRobin);
    let (observed, events) = with_events(settings.clone());
    let observer = Client::connect(observed).expect("settings");
    let clients = Rust::both(&settings);
    let services: Vec<_> = (0..12).map(|number| format!("service-{number}")).collect();
    let publish =
        |(number, service): (usize, &String)| clients[number / 6].publish(service, &["1"]);
    let publishers: Result<Vec<_>, _> = services.iter().enumerate().map(publish).collect();
    let mut publishers = publishers.expect("accepted");
    let lists: Vec<_> =
        services.iter().map(|it| observer.subscribe(&**it).expect("a name")).collect();
    eventually("all instances are listed", || lists.iter().all(|it| is_list(it.peek(), &["1"])));
    eventually("six connections have two publishers each", || {
        nodes.iter().flat_map(publishers_by_connection).eq([2; 6])
    });

    let is_used = |node: &Rollcall| !publishers_by_connection(node).is_empty();
    let used = nodes.iter().position(is_used).expect("a node");
    nodes[used].kill();

    // The last three publishers use one connection each.
    publishers.split_off(9).into_iter().for_each(Publisher::unregister);
    publishers.iter().for_each(|it| it.republish(&["2"]));
    eventually("all changes are listed", || {
        let is_kept = lists[..9].iter().all(|it| is_list(it.peek(), &["2"]));
        is_kept && lists[9..].iter().all(|it| is_list(it.peek(), &[]))
    });
    let (mut listed, mut removed) = (BTreeSet::new(), BTreeSet::new());
    for event in events.try_iter() {
        let Event::Told { service, providers, is_news: true } = event else {
            continue;
        };
        assert!(!removed.contains(&service), "{service} came back");
        if providers == 1 {
            listed.insert(service);
        } else if providers > 1 || listed.contains(&service) {
            assert!(providers == 0 && services[9..].contains(&service), "{service}: {providers}");
            removed.insert(service);
        }
    }
}
