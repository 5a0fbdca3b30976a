//! Deterministic simulation of the real engine. A seed decides what is lost, delayed, duplicated or
//! disconnected, and invariants are checked at every tick. A failure prints its seed, and the same
//! seed fails the same way.

mod client;
mod consensus;
mod cores;
mod crashes;
mod disk;
mod invariants;
mod life;
mod model_log;
mod network;
mod observer;
mod owners;
mod planted;
mod random;
mod script;
mod soak;
mod sockets;
mod steps;
mod thieves;
mod world;

use std::time::Duration;

use owners::Omitted;
use planted::Planted;
use random::Random;
use rollcall_core::data::journal::Durability;
use rollcall_core::support::tables::Seed;
use steps::Setting;
use world::Size;

const SIZES: [Size; 6] = [
    size(1, 1),
    size(1, 2),
    size(1, 5),
    size(2, 1),
    size(2, 2),
    size(3, 2),
];
/// The seeds that run at every size.
const SEEDS: [u64; 4] = [1, 2, 3, 4];

const fn size(nodes: usize, cores: u16) -> Size {
    Size { nodes, cores }
}

/// Reads a number from an environment variable.
fn asked_for(variable: &str) -> Option<u64> {
    let number = std::env::var(variable).ok()?;
    let number = number.parse();
    Some(number.unwrap_or_else(|_| panic!("{variable} is no number")))
}

/// Runs a seed twice with different hash seeds. The effects must be identical, so none depends on
/// the order of a hash table.
fn holds(seed: u64, size: Size) {
    let first = life::run(seed, size, None);
    let trace = first.unwrap_or_else(|what| panic!("{size:?} {what}"));
    let again = life::run_with(seed, size, None, Seed(!seed));
    assert_eq!(again, Ok(trace), "seed={seed} {size:?} differs from itself");
}

