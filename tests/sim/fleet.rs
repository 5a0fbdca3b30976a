//! Tests with the clients of all protocols, and the faults that their checks must find.

use crate::number_from_env;
use crate::world::{self, OmittedRule, OutageKind, Scenario};

fn holds(count: u64, has_it: fn(Scenario) -> bool, run: fn(u64) -> Result<(), String>) {
    let first = number_from_env("ROLLCALL_SIM_SEED").unwrap_or(0);
    let count = number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(count) as usize;
    let seeds = (first..).filter(|&seed| has_it(Scenario::of(seed)));
    let failures: Vec<_> = seeds
        .take(count)
        .filter_map(|seed| run(seed).err())
        .inspect(|it| println!("{it}"))
        .collect();
    assert_eq!(failures.len(), 0, "each failure is printed above with its seed");
}

#[test]
fn every_kind_of_client_is_served_under_all_faults() {
    holds(40, |it| it.has_fleet, |seed| world::run(seed, None).map(drop));
}

#[test]
fn instances_are_listed_while_they_live_and_gone_in_time() {
    holds(4, |_| true, |seed| world::run_drills(seed, None));
}

#[test]
fn every_guarantee_holds_with_paced_pushes() {
    holds(40, |it| it.is_paced, |seed| world::run(seed, None).map(drop));
}

#[test]
fn a_third_of_the_seeds_have_three_nodes_with_nacos_clients_and_a_tenth_have_paced_lists() {
    const SEEDS: usize = 10_000;
    for first in [0, 1_000_000, u64::MAX / 2] {
        let worlds = || (first..).take(SEEDS).map(Scenario::of);
        assert!(3 * worlds().filter(|it| it.nodes == 3 && it.has_fleet).count() >= SEEDS);
        assert!(10 * worlds().filter(|it| it.is_paced).count() >= SEEDS);
    }
}

fn seeds_with_keys() -> impl Iterator<Item = u64> {
    (0..).filter(|&seed| Scenario::of(seed).has_keys)
}

#[test]
fn the_seeds_reach_keys_limits_probes_balancing_and_admission() {
    let seeds = seeds_with_keys().filter(|&seed| Scenario::of(seed).has_balancing).take(12);
    let runs = Vec::from_iter(seeds.map(|seed| world::run(seed, None).expect("it holds").coverage));

    assert!(runs.iter().any(|it| it.revocations > 0));
    assert!(runs.iter().any(|it| it.limited_requests > 0));
    assert!(runs.iter().any(|it| it.probes > 0));
    assert!(runs.iter().any(|it| it.has_balanced));
    assert!(runs.iter().any(|it| it.redirects > 0));
    assert!(runs.iter().any(|it| it.delayed_requests > 0));
    assert!(runs.iter().any(|it| it.reads_by_percentage > 0));
}

fn worlds_with_keys_find(rule: OmittedRule, symptom: &str) {
    assert_found(
        seeds_with_keys().take(50).filter_map(|seed| world::run(seed, Some(rule)).err()),
        symptom,
    );
}

#[test]
fn a_core_that_does_not_reload_its_keys_keeps_a_revoked_client() {
    worlds_with_keys_find(OmittedRule::KeysReloaded, "listed without its key");
}

#[test]
fn a_leaked_permit_locks_an_address_out() {
    worlds_with_keys_find(OmittedRule::PermitsReleased, "missing although it has its key");
}

#[test]
fn without_probes_a_dead_instance_stays_healthy() {
    for rule in [
        OmittedRule::InstancesProbed,
        OmittedRule::HostNamesResolved,
        OmittedRule::CheckPortsProbed,
    ] {
        worlds_with_keys_find(rule, "has the wrong health");
    }
}

fn seeds_with_queriers() -> impl Iterator<Item = u64> {
    (0..).filter(|&seed| Scenario::of(seed).has_queriers && Scenario::of(seed).nodes >= 3)
}

