//! Several data centers, with third-party clients.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_tests::{Client, ONE_OF_EACH, Options, RawClient, Registration, Rollcall, cpu, http};

const SERVICE: &str = "everywhere";
/// Published clients ask every 30 s whose lists they may show.
const SEGMENTS_ASKED_EVERY: Duration = Duration::from_secs(35);

/// A node that is all there is of its data center.
fn center(name: &str, cores: usize) -> Rollcall {
    Rollcall::with(Options::cores(cores).set("node.data_center", name))
}

/// Operators of one center name another.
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
    publisher.register_well(&registration.publish(Some(&[text.into()])));
    publisher
}

#[test]
fn published_clients_show_all_centers_together_and_go_on_to_do_so() {
    let [east, west] = ["east", "west"].map(|name| center(name, 1));
    name(&east, "west", &[west.addresses.bolt]);
    let (_here, _there) = (publish(&east, "in east"), publish(&west, "in west"));
    let mut clients = ONE_OF_EACH.map(|kind| Client::of(kind, &east));

    for client in &mut clients {
        client.subscribe("all", SERVICE, "global");
        client.lists_until_strings("all", &["in east", "in west"]);
    }

    // By then all of them know which centers they may show.
    cpu::release();
    let meanwhile = clients[0].lists_during("all", SEGMENTS_ASKED_EVERY);
    assert!(meanwhile.iter().all(|seen| seen.strings().len() == 2));
    let _more = publish(&west, "more in west");
    for client in &mut clients {
        client.lists_until_strings("all", &["in east", "in west", "more in west"]);
    }
}
