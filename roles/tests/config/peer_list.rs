//! With the variables of the container image, the list of meta nodes and the secret are enough for a cluster.

use rollcall_base::config::{Config, ConfigErrors};

use super::variable;

const DOCKERFILE: &str = include_str!("../../../tuning/container/Dockerfile");
const PEERS: &str = "rollcall-0.peers.invalid,rollcall-1.peers.invalid,rollcall-10.peers.invalid";

fn in_image(name: &str, peers: &str, more: &[(&str, &str)]) -> Result<Config, ConfigErrors> {
    let words = DOCKERFILE.split_whitespace().filter(|it| it.starts_with("ROLLCALL__"));
    let own = [
        ("ROLLCALL__NODE__NAME", name),
        ("ROLLCALL__CLUSTER__META", peers),
        ("ROLLCALL__CLUSTER__SECRET", "correct-horse-battery"),
    ];
    let all = words.filter_map(|it| it.split_once('=')).chain(own).chain(more.iter().copied());
    Config::load(None, all.map(|(name, value)| variable(name, value)), [])
}

#[test]
fn a_node_finds_its_entry_by_name_before_any_name_resolves() {
    for name in ["rollcall-1", "rollcall-1.peers.invalid"] {
        let config = in_image(name, PEERS, &[]).expect("valid");

        assert_eq!(config.cluster.listen.to_string(), "0.0.0.0:9614");
        assert_eq!(config.cluster.advertised(), "rollcall-1.peers.invalid:9614");
        assert_eq!(config.cluster.others().count(), 2);
        assert!(!config.to_string().contains("horse"));
    }
}

#[test]
fn with_automatic_roles_only_a_listed_node_is_a_meta_node() {
    for (name, roles) in [("rollcall-1", "session,data,meta"), ("rollcall-3", "session,data")] {
        let host = format!("{name}.peers.invalid");
        let more = [("ROLLCALL__NODE__ROLES", "auto"), ("ROLLCALL__CLUSTER__ADVERTISE", &host)];
        let config = in_image(name, PEERS, &more).expect("valid");

        assert_eq!(config.node.roles.to_string(), roles);
    }
}

#[test]
fn a_node_with_another_name_finds_its_entry_by_address() {
    let config = in_image("3f2a", "192.0.2.1,127.0.0.1,192.0.2.3", &[]).expect("valid");
    let absent = in_image("192", "192.0.2.1,198.51.100.1", &[]).expect_err("not in the list");

    assert_eq!(config.cluster.advertised(), "127.0.0.1:9614");
    assert!(absent.to_string().contains("this node's name (192)"), "{absent}");
}

#[test]
fn clients_need_keys_until_the_operator_opens_a_port() {
    let closed = in_image("rollcall-0", PEERS, &[]).expect("valid");
    let open =
        in_image("rollcall-0", PEERS, &[("ROLLCALL__ACCESS__OPEN", "bolt,nacos")]).expect("valid");

    assert!(closed.access.requires_keys() && closed.input_warnings.len() == 1);
    assert!(!open.access.requires_keys() && open.input_warnings.is_empty());
}
