//! A node that is cut off from its peers, while clients still reach it, sends its clients away and
//! serves those that come back.

use std::time::Duration;

use rollcall_tests::cluster::leader;
use rollcall_tests::cluster_checks::{
    assert_all_receive, publisher, services, subscribers, wait_until_settled,
};
use rollcall_tests::config_store::{self, GROUP, LongPoll};
use rollcall_tests::health::{
    assert_unready, is_ready, named_servers, status, wait_for_fault, wait_until_healthy,
};
use rollcall_tests::{CLOSE_TIMEOUT, Cluster, Network, Rollcall, eventually, http};

/// A three-node cluster on a virtual network. The last node is the one that gets cut off.
struct Site {
    nodes: Vec<Rollcall>,
    /// The host of each node.
    hosts: [usize; 3],
    network: Network,
    _cluster: Cluster,
}

impl Site {
    fn new(isolates_leader: bool) -> Self {
        let network = Network::of(3);
        let cluster = Cluster::on(&network);
        let mut nodes = cluster.start_all_with(|index, options| {
            options.set("nacos.http", format!("{}:8848", network.hosts[index].ip))
        });
        let leader = leader(&nodes);
        let follower = usize::from(leader == 0);
        let chosen = if isolates_leader { leader } else { follower };
        let mut hosts = [0, 1, 2];
        hosts.swap(chosen, 2);
        nodes.swap(chosen, 2);
        Self { nodes, hosts, network, _cluster: cluster }
    }

    fn links_of_last(&self) -> [(usize, usize); 4] {
        let [one, other, last] = self.hosts;
        [(last, one), (one, last), (last, other), (other, last)]
    }

    fn isolate(&self) {
        for (from, to) in self.links_of_last() {
            self.network.cut(from, to);
        }
    }

    fn reject(&self) {
        for (from, to) in self.links_of_last() {
            self.network.reject(from, to);
        }
    }

    fn heal(&self) {
        self.network.remove_firewalls();
        for (from, to) in self.links_of_last() {
            self.network.restore(from, to);
        }
        wait_until_settled(&self.nodes);
        wait_until_healthy(&self.nodes);
    }
}

fn clients_move_without_a_gap(site: &Site, isolate: fn(&Site)) {
    let (majority, isolated) = (&site.nodes[..2], &site.nodes[2]);
    let mut moving = publisher(isolated, "moving");
    let mut watching = subscribers(majority);
    assert_all_receive(&mut watching, &["moving"]);

    isolate(site);
    moving.until_closed(CLOSE_TIMEOUT);
    let mut moved = majority[0].client();
    moved.publish_all(&services(), "moving", 2, "moved");

    assert_all_receive(&mut watching, &["moved"]);
    assert_unready(isolated, "isolated");
    let bolt = isolated.addresses.bolt.to_string();
    let named = named_servers(isolated);
    assert_eq!((named.len(), named.last()), (3, Some(&bolt)));
    let for_nacos = http::get(isolated.nacos(), "/nacos/serverlist").body;
    let host = isolated.addresses.bolt.ip().to_string();
    assert_eq!(for_nacos.lines().nth(2), Some(&*host), "{for_nacos}");
    let name = format!("n{} (", site.hosts[2]);
    wait_for_fault(isolated, &[&name, "is unready", "isolated"]);
    assert!(status(isolated).text.contains("Degraded mode"));
    for node in majority {
        wait_for_fault(node, &[&name, "is down"]);
        assert!(node.logged("peer has exited").is_empty());
        assert!(is_ready(node) && !named_servers(node).contains(&bolt));
    }

    site.heal();

    moved.publish_all(&services(), "moving", 3, "healed");
    assert_all_receive(&mut watching, &["healed"]);
    assert_all_receive(&mut subscribers(&site.nodes[2..]), &["healed"]);
    assert_eq!(isolated.metric("rollcall_degraded_mode"), 0);
}

#[test]
fn the_clients_of_an_isolated_follower_move_without_a_gap() {
    clients_move_without_a_gap(&Site::new(false), Site::isolate);
}

#[test]
fn the_clients_of_an_isolated_leader_move_without_a_gap() {
    clients_move_without_a_gap(&Site::new(true), Site::isolate);
}

#[test]
fn the_clients_of_a_node_behind_a_rejecting_firewall_move_without_a_gap() {
    clients_move_without_a_gap(&Site::new(false), Site::reject);
}

