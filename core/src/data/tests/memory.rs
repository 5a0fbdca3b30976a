//! What a shard with a small memory budget remembers of services that are gone.

use rollcall_protocol::support::budget::MemoryBudget;

use super::*;
use crate::data::journal::replay::ReplayedService;

const BUDGET: usize = 4 << 20;
const SERVICES: usize = 5_000;

fn small_shard(floor: DatumVersion) -> TestShard {
    let mut shard = TestShard::above(floor);
    shard.data = shard.data.with_limits(usize::MAX, MemoryBudget::new(BUDGET));
    shard
}

/// Empties `s`, and then many other services. Returns the last version of `s`.
fn churn(shard: &mut TestShard) -> DatumVersion {
    shard.put(publisher("a", 1, 1, "here"));
    shard.remove("a", closed(1, 1));
    let version = shard.version();
    for name in (0..SERVICES).map(|it| it.to_string()) {
        shard.advance(Duration::from_millis(1));
        shard.put_to(&name, publisher("a", 1, 1, "here"));
        let (register_id, removal) = (RegisterId::new("a"), Box::new(closed(1, 1)));
        shard.send(
            SESSION,
            ToData::Remove { data_info_id: id(&name), register_id, removal, token: Token(2) },
        );
    }
    shard.turn();
    version
}

fn look_up(shard: &mut TestShard, name: &str) -> DatumVersion {
    shard.send(SESSION, ToData::Interest { data_info_id: id(name), have: DatumVersion::UNKNOWN });
    match &shard.turn()[0].1 {
        ToSession::Snapshot { version, publishers, .. } if publishers.is_empty() => *version,
        other => panic!("{other:?} is no empty list"),
    }
}

fn assert_bounded(shard: &mut TestShard) {
    let stats = shard.data.refresh_stats();
    let bytes = (stats.memory_services + stats.memory_removals) as usize;
    assert!(bytes < BUDGET / 4, "{bytes}");
}

#[test]
fn an_evicted_service_gets_a_higher_version_and_an_unknown_one_gets_none() {
    let mut shard = small_shard(DatumVersion::UNKNOWN);

    let version = churn(&mut shard);

    assert_bounded(&mut shard);
    assert!(look_up(&mut shard, "s") > version);
    assert_eq!(look_up(&mut shard, "other"), DatumVersion::UNKNOWN);
    shard.advance(limits::EMPTY_DATUM_TTL);
    assert_eq!(look_up(&mut shard, "0"), DatumVersion::UNKNOWN);
}

#[test]
fn a_watched_empty_service_is_not_evicted() {
    let mut shard = small_shard(DatumVersion::UNKNOWN);
    shard.interest(SESSION, DatumVersion::UNKNOWN);

    assert_eq!(churn(&mut shard), shard.version());
}

#[test]
fn a_restart_loads_what_fits_and_outranks_what_the_journal_lacks() {
    let version = |number| DatumVersion::new(10 + number as u64);
    let mut shard = small_shard(version(SERVICES));
    let services = (0..SERVICES).map(|it| ReplayedService {
        data_info_id: id(&it.to_string()),
        version: version(it),
        publishers: Vec::new(),
    });

    shard.data.recover(shard.now.monotonic, Duration::ZERO, services.collect());

    assert_bounded(&mut shard);
    assert_eq!(look_up(&mut shard, "4999"), version(4_999));
    for name in ["0", "evicted before the snapshot"] {
        assert!(look_up(&mut shard, name) > version(SERVICES));
    }
}
