//! Tests of the comparison of instance lists.

use super::ListDifference::*;
use super::*;

fn host(port: u16) -> Instance {
    Instance::parse(&format!("10.0.0.1:{port}")).expect("an address")
}

fn changed(change: fn(&mut Instance)) -> Instance {
    let mut instance = host(80);
    change(&mut instance);
    instance
}

fn placeholder(instance: Instance) -> ListedInstance {
    ListedInstance { placeholder: Some("name".to_owned()), instance }
}

fn registered(instance: Instance) -> ListedInstance {
    ListedInstance { placeholder: None, instance }
}

fn round(
    comparison: &mut ListComparison,
    now: Instant,
    nacos: &[Instance],
    rollcall: &[ListedInstance],
) -> ListVerdict {
    let pair =
        ListPair { service: DataInfoId::new("shop", "", ""), nacos, rollcall: rollcall.to_vec() };
    comparison.on_lists(now, &[pair])
}

#[test]
fn an_address_is_compared_by_what_consumers_get() {
    let unhealthy = || changed(|it| it.healthy = false);
    let offline = || changed(|it| it.enabled = false);
    let persistent = || changed(|it| it.ephemeral = false);
    let heavy = changed(|it| it.weight = 7.0);
    let hidden = vec![placeholder(host(80)), registered(unhealthy())];
    for (nacos, rollcall, expected) in [
        (Some(host(80)), vec![placeholder(host(80))], None),
        (Some(host(80)), vec![], Some(Missing)),
        (Some(host(80)), hidden, Some(Missing)),
        (Some(unhealthy()), vec![], None),
        (Some(unhealthy()), vec![registered(offline())], Some(Moved)),
        (Some(persistent()), vec![], Some(MissingPersistent)),
        (Some(persistent()), vec![registered(persistent())], None),
        (Some(offline()), vec![registered(host(80))], Some(OfflineInNacos)),
        (Some(host(80)), vec![placeholder(offline())], Some(OfflineInRollcall)),
        (Some(host(80)), vec![registered(host(80))], Some(OnBothSides)),
        (Some(heavy), vec![placeholder(host(80))], Some(OtherAttributes)),
        (None, vec![placeholder(host(80))], Some(OnlyPlaceholder)),
        (None, vec![registered(host(80))], Some(Moved)),
    ] {
        let found = compare(nacos.as_slice(), &rollcall).pop().map(|it| it.1);
        assert_eq!(found, expected, "{nacos:?} and {rollcall:?}");
    }
}

#[test]
fn a_registration_left_by_a_switch_back_blocks_until_a_placeholder_replaces_it() {
    let (mut comparison, start) = (ListComparison::default(), Instant::now());
    let before = round(&mut comparison, start, &[], &[registered(host(80))]);
    assert_eq!(before, ListVerdict::default());
    for (seconds, rollcall, differences) in [
        (0, Some(registered(host(80))), 1),
        (15, Some(registered(changed(|it| it.healthy = false))), 1),
        (30, None, 1),
        (31, Some(placeholder(host(80))), 0),
    ] {
        let now = start + Duration::from_secs(seconds);
        let verdict = round(&mut comparison, now, &[host(80)], rollcall.as_slice());
        assert_eq!(verdict.differences.len(), differences, "after {seconds} s");
    }
    assert_eq!(comparison.services(), Some(BTreeSet::new()));
}

#[test]
fn a_provider_that_stays_on_both_sides_becomes_a_note() {
    let (mut comparison, start) = (ListComparison::default(), Instant::now());
    let mut at = |now| round(&mut comparison, now, &[host(80)], &[registered(host(80))]);
    assert!(at(start).has_undecided);

    let verdict = at(start + BOTH_SIDES_WAIT);

    assert_eq!((verdict.differences.len(), verdict.notes.len()), (0, 1));
}

/// Providers start and stop in every round, while the placeholders lag and their requests fail.
#[test]
fn under_churn_the_verdict_waits_for_exactly_the_providers_that_were_never_served() {
    for seed in 1..=500_u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut below = |bound: u64| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state % bound
        };
        let (mut comparison, mut now) = (ListComparison::default(), Instant::now());
        let mut living = BTreeSet::from_iter(1..=6_u16);
        let (mut never_served, mut served) = (living.clone(), BTreeSet::new());
        for next_port in 7..16 {
            served.extend(living.iter().copied().filter(|_| below(3) == 0));
            never_served.retain(|it| living.contains(it) && !served.contains(it));
            let nacos = Vec::from_iter(living.iter().map(|&it| host(it)));
            let mut rollcall = Vec::from_iter(served.iter().map(|&it| placeholder(host(it))));

            let verdict = round(&mut comparison, now, &nacos, &rollcall);

            assert_eq!(verdict.differences.len(), never_served.len(), "seed {seed}");
            assert_eq!(verdict.has_missing, !never_served.is_empty(), "seed {seed}");
            // Neither the order of a list nor a slow, repeated round changes the verdict.
            rollcall.reverse();
            now += Duration::from_secs(below(180));
            let repeated = round(&mut comparison, now, &nacos, &rollcall);
            assert_eq!(repeated, verdict, "seed {seed}");
            living.retain(|_| below(8) != 0);
            living.insert(next_port);
        }
    }
}
