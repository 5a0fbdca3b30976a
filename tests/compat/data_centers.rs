//! Multiple data centers, with third-party clients.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_tests::{
    ONE_OF_EACH, Options, RawClient, Registration, Rollcall, SimClient, cpu, http,
};

const SERVICE: &str = "everywhere";
/// SOFARegistry clients fetch the list of available segments (data centers) every 30 s.
const SEGMENTS_ASKED_EVERY: Duration = Duration::from_secs(35);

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

fn publish(node: &Rollcall, text: &str) -> RawClient {
    let mut publisher = node.client();
    let registration = Registration::new(SERVICE, text);
    publisher.register_ok(&registration.publish(Some(&[text.into()])));
    publisher
}

#[test]
fn third_party_clients_keep_a_merged_list_of_all_data_centers() {
    let [east, west] = ["east", "west"].map(|name| center(name, 1));
    name(&east, "west", &[west.addresses.bolt]);
    let (_here, _there) = (publish(&east, "in east"), publish(&west, "in west"));
    let mut clients = ONE_OF_EACH.map(|kind| SimClient::connected_to(kind, &east));

    for client in &mut clients {
        client.subscribe("all", SERVICE, "global");
        client.lists_until_strings("all", &["in east", "in west"]);
    }

    // After this wait, every client has fetched the available segments.
    cpu::release();
    let meanwhile = clients[0].lists_during("all", SEGMENTS_ASKED_EVERY);
    assert!(meanwhile.iter().all(|seen| seen.strings().len() == 2));
    let _more = publish(&west, "more in west");
    for client in &mut clients {
        client.lists_until_strings("all", &["in east", "in west", "more in west"]);
    }
}
