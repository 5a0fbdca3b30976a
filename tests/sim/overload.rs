//! Tests with slow nodes and retrying clients. `--nocapture` shows the figures of each run.

use crate::number_from_env;
use crate::world::{self, OmittedRule, OverloadFault, OverloadPlan};

const ALL_SLOW: OverloadPlan = OverloadPlan { slow_nodes: 3, fault: None };
const ONE_SLOW: OverloadPlan = OverloadPlan { slow_nodes: 1, fault: None };

/// The seed decides how many cores each node has, so the tests start at different ones.
fn holds(plan: OverloadPlan, first_seed: u64) {
    let first = number_from_env("ROLLCALL_SIM_SEED").unwrap_or(first_seed);
    let count = number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(1);
    let failures: Vec<_> = (first..first + count)
        .map(|seed| world::run_overload(seed, plan, None))
        .filter_map(|ran| ran.inspect(|figures| println!("{figures}")).err())
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn three_slow_nodes_keep_half_of_their_capacity() {
    holds(ALL_SLOW, 0);
}

#[test]
fn fast_nodes_do_not_overwhelm_a_slow_one() {
    holds(ONE_SLOW, 2);
}

#[test]
fn two_slow_nodes_take_over_from_a_killed_one() {
    holds(OverloadPlan { fault: Some(OverloadFault::Killed), ..ALL_SLOW }, 4);
}

#[test]
fn a_slow_and_a_fast_node_take_over_from_a_killed_one() {
    holds(OverloadPlan { fault: Some(OverloadFault::Killed), ..ONE_SLOW }, 6);
}

#[test]
fn slow_nodes_remove_a_frozen_one_and_take_over() {
    holds(OverloadPlan { fault: Some(OverloadFault::Frozen), ..ALL_SLOW }, 8);
}

#[test]
fn a_lagging_node_holds_up_only_the_changes_that_need_it() {
    holds(OverloadPlan { slow_nodes: 0, fault: Some(OverloadFault::Lagging) }, 0);
}

#[test]
fn throughput_collapses_without_admission_control() {
    let ran = world::run_overload(1, ALL_SLOW, Some(OmittedRule::AdmissionControlled));
    let failure = ran.expect_err("a check fails");
    println!("{failure}");
    assert!(failure.contains("are answered in time"), "{failure}");
}