#[test]
fn a_client_that_comes_back_is_served_until_the_cluster_heals() {
    let site = Site::new(false);
    let isolated = &site.nodes[2];
    let _far = publisher(&site.nodes[0], "far");
    let mut before = subscribers(&site.nodes[2..]);
    assert_all_receive(&mut before, &["far"]);

    site.isolate();
    before[0].until_closed(CLOSE_TIMEOUT);

    let mut back = publisher(isolated, "back");
    let mut watching = subscribers(&site.nodes[2..]);
    assert_all_receive(&mut watching, &["far", "back"]);
    // Longer than the node takes to close all its clients.
    std::thread::sleep(Duration::from_secs(3));
    back.publish_all(&services(), "back", 2, "stayed");
    assert_all_receive(&mut watching, &["far", "stayed"]);

    site.heal();

    back.publish_all(&services(), "back", 3, "healed");
    assert_all_receive(&mut watching, &["far", "healed"]);
    for subscriber in &mut subscribers(&site.nodes[..2]) {
        subscriber.lists_until(&services(), &["far", "healed"]);
    }
}

#[test]
fn http_providers_are_sent_on_until_the_partition_ends_and_lose_nothing() {
    let site = Site::new(false);
    let send = |method, path: &str| http::request(site.nodes[2].nacos(), method, path, None);
    // Shorter than the time for which renewals are refused.
    let renew = || send("PUT", "/v1/services/leased/10.0.0.1:80?ttl=8").status;
    let instance = "serviceName=beating&ip=10.0.0.2&port=80";
    let register = || send("POST", &format!("/nacos/v1/ns/instance?{instance}"));
    let beat = || send("PUT", &format!("/nacos/v1/ns/instance/beat?{instance}"));
    let poll = || send("GET", "/v1/services/leased?after=1").status;
    assert_eq!(renew(), 200);

    site.isolate();

    eventually("renewals are refused", || renew() == 503);
    assert_eq!(register().body, "ok", "first requests are served");
    assert_eq!((beat().status, poll()), (503, 503));
    eventually("polls succeed again", || {
        let list = send("GET", "/v1/services/leased").json();
        assert_eq!(list["providers"][0]["value"], "10.0.0.1:80", "{list}");
        assert_eq!((renew(), beat().status), (503, 503));
        poll() == 200
    });
    assert_eq!((renew(), beat().status), (503, 503));
    let list = send("GET", "/nacos/v1/ns/instance/list?serviceName=beating").json();
    assert_eq!(list["hosts"][0]["healthy"], true, "{list}");

    site.heal();

    eventually("renewals succeed again", || (renew(), beat().status) == (200, 200));
    // The instance sent no heartbeat while the cluster healed, so it may have expired.
    eventually("the instance is known", || {
        assert_eq!(register().body, "ok");
        beat().json()["code"] == 10_200
    });
}

#[test]
fn short_partitions_hide_no_http_provider() {
    const PROVIDERS: usize = 60;
    let site = Site::new(false);
    let server = site.nodes[0].nacos();
    let listed = || {
        let list = http::get(server, "/v1/services/leased").json();
        list["providers"].as_array().map_or(0, Vec::len)
    };
    let published = || site.nodes.iter().map(|it| it.metric("rollcall_publishers")).sum::<u64>();
    // They never renew, so nothing could repair their loss.
    for port in 1..=PROVIDERS {
        let path = format!("/v1/services/leased/10.0.0.1:{port}?ttl=3600");
        assert_eq!(http::request(server, "PUT", &path, None).status, 200);
    }

    for _ in 0..3 {
        site.isolate();
        wait_for_fault(&site.nodes[0], &["is down"]);
        site.heal();

        eventually("every lease is counted once", || published() == PROVIDERS as u64);
        eventually("every provider is listed", || listed() == PROVIDERS);
    }
}

/// An HTTP SDK reads a notified entry at any node, and another one may still have the older content.
#[test]
fn a_node_that_catches_up_reports_only_the_entries_whose_content_a_poll_lacks() {
    let site = Site::new(false);
    let (majority, isolated) = (&site.nodes[0], &site.nodes[2]);
    let publish =
        |content| ["read", "missed"].map(|it| config_store::publish(majority, it, content));
    let md5 =
        || config_store::get(majority, "read").header("content-md5").expect("an MD5").to_owned();
    publish("old");
    eventually("the entries arrive", || config_store::get(isolated, "missed").body == "old");
    let old = md5();
    site.isolate();
    eventually("the node notices", || !is_ready(isolated));
    publish("new");
    let form =
        format!("Listening-Configs=read%02{GROUP}%02{}%01missed%02{GROUP}%02{old}%01", md5());
    let held = || LongPoll::with_timeout(isolated.nacos(), &form, 1_000).finish().0;
    eventually("polls are held again", || held() == 200);
    let poll = LongPoll::begin(isolated.nacos(), &form);
    eventually("the poll waits", || isolated.metric("rollcall_config_long_polls") == 1);

    site.heal();

    assert_eq!(poll.finish(), (200, format!("missed%02{GROUP}%01\n")));
}