#[test]
fn queries_meet_current_and_outdated_copies() {
    let runs = seeds_with_queriers().take(12).map(|seed| world::run(seed, None).expect("it holds"));
    let counts = Vec::from_iter(runs.map(|it| it.coverage.checked_copies));

    assert!((0..2).all(|kind| counts.iter().any(|it| it[kind] > 0)), "{counts:?}");
}

#[test]
fn a_copy_that_its_owner_does_not_check_misses_a_confirmed_change() {
    let rule = Some(OmittedRule::CopiesChecked);
    let failures = seeds_with_queriers().take(100).filter_map(|seed| world::run(seed, rule).err());
    assert_found(failures, "misses revision");
}

fn assert_found(failures: impl Iterator<Item = String>, symptom: &str) {
    let found = failures.inspect(|it| println!("{it}")).find(|it| it.contains(symptom));
    assert!(found.is_some(), "no run shows: {symptom}");
}

fn drills_find(rule: OmittedRule, symptom: &str) {
    assert_found((0..100).filter_map(|seed| world::run_drills(seed, Some(rule)).err()), symptom);
}

/// Few worlds show these symptoms, so the search starts at a known seed.
fn cut_off_nodes_find(rule: OmittedRule, known_seed: u64, symptom: &str) {
    let is_cut_off =
        |it: Scenario| it.has_fleet && it.nodes <= 3 && it.outage == Some(OutageKind::CutOff);
    let seeds = (known_seed..).filter(|&seed| is_cut_off(Scenario::of(seed))).take(300);
    assert_found(seeds.filter_map(|seed| world::run(seed, Some(rule)).err()), symptom);
}

#[test]
fn a_call_without_its_service_gets_another_list() {
    drills_find(OmittedRule::CallsKeyedByService, "gets another service");
}

#[test]
fn without_a_repeated_push_a_java_cache_stays_stale() {
    drills_find(OmittedRule::PushesRepeated, "Java2 cache is wrong");
}

#[test]
fn python_never_returns_if_a_health_check_without_a_stream_gets_301() {
    drills_find(OmittedRule::HealthCheckNeedsStream, "Python");
}

#[test]
fn go_gives_up_its_subscriptions_after_an_error_response() {
    let is_fit = |it: Scenario| it.has_fleet && world::is_fit_for_power_losses(it);
    let seeds = (0..).filter(|&seed| is_fit(Scenario::basic(seed))).take(100);
    let rule = Some(OmittedRule::MissingListIsTyped);
    assert_found(
        seeds.filter_map(|seed| world::run_power_losses(seed, rule).err()),
        "Go22 cache is wrong",
    );
}

#[test]
fn heartbeats_at_a_cut_off_node_make_instances_flap() {
    cut_off_nodes_find(OmittedRule::HeartbeatsSentOn, 2_538, "instance is dropped");
}

#[test]
fn a_node_that_is_behind_takes_a_listener_back() {
    cut_off_nodes_find(OmittedRule::ListenersSpared, 900, "goes back");
}

fn soak_seeds_hold(seeds: &[u64]) {
    for &seed in seeds {
        crate::world_holds(Scenario::unshaped(seed), seed);
    }
}

fn seeds_hold(seeds: &[u64]) {
    for &seed in seeds {
        assert_eq!(world::run_basic(seed, None).map(drop), Ok(()));
    }
}

#[test]
fn the_end_of_a_restart_grace_period_leaves_live_claims() {
    seeds_hold(&[5_076, 101_793]);
}

#[test]
fn a_persistent_instance_stays_when_a_node_restarts_with_an_earlier_clock() {
    seeds_hold(&[3_595, 101_053]);
}

#[test]
fn a_hidden_held_claim_ends_after_a_takeover() {
    seeds_hold(&[3_238]);
}

#[test]
fn a_lease_outlasts_the_heartbeats_that_went_to_a_lost_node() {
    seeds_hold(&[3_551, 5_482, 100_621, 101_333, 105_156]);
}

