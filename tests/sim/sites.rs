//! Tests of two clusters that follow each other. `ROLLCALL_SIM_SEED` and `ROLLCALL_SIM_SEEDS` select other seeds.

use crate::number_from_env;
use crate::random::Random;
use crate::world::{OmittedRule, SiteFault, run_sites};

fn hold(faults: impl Fn(u64) -> Vec<SiteFault>) {
    let first = number_from_env("ROLLCALL_SIM_SEED").unwrap_or(1);
    let seeds = first..first + number_from_env("ROLLCALL_SIM_SEEDS").unwrap_or(3);
    let failures =
        Vec::from_iter(seeds.filter_map(|seed| run_sites(seed, &faults(seed), None).err()));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_restart_sends_no_traffic_away_and_empties_no_list() {
    hold(|_| vec![SiteFault::NodeCrash, SiteFault::SiteRestart]);
}

#[test]
fn a_rebuilt_site_loses_its_dead_providers_and_keeps_those_that_return() {
    hold(|_| vec![SiteFault::Rebuild]);
}

#[test]
fn the_checks_find_a_partial_list_if_a_rebuild_goes_unnoticed() {
    let mut failures =
        (1..40).filter_map(|seed| run_sites(seed, &[SiteFault::DisguisedRebuild], None).err());
    assert!(failures.any(|it| it.contains("is missing after")));
}

#[test]
fn a_node_that_lacks_a_remote_list_takes_that_of_another_node_or_sends_none() {
    hold(|_| vec![SiteFault::CutLinkAndCrash, SiteFault::CutLinkAndRestart]);
}

#[test]
fn the_checks_find_a_remote_list_that_is_taken_for_empty_or_not_sought() {
    for (rule, symptom) in [
        (OmittedRule::UnseenListsMarked, "is missing after"),
        (OmittedRule::RemoteListsSought, "has got no list"),
    ] {
        let run = |seed| run_sites(seed, &[SiteFault::CutLinkAndCrash], Some(rule)).err();
        assert!((1..40).filter_map(run).any(|it| it.contains(symptom)), "{rule:?}");
    }
}

#[test]
fn a_corrected_or_resumed_center_replaces_its_lists() {
    hold(|_| vec![SiteFault::WrongAddress, SiteFault::OwnAddress, SiteFault::Pause]);
}

#[test]
fn a_list_that_is_not_current_is_asked_for_until_it_is() {
    hold(|_| vec![SiteFault::CutLink, SiteFault::StoppedPushes, SiteFault::FullMemory]);
}

#[test]
fn sites_recover_from_faults_in_any_order() {
    hold(|seed| {
        let (mut random, all) = (Random::new(seed), SiteFault::ALL);
        (0..4).map(|_| all[random.index(all.len())]).collect()
    });
}
