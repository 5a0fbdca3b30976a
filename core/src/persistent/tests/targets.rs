//! Probes of host names, and of a port that the check of a cluster names.

use std::num::NonZeroU16;

use rollcall_protocol::nacos::settings::InstanceCheck;

use super::{AT, Node, check, local_to, register};
use crate::limits;
use crate::persistent::Author;

const LOOKUP: &str = "Resolve(\"db\")";

impl Node {
    /// A node that has looked up the name of its instance `db:80`.
    fn with_name(addresses: &[&str]) -> Self {
        let mut node = Self::default();
        node.store(&Author::default(), &register("db:80"));
        assert_eq!(node.round(), [LOOKUP]);
        node.resolve(addresses);
        node
    }

    fn resolve(&mut self, addresses: &[&str]) {
        let addresses = addresses.iter().map(|it| it.parse().unwrap()).collect();
        self.listing.on_resolved(self.core.now, "db", addresses);
    }

    /// The next probes, and the changes of health that they cause. Further lookups fail.
    fn probes(&mut self, count: usize) -> Vec<String> {
        let mut seen = Vec::new();
        for _ in 0..4 * count {
            if seen.len() < count {
                let effects = self.round();
                if effects.iter().any(|it| it == LOOKUP) {
                    self.resolve(&[]);
                }
                seen.extend(effects.into_iter().filter(|it| it != LOOKUP).chain(self.effects()));
            }
        }
        seen
    }
}

#[test]
fn a_host_name_is_unhealthy_when_all_its_allowed_addresses_fail_although_dns_fails_too() {
    let mut node = Node::with_name(&["10.0.0.2", "127.0.0.1", "10.0.0.1"]);

    let mut expected = ["probe 10.0.0.1:80", "probe 10.0.0.2:80"].repeat(3);
    expected.push("healthy false");
    assert_eq!(node.probes(expected.len()), expected);
}

#[test]
fn a_host_name_is_not_probed_at_a_forbidden_address_or_without_one() {
    assert_eq!(Node::with_name(&["127.0.0.1"]).round(), ["healthy true", "skip db:80"]);
    assert_eq!(Node::with_name(&[]).round(), ["skip db:80"], "it keeps its health");
}

#[test]
fn only_a_few_lookups_run_at_a_time() {
    let mut node = Node::default();
    for number in 0..=limits::PROBED_NAME_LOOKUPS_MAX {
        node.store(&Author::default(), &register(&format!("db{number}:80")));
    }

    assert_eq!(node.round().len(), limits::PROBED_NAME_LOOKUPS_MAX);
    assert_eq!(node.round(), [""; 0]);
    node.listing.on_resolved(node.core.now, "db0", Vec::new());
    assert_eq!(node.effects().len(), 1);
}

#[test]
fn the_port_of_a_check_is_probed_where_its_author_may_probe() {
    let mut node = Node::default();
    node.store(&Author::default(), &register(AT));
    node.store(&local_to(1), &register("127.0.0.1:80"));
    let at_other_port = check(InstanceCheck::Tcp { port: NonZeroU16::new(81) });

    node.store(&Author::default(), &at_other_port);
    assert_eq!(node.round(), ["probe 10.0.0.7:81", "probe 127.0.0.1:80"]);
    node.store(&local_to(1), &at_other_port);
    assert_eq!(node.round(), ["probe 10.0.0.7:81", "probe 127.0.0.1:81"]);
}