#[test]
fn a_handover_that_is_resent_ends_no_grace_period() {
    seeds_hold(&[200_174, 302_546]);
}

#[test]
fn an_unready_node_holds_no_client_until_its_lease_expires() {
    seeds_hold(&[11_600]);
}

#[test]
fn a_deregistration_in_the_middle_of_a_failover_is_final() {
    for seed in
        [6, 37, 53, 112, 124, 145, 209, 503, 707, 15_655, 60_087, 61_425, 71_443, 52_000_759]
    {
        assert_eq!(world::run_drills(seed, None), Ok(()));
    }
}

#[test]
fn a_late_deregistration_spares_a_client_that_has_registered_again() {
    seeds_hold(&[4_551, 7_296, 26_287, 42_026]);
}

#[test]
fn what_registers_at_a_cut_off_node_and_deregisters_elsewhere_stays_gone() {
    for seed in [69, 82, 202, 234, 239, 48_581, 60_650, 60_651, 60_822] {
        assert_eq!(world::run_drills(seed, None), Ok(()));
    }
}

#[test]
fn a_registration_or_offer_that_a_partition_has_delayed_revives_nothing() {
    for seed in [34_441, 36_360] {
        assert_eq!(world::run_drills(seed, None), Ok(()));
    }
}

#[test]
fn the_history_omits_the_changes_of_a_deposed_owner() {
    assert_eq!(world::run_drills(22_422, None), Ok(()));
}

#[test]
fn a_half_open_connection_revives_nothing_after_the_only_copy_is_killed() {
    seeds_hold(&[30_402, 38_179]);
}

#[test]
fn the_wait_for_an_absent_replica_does_not_restart_at_a_third_owner() {
    seeds_hold(&[3_236]);
}

#[test]
fn an_unreachable_leader_does_not_remove_its_peers_in_turn() {
    seeds_hold(&[23_872]);
}

#[test]
fn a_lost_claim_from_a_fast_clock_does_not_hide_its_replacement() {
    seeds_hold(&[500_009, 500_035, 500_096, 500_391]);
}

#[test]
fn bolt_clients_get_the_time_to_notice_a_silent_node() {
    holds(4, |_| true, world::run_silent_loss);
}

#[test]
fn a_failover_pushes_at_most_two_lists_and_only_to_moved_subscribers() {
    holds(4, |_| true, world::run_late_moves);
}

#[test]
fn python_registers_again_after_leaving_a_wiped_cluster() {
    seeds_hold(&[7_400_678]);
}

#[test]
fn a_registration_that_a_stalled_core_reads_late_does_not_hide_a_later_one() {
    soak_seeds_hold(&[31_000_678]);
}

#[test]
fn a_stopping_home_withdraws_a_persistent_instance_that_is_removed() {
    soak_seeds_hold(&[37_036_152]);
}

#[test]
fn no_healthy_node_is_removed_for_a_peer_that_has_just_resumed() {
    soak_seeds_hold(&[33_001_607, 37_009_604, 37_018_678]);
}

#[test]
fn a_provider_stays_listed_while_its_next_node_has_broken_links() {
    soak_seeds_hold(&[37_017_814, 37_021_917, 44_000_997]);
}

#[test]
fn go_takes_a_change_after_a_refresh_by_a_clock_that_was_ahead() {
    soak_seeds_hold(&[36_016_692]);
}

#[test]
fn a_restarted_leader_keeps_the_number_of_copies_while_a_meta_node_is_absent() {
    soak_seeds_hold(&[38_007_896]);
}

#[test]
fn the_successor_of_a_deposed_owner_keeps_all_lists_right() {
    soak_seeds_hold(&[36_008_181, 37_005_755, 39_000_729, 39_010_585, 42_002_249]);
}

#[test]
fn the_leader_stays_a_member_while_it_removes_dead_nodes_one_at_a_time() {
    assert_eq!(world::run_power_losses(39_013_272, None).map(drop), Ok(()));
}

