//! Multiple data centers: a global subscriber gets a list from each, and keeps the last list of one
//! that is unreachable.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rollcall_tests::{
    Certificates, Cluster, Options, RawClient, Registration, Rollcall, Text, eventually, http,
};

const SERVICE: &str = "everywhere";

/// Starts a data center of one node.
fn center(name: &str, cores: usize) -> Rollcall {
    Rollcall::with(Options::cores(cores).set("node.data_center", name))
}

/// Adds a remote data center to this node through the admin API.
fn name(node: &Rollcall, other: &str, servers: &[SocketAddr]) {
    let servers: Vec<_> = servers.iter().map(ToString::to_string).collect();
    let servers = servers.join(",");
    let path = format!("/api/centers/add?name={other}&servers={servers}");
    let reply = http::post(node.addresses.meta, &path, "");
    assert_eq!(reply.json()["success"], true, "{}", reply.body);
}

/// Whether the data center `east` is connected to this node as a client.
fn has_east(node: &Rollcall) -> bool {
    let connections = node.addresses.connections("");
    let mut clients = connections.iter().map(|it| &it["appName"]);
    clients.any(|app| app == "rollcall of east")
}

fn publish(node: &Rollcall, text: &str) -> RawClient {
    let mut publisher = node.client();
    let registration = Registration::new(SERVICE, text);
    publisher.register_ok(&registration.publish(Some(&[text.into()])));
    publisher
}

/// A global subscriber and the latest list that it received from each data center.
struct Observer {
    client: RawClient,
    told: BTreeMap<Text, Vec<Text>>,
}

impl Observer {
    fn at(node: &Rollcall) -> Self {
        let mut client = node.client();
        let registration = Registration::new(SERVICE, "subscriber");
        client.register_ok(&registration.subscribe("global"));
        let told = BTreeMap::new();
        Self { client, told }
    }

    /// Reads lists until a data center has exactly these strings.
    fn sees(&mut self, center: &str, strings: &[&str]) {
        let wanted: Vec<Text> = strings.iter().map(|&text| text.into()).collect();
        while self.told.get(&Text::from(center)) != Some(&wanted) {
            let list = self.client.list();
            self.told.insert(list.segment.clone(), list.strings());
        }
    }

    /// Asserts that no further list has arrived.
    fn hears_nothing(&mut self) {
        self.client.heartbeat();
        assert_eq!(self.client.take_received_lists(), []);
    }
}

fn each_center_is_shown_and_one_that_is_lost_stays_as_it_was(cores: usize) {
    let [east, mut west, south] = ["east", "west", "south"].map(|name| center(name, cores));
    name(&east, "west", &[west.addresses.bolt]);
    let mut subscriber = Observer::at(&east);
    let (_here, _there) = (publish(&east, "in east"), publish(&west, "in west"));
    subscriber.sees("east", &["in east"]);
    subscriber.sees("west", &["in west"]);
    // Existing subscribers also see a data center that is added later.
    let _elsewhere = publish(&south, "in south");
    name(&east, "south", &[south.addresses.bolt]);
    subscriber.sees("south", &["in south"]);

    west.kill();

    let health = || http::get(east.addresses.meta, "/readyz").body;
    eventually("the node says which center it does not reach", || {
        health().contains("data center west")
    });
    let _one_more = publish(&south, "more in south");
    subscriber.sees("south", &["in south", "more in south"]);
    // An unreachable data center causes no push.
    subscriber.hears_nothing();

    west.restart();
    let _again = publish(&west, "in west again");
    // The restored publisher stays listed, here too, while `west` waits for its client to
    // reconnect.
    subscriber.sees("west", &["in west", "in west again"]);
    eventually("all is well again", || health() == "ok");
}
on_one_and_two_cores!(each_center_is_shown_and_one_that_is_lost_stays_as_it_was);

fn whoever_looks_no_further_sees_its_own_center_and_a_center_can_be_taken_back(cores: usize) {
    let [east, west] = ["east", "west"].map(|name| center(name, cores));
    name(&east, "west", &[west.addresses.bolt]);
    let _there = publish(&west, "in west");
    let mut subscriber = Observer::at(&east);
    subscriber.sees("west", &["in west"]);
    let mut near = east.client();
    near.register_ok(&Registration::new(SERVICE, "near").subscribe("dataCenter"));
    assert_eq!(near.list().segment, "east");

    let removed = http::post(east.addresses.meta, "/api/centers/remove?name=west", "");

    assert_eq!(removed.json()["success"], true, "{}", removed.body);
    let _more = publish(&west, "more in west");
    let _here = publish(&east, "in east");
    subscriber.sees("east", &["in east"]);
    assert_eq!(near.list_of(&["in east"]).segment, "east");
    subscriber.hears_nothing();
    eventually("it is no client there any more", || !has_east(&west));
}
on_one_and_two_cores!(whoever_looks_no_further_sees_its_own_center_and_a_center_can_be_taken_back);

