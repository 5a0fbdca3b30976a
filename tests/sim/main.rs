//! Deterministic simulation of the production worker. A seed decides what is lost, delayed, duplicated or
//! disconnected, and invariants are checked at every tick. A failure prints its seed, and the same
//! seed fails the same way.

mod consensus;
mod disk;
mod fleet;
mod leases;
mod model_log;
mod overload;
mod random;
mod shapes;
mod sites;
mod soak;
mod world;

use std::num::NonZero;
use std::thread;
use std::time::Duration;

use rollcall_core::data::journal::Durability;
use rollcall_protocol::support::tables::Seed;

use random::Random;
use soak::Soak;
use world::churn::crash_points::{self, CrashScenario};
use world::churn::{PlantedBug, WorldSize, crashes, script, workload};
use world::{INTERVAL, OmittedRule, OutageKind, Scenario};

const SIZES: [WorldSize; 6] =
    [size(1, 1), size(1, 2), size(1, 5), size(2, 1), size(2, 2), size(3, 2)];
/// The seeds that run at every size.
const SEEDS: [u64; 4] = [1, 2, 3, 4];

const fn size(nodes: usize, cores: u16) -> WorldSize {
    WorldSize { nodes, cores }
}

/// Reads a number from an environment variable.
fn number_from_env(variable: &str) -> Option<u64> {
    let number = std::env::var(variable).ok()?;
    let number = number.parse();
    Some(number.unwrap_or_else(|_| panic!("{variable} is no number")))
}

/// Runs a seed twice with different hash seeds. The effects must be identical, so none depends on
/// the order of a hash table.
fn holds(seed: u64, size: WorldSize) {
    let first = workload::run(seed, size, None);
    let trace = first.unwrap_or_else(|what| panic!("{size:?} {what}"));
    let again = workload::run_with(seed, size, None, Seed(!seed));
    assert_eq!(again, Ok(trace), "seed={seed} {size:?} differs from itself");
}

fn holds_for_fixed_seeds(size: WorldSize) {
    for seed in SEEDS {
        holds(seed, size);
    }
}

#[test]
fn one_core() {
    holds_for_fixed_seeds(SIZES[0]);
}

#[test]
fn two_cores() {
    holds_for_fixed_seeds(SIZES[1]);
}

#[test]
fn five_cores() {
    holds_for_fixed_seeds(SIZES[2]);
}

#[test]
fn two_nodes_of_one_core() {
    holds_for_fixed_seeds(SIZES[3]);
}

#[test]
fn two_nodes_of_two_cores() {
    holds_for_fixed_seeds(SIZES[4]);
}

#[test]
fn three_nodes_of_two_cores() {
    holds_for_fixed_seeds(SIZES[5]);
}

#[test]
fn a_client_cannot_unregister_the_publisher_of_another() {
    for seed in SEEDS {
        for size in SIZES {
            let lived = workload::run_among_thieves(seed, size, None);
            lived.unwrap_or_else(|what| panic!("{size:?} {what}"));
        }
    }
}

#[test]
fn a_node_that_stops_removes_nothing() {
    for seed in SEEDS {
        for size in &SIZES[..3] {
            let drained = workload::run_drain(seed, *size, None);
            drained.unwrap_or_else(|what| panic!("{size:?} {what}"));
        }
    }
}

#[test]
fn a_node_that_crashes_and_restarts_drops_no_live_publisher() {
    for seed in SEEDS {
        for &size in &SIZES[..3] {
            crash_holds(seed, size);
        }
    }
}

fn crash_holds(seed: u64, size: WorldSize) {
    for durability in [INTERVAL, Durability::Always] {
        let run = |tables| crashes::run_with(seed, size, None, tables, durability);
        let trace = run(Seed(seed)).unwrap_or_else(|what| panic!("{size:?} {durability:?} {what}"));
        assert_eq!(
            run(Seed(!seed)),
            Ok(trace),
            "seed={seed} {size:?} {durability:?} differs from itself"
        );
    }
}

/// Scenarios with one core and with two, with healthy disks and with disks that fail for a while.
fn settings(durability: Durability) -> impl Iterator<Item = CrashScenario> {
    let settings = [(1, false), (2, false), (1, true), (2, true)];
    settings.into_iter().map(move |(cores, disks_fail)| CrashScenario {
        durability,
        cores,
        disks_fail,
    })
}

