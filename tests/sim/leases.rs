//! Tests of leases under faults, and the omitted rules that their checks must find.

use crate::number_from_env;
use crate::world::LeaseStep::{Block, CutOff, End, Kill, Pause, Put, RefusedPut, Wait};
use crate::world::{self, LeaseStep, OmittedRule};

const THREE: &str = "a0 a0 a0";
const FIVE: &str = "a0 a0 a0 a0 a0";

#[test]
fn no_lease_returns_is_undone_or_is_dropped() {
    let first = number_from_env("ROLLCALL_SIM_SEED").unwrap_or(0);
    let seeds = first..first + number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(8);
    let failures = seeds.filter_map(|seed| world::run_lease_faults(seed, None).err());
    assert_eq!(failures.inspect(|it| println!("{it}")).count(), 0, "each is printed above");
}

fn holds(shape: &str, steps: &[LeaseStep]) {
    assert_eq!(world::run_lease_schedule(shape, steps, None), Ok(()));
}

#[test]
fn a_deregistration_at_the_majority_stays_however_long_two_nodes_are_cut_off() {
    for (side, ms) in [(&[3, 4], 40_000), (&[0, 1], 400_000)] {
        holds(
            FIVE,
            &[Put(3), Wait(1_000), CutOff(side, ms), Wait(30_000), End(2), Wait(ms - 30_000)],
        );
    }
}

#[test]
fn a_change_outlasts_its_node_if_that_has_just_lost_a_link() {
    holds(THREE, &[Put(2), Wait(5_000), Block(2, 1, 5_000), Wait(100), Put(2), Kill(2, 20_000)]);
}

#[test]
fn the_later_of_two_changes_stays_although_the_clock_of_its_node_is_behind() {
    holds(THREE, &[Put(0), Block(1, 2, 5_000), Put(1), Wait(1_100), Put(2), Wait(5_000)]);
}

#[test]
fn an_owner_that_was_cut_off_undoes_no_change_although_its_successor_has_restarted() {
    let cut_off = [Put(0), Wait(4_000), CutOff(&[0], 24_000), Wait(11_000)];
    holds(FIVE, &[&cut_off[..], &[Put(2), Wait(4_500), Kill(1, 4_000), Wait(9_000)]].concat());
}

#[test]
fn a_node_that_is_cut_off_confirms_no_change_that_would_end_with_it() {
    let cut_off = [Put(0), Wait(1_000), CutOff(&[2], 40_000), Wait(8_000), Put(0), Wait(22_000)];
    holds(THREE, &[&cut_off[..], &[RefusedPut(2), Put(1), Kill(2, 12_000), Wait(12_000)]].concat());
}

#[test]
fn a_node_that_is_cut_off_undoes_no_later_change_with_one_that_it_holds() {
    let cut_off = [Put(0), Wait(1_000), CutOff(&[2], 30_000), Wait(9_000)];
    holds(THREE, &[&cut_off[..], &[RefusedPut(2), Put(1), Put(0), Wait(21_000)]].concat());
}

/// The search starts at a known seed, because few show some of the symptoms.
fn finds(rule: OmittedRule, known_seed: u64) {
    let mut failures = (known_seed..known_seed + 300)
        .filter_map(|seed| world::run_lease_faults(seed, Some(rule)).err());
    let found = failures.find(|failure| failure.contains("a lease "));
    println!("{}", found.unwrap_or_else(|| panic!("no run shows the omission of {rule:?}")));
}

/// Checks that a schedule holds, but not without this rule.
fn needs(rule: OmittedRule, shape: &str, steps: &[LeaseStep], symptom: &str) {
    holds(shape, steps);
    let verdict = world::run_lease_schedule(shape, steps, Some(rule));
    assert!(verdict.as_ref().is_err_and(|it| it.contains(symptom)), "{verdict:?}");
}

#[test]
fn without_tickets_a_late_write_undoes_a_later_one() {
    finds(OmittedRule::LeaseTickets, 0);
}

#[test]
fn a_stored_write_that_counts_as_new_undoes_a_later_one() {
    finds(OmittedRule::StoredWritesKeepTickets, 0);
}

#[test]
fn a_stale_write_that_is_repeated_without_its_client_undoes_a_later_one() {
    finds(OmittedRule::RetryNeedsClient, 0);
}

#[test]
fn without_a_floor_a_deregistered_lease_returns() {
    finds(OmittedRule::LeaseFloor, 9);
}

#[test]
fn a_ticket_from_the_slot_table_lets_a_late_write_undo_a_later_one() {
    finds(OmittedRule::TicketsFromOwner, 152);
}

#[test]
fn without_an_outbox_a_write_is_lost_with_the_first_replica() {
    let lagging = [Put(3), Wait(1_000), Block(0, 2, 5_000), Put(3), Pause(3_000)];
    let steps = [
        &lagging[..],
        &[Kill(0, 40_000), Kill(1, 40_000), Wait(2_000), Pause(9_000), Wait(40_000)],
    ]
    .concat();
    needs(OmittedRule::ConfirmedWritesKept, FIVE, &steps, "a lease is undone");
}

#[test]
fn the_writes_of_a_last_node_are_lost_unless_it_sends_them() {
    finds(OmittedRule::HeldWritesSent, 0);
}

#[test]
fn a_new_owner_that_counts_from_the_last_write_drops_a_living_lease() {
    let steps = [Put(2), Wait(21_500), Pause(13_000), Kill(0, 20_000), Wait(20_000)];
    needs(OmittedRule::GraceAfterFailover, THREE, &steps, "a lease is dropped");
}