/// Writes a bundle of one data center's certificate file and the other's node authority.
fn bundle(own: &Certificates, name: &str, other: &Certificates) -> String {
    let read = |from: &Certificates, name| std::fs::read_to_string(from.file(name));
    let text = [read(own, name), read(other, "nodes-ca.pem")].map(|it| it.expect("a file"));
    let file = own.file(&format!("both-{name}"));
    std::fs::write(&file, text.concat()).expect("a folder of ours");
    file.display().to_string()
}

#[test]
fn a_center_that_lets_in_whom_it_knows_is_followed_with_tls() {
    let [of_east, of_west] = ["east", "west"].map(Certificates::of);
    let options = |name| Options::cores(1).with_nacos().set("node.data_center", name);
    let east = of_east.with_peer_tls("node", options("east"));
    let east = east.set("tls.authority", bundle(&of_east, "nodes-ca.pem", &of_west));
    let known = bundle(&of_west, "clients-ca.pem", &of_east);
    let west = of_west
        .with_client_tls(options("west"))
        .set("tls.client_authority", known);
    let [east, west] = [east, west.set("tls.bolt", "require")].map(Rollcall::with);
    let there = format!("https%3A%2F%2F{}", west.addresses.session);
    let path = format!("/api/centers/add?name=west&servers={there}");
    assert_eq!(
        http::post(east.addresses.meta, &path, "").json()["success"],
        true
    );
    let mut subscriber = Observer::at(&east);

    let put = format!("/v1/services/{SERVICE}/there");
    assert_eq!(http::request(west.nacos(), "PUT", &put, None).status, 200);

    subscriber.sees("west", &["there"]);
    assert!(west.metric("rollcall_tls_connections_total{outcome=\"opened\"}") > 0);
}

#[test]
fn a_center_of_the_configuration_is_followed_wherever_its_servers_go_until_operators_take_it_back()
{
    let west = Cluster::new().set("node.data_center", "west");
    let mut nodes = west.start_all();
    let tells = nodes[0].addresses.session;
    let options = Options::cores(1).set("node.data_center", "east");
    let mut east =
        Rollcall::with(options.set("cluster.data_centers", format!("west=http://{tells}")));
    let mut subscriber = Observer::at(&east);
    eventually("a server takes the other center", || {
        nodes.iter().any(has_east)
    });
    let taken = nodes.iter().position(has_east).expect("it is there");
    let other = (taken + 1) % nodes.len();
    let _there = publish(&nodes[other], "in west");
    subscriber.sees("west", &["in west"]);

    // If the killed node is also the discovery endpoint, its last server list stays in use.
    nodes[taken].kill_now();

    let _more = publish(&nodes[other], "more in west");
    subscriber.sees("west", &["in west", "more in west"]);
    let removed = http::post(east.addresses.meta, "/api/centers/remove?name=west", "");
    assert_eq!(removed.json()["success"], true, "{}", removed.body);
    assert!(east.stop().success());
    east.restart();
    let centers = http::get(east.addresses.meta, "/api/centers").json();
    assert_eq!(centers["others"], serde_json::json!([]));
}

#[test]
fn another_server_of_a_center_takes_the_place_of_one_that_dies() {
    let west = Cluster::new().set("node.data_center", "west");
    // A cluster that reports itself ready survives the loss of a node.
    let mut nodes = west.start_unsettled(|_, options| options);
    let east = center("east", 1);
    let servers: Vec<_> = nodes.iter().map(|node| node.addresses.bolt).collect();
    name(&east, "west", &servers);
    let mut subscriber = Observer::at(&east);
    eventually("a server takes the other center", || {
        nodes.iter().any(has_east)
    });
    let taken = nodes.iter().position(has_east).expect("it is there");
    let other = (taken + 1) % nodes.len();
    let _there = publish(&nodes[other], "in west");
    subscriber.sees("west", &["in west"]);

    nodes[taken].kill_now();

    let _more = publish(&nodes[other], "more in west");
    subscriber.sees("west", &["in west", "more in west"]);
}