#[test]
fn a_node_that_goes_down_at_any_step_of_its_disk_loses_nothing() {
    settings(INTERVAL).for_each(crash_points::at_every_operation);
}

#[test]
fn a_node_that_syncs_always_loses_nothing_with_the_power_at_any_step() {
    settings(Durability::Always).for_each(crash_points::at_every_operation);
}

#[test]
fn a_node_that_goes_down_again_at_any_step_of_its_start_loses_nothing() {
    settings(INTERVAL).for_each(crash_points::at_every_operation_of_a_start);
}

#[test]
fn recovery_from_a_power_loss_resumes_after_an_early_shutdown() {
    settings(INTERVAL).for_each(crash_points::at_every_operation_and_stopped_early);
}

#[test]
fn scripts_produce_their_recorded_traces() {
    let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts");
    let mut paths: Vec<_> = std::fs::read_dir(scripts)
        .expect("the scripts")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty());
    for path in paths {
        script::check(&path);
    }
}

/// The seed is 0 unless `ROLLCALL_SIM_SEED` is set, as `.ci/run soak` does.
#[test]
fn a_fresh_seed() {
    let seed = number_from_env("ROLLCALL_SIM_SEED").unwrap_or_default();
    println!("ROLLCALL_SIM_SEED={seed}");
    let mut random = Random::new(seed);
    for size in SIZES {
        holds(random.next(), size);
    }
    for &size in &SIZES[..3] {
        crash_holds(random.next(), size);
    }
    for _ in 0..4 {
        let ran = world::run(random.next(), None);
        ran.unwrap_or_else(|what| panic!("{what}"));
    }
}

/// Runs one more seed, or many: `ROLLCALL_SIM_SEEDS=1000 cargo test --workspace --test sim
/// many_seeds`.
#[test]
fn many_seeds() {
    let count = number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(1);
    for seed in 100..100 + count {
        for size in SIZES {
            if let Err(what) = workload::run(seed, size, None) {
                panic!("{size:?} {what}");
            }
        }
        for &size in &SIZES[..3] {
            crash_holds(seed, size);
        }
    }
}

/// Runs worlds for a time or for a number of seeds: `ROLLCALL_SIM_MINUTES=60 cargo test
/// --workspace --test sim soak -- --nocapture`. Without either it runs only `ROLLCALL_SIM_SEED`.
#[test]
fn soak_of_several_nodes() {
    let minutes = number_from_env("ROLLCALL_SIM_MINUTES");
    let cpus = thread::available_parallelism().map_or(1, NonZero::get);
    let soak = Soak {
        first: number_from_env("ROLLCALL_SIM_SEED").unwrap_or_default(),
        seeds: number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(minutes.map_or(1, |_| u64::MAX)),
        time: minutes.map_or(Duration::MAX, |minutes| Duration::from_secs(60 * minutes)),
        threads: number_from_env("ROLLCALL_SIM_THREADS").unwrap_or(cpus as u64).max(1),
    };

    assert_eq!(soak.run(), 0, "each failure is printed above with its seed");
}

/// Regression tests: each runs seeds that once failed, and is named for the correct behavior.
#[test]
fn a_lost_reregistration_leaves_no_stale_publisher() {
    holds(211, size(2, 1));
}

#[test]
fn a_kill_before_a_loss_of_power_loses_no_more_than_the_interval() {
    crash_holds(15, size(1, 2));
}

#[test]
fn versions_pushed_at_startup_after_a_power_loss_are_in_the_journal() {
    crash_holds(3_485_765_696_071_991_984, size(1, 5));
    crash_holds(134, size(1, 1));
}

#[test]
fn a_publisher_lost_in_a_power_loss_may_be_missing_until_it_reconnects() {
    crash_holds(157, size(1, 5));
}

#[test]
fn records_after_a_journal_gap_are_not_replayed_without_a_snapshot() {
    crash_holds(197, size(1, 2));
}

#[test]
fn a_disk_that_was_slow_at_the_crash_may_lack_pushed_versions() {
    crash_holds(1651, size(1, 2));
}

/// Runs the basic worlds of these seeds. One with a second fault also runs without it.
fn cluster_holds(seeds: &[u64]) {
    for &seed in seeds {
        let mut scenario = Scenario::basic(seed);
        world_holds(scenario, seed);
        if scenario.outage.and(scenario.second_fault.take()).is_some() {
            world_holds(scenario, seed);
        }
    }
}

