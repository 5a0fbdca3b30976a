//! Leases in a cluster: the real lease machines and engines of three session nodes, and one data
//! node. Clients send each request to a random core, while nodes die, stop, stall, lose links
//! and return from partitions.
//!
//! The data node's lists are checked at every tick: a lease is listed and healthy while it is
//! renewed, and is unhealthy and gone in time when it is not. The history must explain each change.

mod clients;
mod faults;
mod node;
mod world;

use world::LeaseWorld;

/// The violated invariant, if there is one.
fn run(seed: u64) -> Option<String> {
    let violation = LeaseWorld::new(seed).run().err()?;
    Some(format!("seed {seed}: {violation}"))
}

#[test]
fn leases_are_listed_while_renewed_and_gone_in_time() {
    let first = crate::number_from_env("ROLLCALL_SIM_SEED").unwrap_or(0);
    let count = crate::number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(10);
    let failures: Vec<_> = (0..count)
        .filter_map(|offset| run(first.wrapping_add(offset)))
        .collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn without_offers_a_lease_is_lost_with_its_home() {
    let fails = |seed| {
        let mut world = LeaseWorld::new(seed);
        world.drops_offers = true;
        world.run().is_err()
    };

    assert!((0..12).any(fails));
}
