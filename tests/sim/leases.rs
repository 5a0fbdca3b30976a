//! Leases in a cluster: the real lease machines and engines of three session nodes, and one data
//! node. Clients send each request to a random core, while nodes die, stop, stall and lose links.
//!
//! The data node's lists are checked at every tick: a lease is listed and healthy while it is
//! renewed, and is unhealthy and gone in time when it is not. The history must explain each change.

mod clients;
mod faults;
mod node;
mod world;

use world::LeaseWorld;

fn run(seed: u64) {
    if let Err(violation) = LeaseWorld::new(seed).run() {
        panic!("seed {seed}: {violation}");
    }
}

#[test]
fn leases_are_listed_while_renewed_and_gone_in_time() {
    let first = crate::number_from_env("ROLLCALL_SIM_SEED").unwrap_or(0);
    let count = crate::number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(10);
    (0..count).for_each(|offset| run(first.wrapping_add(offset)));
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
