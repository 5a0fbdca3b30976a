//! Tests of the decisions of an import.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;

use super::ledger::{CopyMark, CopyStep, ImportLedger};
use super::mapping::merge;
use super::mirror::{ListedInstance, Mirror};
use super::permissions::UserPatterns;
use crate::machine::Instant;
use crate::model::names::DataInfoId;
use crate::protocol::nacos::{Instance, placeholder};

const HOST: &str = "10.0.0.1:80";
const UNHEALTHY: &str = "10.0.0.1:80?nacos.healthy=false";
const GRACE: Duration = Duration::from_secs(60);

fn at(seconds: u64) -> Instant {
    Instant::default() + Duration::from_secs(seconds)
}

fn shop() -> DataInfoId {
    DataInfoId::new("shop", "", "")
}

fn listed(is_placeholder: bool) -> ListedInstance {
    let instance = Instance::parse(HOST).unwrap();
    ListedInstance {
        placeholder: is_placeholder.then(|| placeholder::name(&instance, 0)),
        instance,
    }
}

/// Shows the mirror a list of Nacos, and returns the TTL and the health of each request.
fn round(mirror: &mut Mirror, seconds: u64, texts: &[&str]) -> Vec<(u64, bool)> {
    let instances = Vec::from_iter(texts.iter().filter_map(|it| Instance::parse(it)));
    mirror.on_nacos(at(seconds), &BTreeMap::from([(&shop(), &instances[..])]));
    let due = mirror.due(at(seconds));
    due.iter().for_each(|it| mirror.on_sent(at(seconds), it));
    due.iter()
        .map(|it| (it.ttl.as_secs(), it.instance.healthy))
        .collect()
}

#[test]
fn an_instance_that_leaves_nacos_or_turns_unhealthy_stays_for_the_grace_period() {
    for (later, last) in [(&[][..], (1, true)), (&[UNHEALTHY][..], (80, false))] {
        let mut mirror = Mirror::new(GRACE);
        assert_eq!(round(&mut mirror, 0, &[HOST]), [(80, true)]);
        assert_eq!(round(&mut mirror, 1, later), []);
        assert_eq!(round(&mut mirror, 59, later), [(80, true)]);
        assert_eq!(round(&mut mirror, 60, later), [last]);
    }
}

#[test]
fn a_provider_that_moved_and_stopped_returns_only_by_registering_in_nacos_again() {
    let mut mirror = Mirror::new(GRACE);
    round(&mut mirror, 0, &[HOST]);
    mirror.on_rollcall(at(1), &shop(), &[listed(true), listed(false)]);
    assert_eq!(round(&mut mirror, 1, &[HOST]), [(1, true)]);

    mirror.on_rollcall(at(2), &shop(), &[]);

    assert_eq!(round(&mut mirror, 15, &[HOST]), []);
    assert_eq!(round(&mut mirror, 35, &[UNHEALTHY]), []);
    assert_eq!(round(&mut mirror, 36, &[]), []);
    assert_eq!(round(&mut mirror, 37, &[HOST]), [(80, true)]);
}

#[test]
fn a_provider_that_stays_healthy_in_nacos_gets_its_placeholder_back() {
    let mut mirror = Mirror::new(GRACE);
    round(&mut mirror, 0, &[HOST]);
    mirror.on_stopped(at(1), &shop(), HOST.parse().unwrap());
    assert_eq!(round(&mut mirror, 1, &[HOST]), [(1, true)]);
    assert_eq!(round(&mut mirror, 31, &[HOST]), [(80, true)]);
}

#[test]
fn placeholders_are_adopted_and_a_lost_one_is_sent_again() {
    let mut mirror = Mirror::new(GRACE);
    mirror.adopt(at(0), &shop(), &[listed(true)]);
    assert_eq!(round(&mut mirror, 0, &[]), [(80, true)]);
    mirror.on_rollcall(at(1), &shop(), &[]);
    assert_eq!(round(&mut mirror, 1, &[]), [(80, true)]);
}

#[test]
fn each_ephemeral_instance_of_an_address_has_a_placeholder() {
    let texts = [HOST, "10.0.0.1:80?v=2", "10.0.0.2:80?nacos.ephemeral=false"];
    assert_eq!(round(&mut Mirror::new(GRACE), 0, &texts).len(), 2);
}

#[test]
fn only_what_is_unchanged_in_rollcall_follows_nacos() {
    let mark = Some(CopyMark {
        nacos: 1,
        rollcall: 10,
    });
    for (mark, nacos, rollcall, step) in [
        (None, Some(1), None, CopyStep::Follow),
        (None, Some(1), Some(10), CopyStep::Conflict),
        (None, None, Some(10), CopyStep::Keep),
        (mark, Some(2), Some(10), CopyStep::Follow),
        (mark, None, Some(10), CopyStep::Follow),
        (mark, Some(1), None, CopyStep::Keep),
        (mark, None, Some(11), CopyStep::Keep),
        (mark, Some(2), None, CopyStep::Conflict),
        (mark, Some(2), Some(11), CopyStep::Conflict),
    ] {
        assert_eq!(CopyStep::decide(mark, nacos, rollcall), step);
    }
}

#[test]
fn a_failed_save_of_the_ledger_is_repeated() {
    let (mut ledger, mut loaded) = (ImportLedger::default(), ImportLedger::default());
    let mark = Some(CopyMark {
        nacos: 1,
        rollcall: u64::MAX,
    });
    ledger.set(u64::MAX, mark);
    assert_eq!(ledger.save(|_, _| Err(())), Err(()));

    ledger.save(|_, text| loaded.load(text)).unwrap();

    assert_eq!(loaded.get(u64::MAX), mark);
    ledger.set(u64::MAX, mark);
    assert_eq!(ledger.save(|_, _| Err(())), Ok(()));
}

#[test]
fn permissions_are_never_widened() {
    let mut patterns = UserPatterns::default();
    for resource in [
        "p*:*:*",
        "public:*:*",
        "DEFAULT_INSTANCE_ID:*:*",
        "a|b:*:*",
        "prod",
        "prod:*:shop",
        "a:*:naming/x#@#*",
    ] {
        assert!(patterns.add(resource, "rw", false).is_err(), "{resource}");
    }
    patterns.add(":*:*", "r", false).unwrap();
    patterns.add("prod:PAY:config/db*", "w", false).unwrap();

    let expected = json!({
        "publish": [], "subscribe": ["*#@#DEFAULT_INSTANCE_ID"], "readConfig": ["*#@#public"], "writeConfig": ["db*#@#prod#@#PAY"],
    });
    assert_eq!(json!(patterns), expected);
}

#[test]
fn only_lists_of_applications_are_merged() {
    assert_eq!(merge("a,b", "c,a").as_deref(), Some("a,b,c"));
    assert_eq!(merge("a=1", "a=2"), None);
}