#[test]
fn a_lease_stays_listed_when_a_full_node_refuses_its_change() {
    soak_seeds_hold(&[58_006_781]);
}

#[test]
fn a_deregistration_that_reaches_only_the_next_owner_spares_a_later_lease() {
    soak_seeds_hold(&[59_002_921]);
}

#[test]
fn a_refused_call_changes_no_list() {
    holds(8, |_| true, world::run_refusals);
    holds(4, |_| true, world::run_partial_refusals);
}

#[test]
fn batches_with_unchanged_instances_survive_cut_links_and_a_failover() {
    holds(4, |_| true, world::run_batch_faults);
}

#[test]
fn calls_are_answered_when_a_deregistration_meets_a_refused_claim() {
    for seed in [39, 64, 96, 141] {
        assert_eq!(world::run_refusals(seed), Ok(()));
    }
}

#[test]
fn refusals_in_flight_count_as_no_divergence() {
    soak_seeds_hold(&[59_003_335]);
}

#[test]
fn the_end_of_a_deregistered_claim_spares_the_next_registration() {
    crate::world_holds(Scenario::of(77_001_825), 77_001_825);
}

#[test]
fn a_lease_has_the_last_of_several_quick_changes() {
    seeds_hold(&[4_227, 4_670, 4_960, 5_141, 9_193, 9_869, 11_184]);
    soak_seeds_hold(&[60_017_935]);
    for seed in [91_001_147, 91_001_459] {
        crate::world_holds(Scenario::of(seed), seed);
    }
}

#[test]
fn no_list_is_requested_again_for_a_service_that_is_dropped() {
    crate::world_holds(Scenario::of(93_001_465), 93_001_465);
}

#[test]
fn rare_sequences_of_faults_stay_within_the_known_limits() {
    soak_seeds_hold(&[
        39_014_894, 40_003_592, 40_013_537, 41_007_369, 41_016_545, 41_016_701, 41_020_414,
        42_007_489, 44_006_094, 45_010_461, 51_001_207, 53_000_976, 53_003_487, 53_005_573,
        54_001_750, 55_001_468, 55_006_667, 56_010_080, 56_018_386, 60_017_984,
    ]);
}

#[test]
fn a_key_that_returns_at_once_is_accepted() {
    soak_seeds_hold(&[2_830_000_856, 2_830_001_492]);
}

#[test]
fn a_held_write_replaces_what_the_journals_had() {
    soak_seeds_hold(&[2_830_001_006, 2_830_008_442]);
}

#[test]
fn a_registration_follows_a_deregistration_at_another_isolated_node() {
    soak_seeds_hold(&[2_820_000_423]);
}

#[test]
fn a_held_write_replaces_an_earlier_one_behind_the_partition() {
    soak_seeds_hold(&[2_850_001_630]);
}

#[test]
fn a_change_that_has_waited_for_a_stall_replaces_the_claim_of_a_closed_connection() {
    soak_seeds_hold(&[2_820_001_040]);
}

#[test]
fn a_provider_stays_while_its_requests_reach_nodes_that_were_removed() {
    soak_seeds_hold(&[2_830_002_080, 2_830_007_971, 2_830_008_716]);
}

#[test]
fn versions_keep_rising_if_only_a_damaged_copy_returns_in_time() {
    let ran = crate::world::run_power_losses(2_830_000_710, None);
    ran.unwrap_or_else(|what| panic!("{what}"));
}

#[test]
fn an_interrupted_write_replaces_no_later_one() {
    let ran = crate::world::run_lease_faults(2_870_002_069, None);
    ran.unwrap_or_else(|what| panic!("{what}"));
}

#[test]
fn heartbeats_that_wait_for_a_takeover_postpone_no_grace_period() {
    let ran = crate::world::run_power_losses(2_870_001_154, None);
    ran.unwrap_or_else(|what| panic!("{what}"));
}