fn world_holds(scenario: Scenario, seed: u64) {
    world::run_with(scenario, seed, None, Seed(seed)).unwrap_or_else(|what| panic!("{what}"));
}

#[test]
fn a_broken_link_does_not_cost_the_only_copy() {
    cluster_holds(&[714_792]);
}

#[test]
fn a_lost_refusal_does_not_hold_back_the_changes_of_a_rust_client() {
    cluster_holds(&[713_956]);
}

#[test]
fn a_stalled_node_is_removed_although_it_has_the_only_copy() {
    cluster_holds(&[7373]);
}

#[test]
fn a_node_that_the_leader_does_not_hear_stops_rejoining() {
    cluster_holds(&[7746]);
}

#[test]
fn an_earlier_connection_does_not_replace_a_restored_publisher() {
    cluster_holds(&[10298]);
}

#[test]
fn a_restarted_node_reuses_no_degraded_version() {
    cluster_holds(&[25328, 51381]);
}

#[test]
fn an_owner_gets_a_resync_before_the_requests_for_lists() {
    cluster_holds(&[1884, 1954, 11346, 13814, 13992, 51444]);
}

#[test]
fn a_replica_that_may_have_dropped_its_data_between_two_tables_is_not_in_sync() {
    cluster_holds(&[4316]);
}

#[test]
fn a_refusal_that_waits_for_a_dead_replica_is_no_divergence() {
    cluster_holds(&[407_098]);
}

#[test]
fn the_simulated_operator_does_not_release_the_last_copy_after_a_crash() {
    cluster_holds(&[441_431]);
}

#[test]
fn a_publisher_may_be_missing_if_its_node_is_lost_with_all_copies() {
    cluster_holds(&[455_010]);
}

#[test]
fn a_removed_publisher_may_return_if_all_nodes_that_knew_have_crashed() {
    cluster_holds(&[1219, 51048]);
}

#[test]
fn a_superseded_registration_is_answered_after_the_owner_has_the_newer_one() {
    cluster_holds(&[2_001_238]);
}

#[test]
fn confirmations_of_a_node_that_was_declared_dead_are_not_binding() {
    cluster_holds(&[40_010_818]);
}

#[test]
fn a_repeated_snapshot_is_in_the_journal_of_the_replica() {
    cluster_holds(&[1]);
}

#[test]
fn what_an_owner_takes_from_the_lists_of_sessions_is_in_the_journal() {
    cluster_holds(&[184, 914]);
}

#[test]
fn a_removed_publisher_does_not_return_in_an_older_version_after_all_replicas_are_lost() {
    cluster_holds(&[11_792, 71_398]);
}

#[test]
fn a_list_that_was_empty_when_it_was_copied_is_in_the_journal() {
    cluster_holds(&[2, 4, 16_098]);
}

#[test]
fn an_incomplete_owner_does_not_have_the_newest_list_after_another_kill() {
    cluster_holds(&[10_790, 77_542]);
}

/// Every sixteenth world has a second data center.
#[test]
fn another_data_center_sees_what_is_seen_here_and_never_less() {
    let seeds: Vec<_> = (11..).step_by(16).take(8).collect();
    cluster_holds(&seeds);
}

/// Sixteen of every 112 worlds have clients that use the Rust client's state machine.
#[test]
fn what_the_rust_client_publishes_is_listed_wherever_it_connects() {
    let seeds: Vec<_> = (64..80).collect();
    cluster_holds(&seeds);
}

#[test]
fn slots_change_owners_without_effect_on_clients() {
    for seed in 1..=14 {
        let trace = world::run(seed, None).unwrap_or_else(|what| panic!("{what}"));
        let again = world::run_with(Scenario::of(seed), seed, None, Seed(!seed));
        assert_eq!(again, Ok(trace), "seed={seed} differs from itself");
    }
}

#[test]
fn the_restart_of_a_node_without_clients_pushes_nothing() {
    let seeds = (0..).filter(|&seed| world::is_fit_for_restarts(Scenario::basic(seed)));
    for seed in seeds.take(16) {
        world::run_restarts(seed, None).unwrap_or_else(|what| panic!("{what}"));
    }
}

