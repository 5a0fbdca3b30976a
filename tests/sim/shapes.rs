//! Scripted outages of five nodes and of separate tiers, and the share of such worlds among the seeds.

use crate::number_from_env;
use crate::world::{self, OutageKind, Scenario};

const FIVE_NODES: &str = "a0 a0 a0 a0 a0";
/// Three zones, of which the first has two of the four data nodes.
const TIERS: &str = "m0 m1 m2 d0 d0 d1 d2 s0 s1 s2";

/// The seed decides only the timing, and where each client starts.
fn holds(count: u64, run: impl Fn(u64) -> Result<(), String>) {
    let first = number_from_env("ROLLCALL_SIM_SEED").unwrap_or(0);
    let count = number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(count);
    let failures = Vec::from_iter((first..first + count).filter_map(|seed| run(seed).err()));
    assert!(failures.is_empty(), "{failures:#?}");
}

fn survives_partition(shape: &str, side: &[usize]) {
    holds(2, |seed| world::run_group_outage(seed, shape, OutageKind::Partition, Some(side)));
}

fn survives(shape: &str, kind: OutageKind) {
    holds(2, |seed| world::run_group_outage(seed, shape, kind, None));
}

#[test]
fn clients_leave_a_zone_that_is_cut_off_with_half_of_the_slots() {
    survives_partition(TIERS, &[0, 3, 4, 7]);
}

#[test]
fn clients_pass_two_nodes_that_are_cut_off_together() {
    survives_partition(FIVE_NODES, &[0, 1]);
}

#[test]
fn clients_pass_five_nodes_that_are_cut_off_with_most_slots() {
    survives_partition("a0 a0 a1 w1 w1 w1 w1", &[2, 3, 4, 5, 6]);
}

#[test]
fn lists_outlast_a_partition_between_the_session_tier_and_the_rest() {
    survives_partition(TIERS, &[7, 8, 9]);
}

#[test]
fn clients_follow_the_data_tier_when_it_is_cut_off_from_the_leader() {
    survives_partition("m0 d1 d1 s0 s1", &[1, 2, 4]);
}

#[test]
fn the_follower_of_a_leader_without_a_majority_serves_in_degraded_mode() {
    survives(FIVE_NODES, OutageKind::LeaderWithoutMajority);
}

#[test]
fn an_outage_of_the_meta_tier_disturbs_no_client() {
    survives(TIERS, OutageKind::MetaTierDown);
}

#[test]
fn session_nodes_serve_in_degraded_mode_without_the_data_tier() {
    survives(TIERS, OutageKind::DataTierDown);
}

#[test]
fn providers_and_long_leases_outlast_an_outage_of_the_session_tier() {
    survives(TIERS, OutageKind::SessionTierDown);
}

#[test]
fn a_long_lease_outlasts_an_outage_of_all_nodes() {
    survives(FIVE_NODES, OutageKind::SessionTierDown);
}

#[test]
fn a_confirmed_change_outranks_the_claim_of_a_lost_node_whose_clock_is_ahead() {
    holds(6, |seed| world::run_skewed_move(seed, &[0]));
}

#[test]
fn a_change_at_a_node_whose_clock_is_behind_outranks_the_claim_of_a_lost_node() {
    holds(6, |seed| world::run_skewed_move(seed, &[0, 2]));
}

#[test]
fn what_deregisters_at_the_last_node_stays_away_when_the_others_return() {
    holds(12, world::run_last_node);
}

#[test]
fn a_deregistration_ends_the_override_that_was_meant_for_its_instance() {
    for shape in ["a0 a0 a0", TIERS] {
        holds(1, |seed| world::run_override_ends(seed, shape));
    }
}

#[test]
fn full_nodes_answer_lookups_and_mark_silent_leases_unhealthy() {
    for shape in ["a0", "a0 a0 a0", TIERS] {
        holds(2, |seed| world::run_full_budget(seed, shape));
    }
}

fn seeds_hold(seeds: &[u64]) {
    for &seed in seeds {
        crate::world_holds(Scenario::of(seed), seed);
    }
}

#[test]
fn a_confirmed_change_outranks_the_claim_of_a_closed_connection_and_survives_a_clock_jump() {
    seeds_hold(&[28_210_223, 28_211_520]);
}

#[test]
fn a_lease_stays_listed_while_a_node_rejoins() {
    seeds_hold(&[28_210_837, 28_213_225]);
}

#[test]
fn a_provider_that_has_moved_just_before_an_isolation_stays_in_its_lists() {
    seeds_hold(&[2_194]);
}

#[test]
fn a_deregistration_that_has_waited_for_a_partition_spares_a_later_registration() {
    seeds_hold(&[28_218_233]);
}

#[test]
fn an_isolated_node_waits_for_a_copy_that_is_slow_or_withheld() {
    seeds_hold(&[28_211_062, 28_217_586]);
}

#[test]
fn a_degraded_list_waits_for_the_providers_of_a_node_that_rejoins_later() {
    seeds_hold(&[91_000_334, 91_008_317]);
}

#[test]
fn two_fifths_of_the_seeds_have_five_nodes_or_more_in_all_shapes() {
    const SEEDS: usize = 10_000;
    for first in [0, 1_000_000, u64::MAX / 2] {
        let worlds = (first..).take(SEEDS).map(Scenario::of);
        let large = Vec::from_iter(worlds.filter(|it| it.nodes >= 5));
        assert!(5 * large.len() >= 2 * SEEDS, "{}", large.len());
        for (meta_nodes, has_tiers) in
            [1, 3, 5].into_iter().flat_map(|it| [(it, false), (it, true)])
        {
            assert!(large.iter().any(|it| {
                (it.nodes, it.meta_nodes) == (12, meta_nodes)
                    && it.shape.is_some_and(|shape| shape.has_tiers() == has_tiers)
            }));
        }
    }
}