fn holds_for_fixed_seeds(size: Size) {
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
fn nobody_takes_back_what_another_publishes() {
    for seed in SEEDS {
        for size in SIZES {
            let lived = life::run_among_thieves(seed, size, None);
            lived.unwrap_or_else(|what| panic!("{size:?} {what}"));
        }
    }
}

#[test]
fn a_node_that_stops_removes_nothing() {
    for seed in SEEDS {
        for size in &SIZES[..3] {
            let drained = life::run_drain(seed, *size, None);
            drained.unwrap_or_else(|what| panic!("{size:?} {what}"));
        }
    }
}

#[test]
fn a_node_that_goes_down_and_comes_back_shows_nobody_less() {
    for seed in SEEDS {
        for &size in &SIZES[..3] {
            crash_holds(seed, size);
        }
    }
}

fn crash_holds(seed: u64, size: Size) {
    for durability in [crashes::INTERVAL, Durability::Always] {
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
fn settings(durability: Durability) -> impl Iterator<Item = Setting> {
    let settings = [(1, false), (2, false), (1, true), (2, true)];
    settings
        .into_iter()
        .map(move |(cores, disks_fail)| Setting {
            durability,
            cores,
            disks_fail,
        })
}

#[test]
fn a_node_that_goes_down_at_any_step_of_its_disk_loses_nothing() {
    settings(crashes::INTERVAL).for_each(steps::at_every_operation);
}

#[test]
fn a_node_that_syncs_always_loses_nothing_with_the_power_at_any_step() {
    settings(Durability::Always).for_each(steps::at_every_operation);
}

#[test]
fn a_node_that_goes_down_again_at_any_step_of_its_start_loses_nothing() {
    settings(crashes::INTERVAL).for_each(steps::at_every_operation_of_a_start);
}

#[test]
fn a_node_that_stops_before_it_has_made_up_for_a_loss_of_power_does_so_later() {
    settings(crashes::INTERVAL).for_each(steps::at_every_operation_and_stopped_early);
}

#[test]
fn stories_are_told_as_written() {
    let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/sim/scripts");
    let mut paths: Vec<_> = std::fs::read_dir(scripts)
        .expect("the scripts")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty());
    for path in paths {
        script::tells(&path);
    }
}

/// The seed is 0 unless `ROLLCALL_SIM_SEED` is set, as `.ci/run soak` does.
#[test]
fn a_fresh_seed() {
    let seed = asked_for("ROLLCALL_SIM_SEED").unwrap_or_default();
    println!("ROLLCALL_SIM_SEED={seed}");
    let mut random = Random::new(seed);
    for size in SIZES {
        holds(random.next(), size);
    }
    for &size in &SIZES[..3] {
        crash_holds(random.next(), size);
    }
    for _ in 0..4 {
        let ran = owners::run(random.next(), None);
        ran.unwrap_or_else(|what| panic!("{what}"));
    }
}

/// Runs one more seed, or many: `ROLLCALL_SIM_SEEDS=1000 cargo test --workspace --test sim
/// many_seeds`.
#[test]
fn many_seeds() {
    let count = asked_for("ROLLCALL_SIM_SEEDS").unwrap_or(1);
    for seed in 100..100 + count {
        for size in SIZES {
            if let Err(what) = life::run(seed, size, None) {
                panic!("{size:?} {what}");
            }
        }
        for &size in &SIZES[..3] {
            crash_holds(seed, size);
        }
    }
}

/// Runs cluster worlds for a given time: `ROLLCALL_SIM_MINUTES=60 cargo test --workspace --test sim
/// soak -- --nocapture`. Without a time it runs only the seed `ROLLCALL_SIM_SEED`.
#[test]
fn soak_of_several_nodes() {
    let minutes = asked_for("ROLLCALL_SIM_MINUTES").unwrap_or_default();
    let first = asked_for("ROLLCALL_SIM_SEED").unwrap_or_default();

    let faults = soak::run(first, Duration::from_secs(60 * minutes));

    assert_eq!(faults, 0, "each is told above with its seed");
}

/// Regression tests: each runs seeds that once failed, and is named for the correct behavior.
#[test]
fn a_take_over_that_was_lost_leaves_no_ghost_of_the_one_before() {
    holds(211, size(2, 1));
}

#[test]
fn a_kill_before_a_loss_of_power_loses_no_more_than_the_interval() {
    crash_holds(15, size(1, 2));
}

#[test]
fn what_is_shown_at_a_start_after_a_loss_of_power_is_in_the_journal() {
    crash_holds(3_485_765_696_071_991_984, size(1, 5));
    crash_holds(134, size(1, 1));
}

#[test]
fn who_was_lost_with_the_power_may_be_missing_until_back() {
    crash_holds(157, size(1, 5));
}

#[test]
fn nothing_counts_that_was_written_behind_what_a_failing_disk_lost() {
    crash_holds(197, size(1, 2));
}

#[test]
fn a_disk_that_was_slow_when_the_process_went_may_lack_what_was_shown() {
    crash_holds(1651, size(1, 2));
}

fn nodes_hold(seeds: &[u64]) {
    for &seed in seeds {
        let ran = owners::run(seed, None);
        ran.unwrap_or_else(|what| panic!("{what}"));
    }
}

#[test]
fn an_owner_hears_what_clients_publish_before_it_says_who_does() {
    nodes_hold(&[1884, 1954, 11346, 13814, 13992, 51444]);
}

#[test]
fn nobody_is_level_who_may_have_dropped_its_copy_between_two_tables() {
    nodes_hold(&[4316]);
}

#[test]
fn what_was_taken_back_may_return_where_all_died_who_knew() {
    nodes_hold(&[1219, 51048]);
}

#[test]
fn nobody_is_answered_before_the_owner_has_what_stands_for_it() {
    nodes_hold(&[2_001_238]);
}

#[test]
fn a_node_that_is_taken_for_gone_speaks_for_nobody() {
    nodes_hold(&[40_010_818]);
}

#[test]
fn a_copy_that_begins_anew_is_in_the_journal() {
    nodes_hold(&[1]);
}

#[test]
fn what_an_owner_takes_from_the_lists_of_sessions_is_in_the_journal() {
    nodes_hold(&[184, 914]);
}

#[test]
fn nobody_returns_older_than_it_was_seen_to_go_though_all_copies_are_lost() {
    nodes_hold(&[11_792]);
}

#[test]
fn a_list_that_was_empty_when_it_was_copied_is_in_the_journal() {
    nodes_hold(&[16_098]);
}

#[test]
fn an_owner_that_never_spoke_has_not_the_newest_list_after_another_kill() {
    nodes_hold(&[10_790]);
}

/// Every sixteenth world has a second data center.
#[test]
fn another_data_center_sees_what_is_seen_here_and_never_less() {
    let seeds: Vec<_> = (11..).step_by(16).take(8).collect();
    nodes_hold(&seeds);
}

/// Sixteen of every 112 worlds have clients that use the Rust client's state machine.
#[test]
fn what_the_library_for_rust_publishes_is_listed_wherever_it_connects() {
    let seeds: Vec<_> = (64..80).collect();
    nodes_hold(&seeds);
}

#[test]
fn slots_change_hands_and_nobody_notices() {
    for seed in 1..=14 {
        let trace = owners::run(seed, None).unwrap_or_else(|what| panic!("{what}"));
        let again = owners::run_with(seed, None, Seed(!seed));
        assert_eq!(again, Ok(trace), "seed={seed} differs from itself");
    }
}

/// Seeds that detect the omission of a rule that few worlds depend on.
const FINDERS: [u64; 13] = [
    23, 48, 11, 97, 104, 149, 197, 295, 393, 566, 773, 1_027, 2_278,
];

/// Asserts that some cluster world fails without this rule.
fn is_needed(rule: Omitted) {
    // Try the known seeds first, then the worlds with crash storms, then all.
    let first = asked_for("ROLLCALL_SIM_SEED").unwrap_or(1);
    let seeds = FINDERS.into_iter().chain((first..first + 1_000).step_by(4));
    let seeds = seeds.chain(first..first + 1_000);
    let mut runs = seeds.map(|seed| owners::run(seed, Some(rule)));
    let found = runs.find_map(Result::err);
    println!("{rule:?}: {}", found.as_deref().unwrap_or("not found"));
    assert!(found.is_some(), "nothing comes wrong without {rule:?}");
}

/// Asserts that this bug violates an invariant.
fn is_found(bug: Planted) {
    let is_of_restart = matches!(
        bug,
        Planted::WriteAnsweredEarly | Planted::CeilingForgotten | Planted::GraceForgotten
    );
    let run = match bug {
        Planted::DrainRemoves => life::run_drain,
        Planted::AnybodyTakesBack => life::run_among_thieves,
        _ if is_of_restart => crashes::run,
        _ => life::run,
    };
    let sizes = if is_of_restart {
        &SIZES[..3]
    } else {
        &SIZES[1..]
    };
    // Some bugs show in only one world of a hundred.
    let seeds = SEEDS.into_iter().chain(1_000..1_200);
    let mut runs = seeds.flat_map(|seed| sizes.iter().map(move |&size| (seed, size)));
    let found = runs.find_map(|(seed, size)| run(seed, size, Some(bug)).err());
    println!("{bug:?}: {}", found.as_deref().unwrap_or("not found"));
    assert!(found.is_some(), "{bug:?} was not found");
}

macro_rules! omitted {
    ($($name:ident: $rule:ident),* $(,)?) => {
        mod omitted_rule {
            $(#[test]
            fn $name() {
                super::is_needed(super::Omitted::$rule);
            })*
        }
    };
}

omitted! {
    replica_first: ReplicaFirst,
    declared_by_all: DeclaredByAll,
    interest_again: InterestAgain,
    declare_again: DeclareAgain,
    one_stream: OneStream,
    fenced_by_counter: FencedByCounter,
    copied_again: CopiedAgain,
    told_again: ToldAgain,
    level_only: LevelOnly,
    declared_anew: DeclaredAnew,
    keepers_first: KeepersFirst,
    keepers_asked: KeepersAsked,
    shown_declared: ShownDeclared,
    removed_declared: RemovedDeclared,
    sessions_fenced_by_life: SessionsFencedByLife,
    former_owner_silent: FormerOwnerSilent,
    numbered_anew: NumberedAnew,
    whole_alone: WholeAlone,
    grace_of_the_dead: GraceOfTheDead,
    taken_back_at_once: TakenBackAtOnce,
    claims_held: ClaimsHeld,
    followed_again: FollowedAgain,
}

macro_rules! planted {
    ($($name:ident: $bug:ident),* $(,)?) => {
        mod planted_bug {
            $(#[test]
            fn $name() {
                super::is_found(super::Planted::$bug);
            })*
        }
    };
}

planted! {
    late_close_removes_new_holder: LateCloseRemovesNewHolder,
    reused_slot: ReusedSlot,
    snapshot_answered_late: SnapshotAnsweredLate,
    old_acknowledgement_counts: OldAcknowledgementCounts,
    lane_reorders_close_and_register: LaneReordersCloseAndRegister,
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
    ceiling_forgotten: CeilingForgotten,
    grace_forgotten: GraceForgotten,
    anybody_takes_back: AnybodyTakesBack,
}