#[test]
fn a_restart_on_overloaded_hosts_copies_each_publisher_once() {
    let count = number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(100);
    let first = number_from_env("ROLLCALL_SIM_SEED").unwrap_or(0);
    let failures: Vec<_> = (first..first + count)
        .filter_map(|seed| world::run_overloaded_restart(seed).err())
        .collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn moving_slots_extends_no_grace_period() {
    let count = number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(16);
    let failures: Vec<_> =
        (0..count).filter_map(|seed| world::run_moves_in_grace(seed, None).err()).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn a_removal_outlasts_all_copies_only_if_sessions_resync_it() {
    for seed in 0..4 {
        assert_eq!(world::run_lost_removal(seed, None), Ok(()));
        let ran = world::run_lost_removal(seed, Some(OmittedRule::RemovalsResynced));
        assert!(ran.is_err_and(|it| it.ends_with("after its deregistration")), "seed={seed}");
    }
}

#[test]
fn a_grace_period_ends_in_time_only_if_replicas_learn_its_deadline() {
    assert!((0..16).any(|seed| {
        world::run_moves_in_grace(seed, Some(OmittedRule::DeadlinesReplicated))
            .is_err_and(|it| it.ends_with("after its grace period"))
    }));
}

#[test]
fn a_restart_is_silent_only_with_kept_versions_and_resumed_replicas() {
    let has_all_slots = |it: Scenario| it.nodes == usize::from(it.copies);
    let is_fit = |it: Scenario| world::is_fit_for_restarts(it) && has_all_slots(it);
    let seed = (0..).find(|&seed| is_fit(Scenario::basic(seed)));
    let run = |omitted| world::run_restarts(seed.expect("some world fits"), omitted);

    assert_eq!(run(None), Ok(()));
    assert!(run(Some(OmittedRule::VersionsKept)).is_err_and(|it| it.ends_with("was pushed")));
    assert!(run(Some(OmittedRule::ReplicasResumed)).is_err_and(|it| it.ends_with("a snapshot")));
}

#[test]
fn a_power_loss_of_any_nodes_shortens_no_list() {
    let first = number_from_env("ROLLCALL_SIM_SEED").unwrap_or(0);
    let count = number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(24) as usize;
    let seeds = (first..).filter(|&seed| world::is_fit_for_power_losses(Scenario::basic(seed)));
    let failure = |seed| world::run_power_losses(seed, None).err();
    let failures: Vec<_> = seeds.take(count).filter_map(failure).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn the_wait_for_an_absent_replica_does_not_restart_when_the_owner_returns() {
    assert_eq!(world::run_power_losses(14_850, None), Ok(()));
    cluster_holds(&[28_801]);
}

#[test]
fn a_power_loss_shortens_lists_if_unsynced_journals_are_discarded() {
    let seeds = (0..).filter(|&seed| world::is_fit_for_power_losses(Scenario::basic(seed)));
    let run = |seed| world::run_power_losses(seed, Some(OmittedRule::UnsyncedJournalsCount));
    let mut failures = seeds.take(8).filter_map(|seed| run(seed).err());

    assert!(failures.any(|it| it.ends_with("although it was on disk")));
}

/// Runs the first worlds that have a feature.
fn clusters_hold_with(count: usize, has_it: impl Fn(Scenario) -> bool) {
    let seeds = (0..).filter(|&seed| has_it(Scenario::of(seed)));
    seeds.take(count).for_each(|seed| world_holds(Scenario::of(seed), seed));
}

#[test]
fn a_standalone_node_serves_all_kinds_of_client_across_crashes() {
    clusters_hold_with(12, |it| it.is_standalone && it.has_fleet);
}

#[test]
fn a_second_fault_during_an_outage_is_survived() {
    clusters_hold_with(12, |it| it.outage.and(it.second_fault).is_some());
}

#[test]
fn the_last_node_serves_after_a_restart() {
    clusters_hold_with(8, |it| {
        let restarts = it.second_fault.is_some_and(world::SecondFault::hits_victim);
        restarts && it.nodes == 3 && it.outage == Some(OutageKind::LostMajority)
    });
}

#[test]
fn journals_on_failing_disks_lose_no_live_publisher() {
    clusters_hold_with(12, |it| it.has_disk_faults && it.nodes > 1);
}

#[test]
fn slow_links_carry_only_the_newest_lists_and_no_repeated_request() {
    clusters_hold_with(6, |it| it.has_slow_links && it.nodes > 1);
}

#[test]
fn an_orderly_stop_drops_no_live_publisher() {
    clusters_hold_with(8, |it| it.has_stops && it.nodes > 1);
}

#[test]
fn a_leader_with_other_copies_keeps_the_replicas() {
    clusters_hold_with(6, |it| it.has_odd_copies && it.meta_nodes > 1);
}

#[test]
fn a_client_that_moves_between_two_isolated_nodes_stays_listed() {
    clusters_hold_with(16, |it| it.outage == Some(OutageKind::CutOff) && it.meta_nodes == 2);
}

#[test]
fn the_healthy_one_of_two_nodes_stays_when_a_core_of_the_other_stalls() {
    clusters_hold_with(16, |it| it.outage == Some(OutageKind::StalledCore) && it.meta_nodes == 2);
}

macro_rules! outages {
    ($($name:ident: $kind:ident),* $(,)?) => {
        mod every_ready_node_serves {
            $(#[test]
            fn $name() {
                super::clusters_hold_with(8, |it| it.outage == Some(super::OutageKind::$kind));
            })*
        }
    };
}

outages! {
    while_a_node_is_cut_off: CutOff,
    while_a_node_is_cut_off_with_its_clients: CutOffWithClients,
    with_a_one_way_link: OneWayLink,
    with_a_one_way_data_link: OneWayDataLink,
    while_nobody_can_dial_a_node: Undialable,
    with_a_stalled_core: StalledCore,
    with_a_full_raft_disk: FullRaftDisk,
    with_a_frozen_raft_disk: FrozenRaftDisk,
    after_the_loss_of_the_majority: LostMajority,
    after_the_meta_nodes_are_wiped: WipedMeta,
    during_a_long_drain: SlowStop,
    in_any_partition: Partition,
    while_a_zone_is_cut_off: ZoneCutOff,
    while_a_zone_is_down: ZoneDown,
}

/// Whether a world can depend on a rule.
fn may_need(rule: OmittedRule, world: Scenario) -> bool {
    let has = |kind| world.outage == Some(kind);
    match rule {
        OmittedRule::CoresProbed => has(OutageKind::StalledCore),
        OmittedRule::LinksProbed => has(OutageKind::Undialable),
        OmittedRule::FollowsOverLinks => has(OutageKind::FullRaftDisk),
        OmittedRule::ClientsMoved | OmittedRule::SuccessAwaitsOwner => has(OutageKind::CutOff),
        OmittedRule::DegradedMode => has(OutageKind::LostMajority),
        OmittedRule::ForeignClusterReported => has(OutageKind::WipedMeta),
        OmittedRule::LeavesLast => has(OutageKind::SlowStop),
        OmittedRule::CopiesRecorded => world.has_odd_copies,
        OmittedRule::FollowedAgain => world.has_remote_center,
        OmittedRule::PreviousReplicasFirst => world.has_storms && world.outage.is_none(),
        OmittedRule::UnsyncedJournalsCount => world.has_disk_faults,
        OmittedRule::PreviousReplicasQueried => world.has_late_storms && world.outage.is_none(),
        _ => world.nodes > 1 && world.outage.is_none(),
    }
}

/// Asserts that some world fails without this rule, and holds with it. A change to the
/// machines or the world shifts what a seed does, so the known seed is only the first one tried.
fn is_needed(rule: OmittedRule, known_seed: u64) {
    const SEARCHED_MAX: usize = 10_000;
    let first = number_from_env("ROLLCALL_SIM_SEED").unwrap_or_default();
    let others = (first..).filter(|&seed| may_need(rule, Scenario::basic(seed)));
    let mut seeds = [known_seed].into_iter().chain(others.take(SEARCHED_MAX));
    let found = seeds.find_map(|seed| {
        let failure = world::run_basic(seed, Some(rule)).err()?;
        world::run_basic(seed, None).is_ok().then_some(failure)
    });
    println!("{rule:?}: {}", found.as_deref().unwrap_or("not found"));
    assert!(found.is_some(), "no invariant fails without {rule:?}");
}

/// Asserts that this bug violates an invariant.
fn is_found(bug: PlantedBug) {
    let is_of_restart = matches!(
        bug,
        PlantedBug::WriteAnsweredEarly
            | PlantedBug::VersionLimitForgotten
            | PlantedBug::GraceForgotten
    );
    let run = match bug {
        PlantedBug::DrainRemoves => workload::run_drain,
        PlantedBug::AnybodyUnregisters => workload::run_among_thieves,
        _ if is_of_restart => crashes::run,
        _ => workload::run,
    };
    let sizes = if is_of_restart { &SIZES[..3] } else { &SIZES[1..] };
    // These bugs show in only one world of fifty, so the search starts at a known seed.
    let known = match bug {
        PlantedBug::ChannelReordersCloseAndRegister => Some(1_004),
        PlantedBug::OldAcknowledgementCounts => Some(1_006),
        _ => None,
    };
    let seeds = known.into_iter().chain(SEEDS).chain(1_000..1_200);
    let mut runs = seeds.flat_map(|seed| sizes.iter().map(move |&size| (seed, size)));
    let found = runs.find_map(|(seed, size)| run(seed, size, Some(bug)).err());
    println!("{bug:?}: {}", found.as_deref().unwrap_or("not found"));
    assert!(found.is_some(), "{bug:?} was not found");
}

macro_rules! omitted {
    ($($name:ident: $rule:ident at $seed:literal),* $(,)?) => {
        mod omitted_rule {
            $(#[test]
            fn $name() {
                super::is_needed(super::OmittedRule::$rule, $seed);
            })*
        }
    };
}

omitted! {
    replica_first: ReplicaFirst at 313,
    declared_by_all: ResyncedByAll at 2,
    interest_again: InterestAgain at 5,
    declare_again: ResyncAgain at 8,
    one_stream: OneStream at 2,
    fenced_by_counter: FencedByEpoch at 2,
    copied_again: ReplicatedAgain at 15,
    told_again: ResentAfterLink at 5,
    level_only: InSyncOnly at 582,
    declared_anew: SessionRejoins at 45,
    keepers_first: PreviousReplicasFirst at 13,
    unsynced_journals_count: UnsyncedJournalsCount at 1661,
    keepers_asked: PreviousReplicasQueried at 17958,
    shown_declared: CachedListsResynced at 74,
    sessions_fenced_by_life: SessionsFencedByIncarnation at 460,
    former_owner_silent: FormerOwnerSilent at 88,
    numbered_anew: NewIncarnation at 8,
    whole_alone: OnlyFirstReplicaIsWhole at 62,
    grace_of_the_dead: GraceForDeadSessions at 8,
    taken_back_at_once: UnregisteredAtOnce at 4,
    claims_held: ClaimsHeld at 2,
    followed_again: FollowedAgain at 11,
    cores_probed: CoresProbed at 18,
    links_probed: LinksProbed at 1,
    follows_over_links: FollowsOverLinks at 130,
    clients_moved: ClientsMoved at 1906,
    degraded_mode: DegradedMode at 92,
    success_awaits_owner: SuccessAwaitsOwner at 16,
    foreign_cluster_reported: ForeignClusterReported at 19,
    copies_recorded: CopiesRecorded at 67,
    resumed_at_same_point: ResumedAtSamePoint at 31,
    leaves_last: LeavesLast at 269,
}

macro_rules! planted {
    ($($name:ident: $bug:ident),* $(,)?) => {
        mod planted_bug {
            $(#[test]
            fn $name() {
                super::is_found(super::PlantedBug::$bug);
            })*
        }
    };
}

planted! {
    late_close_removes_new_holder: LateCloseRemovesNewHolder,
    reused_slot: ReusedSlot,
    snapshot_answered_late: SnapshotAnsweredLate,
    old_acknowledgement_counts: OldAcknowledgementCounts,
    lane_reorders_close_and_register: ChannelReordersCloseAndRegister,
    drain_removes: DrainRemoves,
    equal_version_ignored: EqualVersionIgnored,
    lost_notice_unnoticed: LostNoticeUnnoticed,
    tombstone_missing: TombstoneMissing,
    tombstone_forbids_too_much: TombstoneForbidsTooMuch,
    successor_forgotten: SuccessorForgotten,
    duplicate_applied_twice: DuplicateAppliedTwice,
    push_without_one_publisher: PushWithoutOnePublisher,
    answered_without_owner: AnsweredWithoutOwner,
    push_to_another: PushToAnother,
    notice_never_sent: NoticeNeverSent,
    write_answered_early: WriteAnsweredEarly,
    ceiling_forgotten: VersionLimitForgotten,
    grace_forgotten: GraceForgotten,
    anybody_takes_back: AnybodyUnregisters,
}
