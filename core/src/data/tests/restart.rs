//! Tests of what a shard serves after a kill or a power loss.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{RegisterId, RegistrationOwner};

use super::journal::{BOOT, JournaledShard, ShardTestDisk, now, replay};
use super::{closed, publisher};
use crate::data::journal::Durability;
use crate::data::{DataReport, Event};
use crate::limits;

#[test]
fn a_killed_node_serves_the_same_lists_under_the_same_versions() {
    let mut node = JournaledShard::new();
    for register_id in ["a", "b", "c"] {
        node.put("s", publisher(register_id, 1, 1, "here"));
    }
    node.remove("s", "b", closed(1, 1));
    node.put("t", publisher("x", 1, 1, "there"));
    node.remove("t", "x", closed(1, 1));
    node.settle();
    let versions = [node.version("s"), node.version("t")];

    let mut node = node.kill();
    node.interest("s");
    node.interest("t");
    node.settle();

    assert_eq!(node.take_pushed(), [(versions[0], 2), (versions[1], 0)]);
    assert_eq!(node.data.awaited_count(), 2);
}

#[test]
fn a_returning_publisher_causes_a_push_only_if_it_changed() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "one"));
    node.put("s", publisher("b", 1, 1, "two"));
    node.settle();
    let mut node = node.kill();
    node.interest("s");
    node.settle();
    node.take_pushed();

    node.put("s", publisher("a", 2, 1, "one"));
    node.settle();
    assert!(node.take_pushed().is_empty());
    node.put("s", publisher("b", 2, 2, "changed"));
    node.settle();

    assert_eq!(node.take_pushed().len(), 1);
    assert_eq!(node.data.awaited_count(), 0);
}

#[test]
fn missing_publishers_are_removed_after_the_grace_in_one_notice() {
    let mut node = JournaledShard::new();
    for number in 0..10 {
        node.put("s", publisher(&format!("p{number}"), 1, 1, "here"));
    }
    node.settle();
    let mut node = node.kill();
    node.interest("s");
    node.put("s", publisher("p3", 2, 1, "here"));
    node.settle();
    node.take_pushed();

    node.advance(limits::RESTART_GRACE - Duration::from_millis(1));
    assert!(node.take_pushed().is_empty());
    node.advance(Duration::from_millis(1));

    assert_eq!(node.take_pushed().iter().map(|pushed| pushed.1).collect::<Vec<_>>(), [9]);
    assert_eq!(node.stored("s"), 1);
    let over = DataReport::RestartGraceEnded { removed: 9, awaited: 10 };
    assert_eq!(node.reports, [over]);
}

#[test]
fn the_grace_lasts_while_a_slow_client_is_still_registering_its_publishers() {
    let mut node = JournaledShard::new();
    for number in 0..19 {
        node.put("s", publisher(&format!("p{number}"), 1, 1, "here"));
    }
    node.settle();
    let mut node = node.kill();

    node.advance(Duration::from_secs(10));
    for number in 0..18 {
        node.advance(Duration::from_secs(3));
        assert_eq!(node.stored("s"), 19, "before publisher {number}");
        node.put("s", publisher(&format!("p{number}"), 2, 1, "here"));
        node.settle();
    }
    node.advance(Duration::from_secs(5));

    assert_eq!(node.reports, [DataReport::RestartGraceEnded { removed: 1, awaited: 19 }]);
}

#[test]
fn a_grace_begins_when_clients_can_come_back() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "here"));
    node.settle();

    node.advance(limits::JOURNAL_GATHER_MAX);
    let durability = Durability::Interval(Duration::from_secs(1));
    let mut node = JournaledShard::prepare(node.disk, node.now, BOOT, durability);
    node.advance(2 * limits::RESTART_GRACE);
    node.data.serve(node.now.monotonic);

    node.advance(limits::RESTART_GRACE - Duration::from_millis(1));
    assert_eq!(node.data.awaited_count(), 1);
    node.advance(Duration::from_millis(1));
    assert_eq!(node.data.awaited_count(), 0);
}

#[test]
fn missing_publishers_stay_while_graces_are_paused() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "here"));
    node.settle();
    let mut node = node.kill();

    node.handle(Event::PauseGraces(true));
    node.advance(2 * limits::RESTART_GRACE);
    assert_eq!(node.stored("s"), 1);
    node.handle(Event::PauseGraces(false));
    node.settle();

    assert_eq!(node.stored("s"), 0);
}

#[test]
fn overload_extends_the_restart_grace_period_up_to_a_limit() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "here"));
    node.settle();
    let mut node = node.kill();

    node.data.set_obstacle(node.now.monotonic, true);
    node.advance(limits::ClientTimes::BOLT.cap);
    assert_eq!(node.stored("s"), 1);
    node.advance(limits::RESTART_GRACE);

    assert_eq!(node.stored("s"), 0);
}

#[test]
fn the_grace_is_extended_while_most_of_many_are_missing_and_ends_at_last() {
    let mut node = JournaledShard::new();
    for number in 0..20 {
        node.put("s", publisher(&format!("p{number}"), 1, 1, "here"));
    }
    node.settle();
    let mut node = node.kill();

    node.advance(limits::RESTART_GRACE);
    assert_eq!(node.stored("s"), 20);
    let extended = DataReport::RestartGraceExtended { missing: 20, awaited: 20 };
    assert_eq!(node.reports, [extended]);
    node.advance(limits::ClientTimes::AFTER_OUTAGE.cap - limits::RESTART_GRACE);
    assert_eq!(node.stored("s"), 20);
    node.advance(limits::RESTART_GRACE);

    assert_eq!(node.stored("s"), 0);
}

#[test]
fn versions_grow_over_a_kill_and_a_power_cut_though_the_clock_goes_back_an_hour() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "one"));
    node.settle();
    for power in [false, true] {
        let last = node.version("s");
        node.now.wall_ms -= 3_600_000;
        node = if power { node.cut_power() } else { node.kill() };
        node.put("s", publisher("b", 1, 1, if power { "two" } else { "one" }));
        node.settle();
        assert!(node.version("s") > last);
        // None of this is fsynced.
        node.put("s", publisher("c", 1, 1, if power { "two" } else { "one" }));
        node.turn();
        node.work();
    }
}

#[test]
fn after_a_long_idle_time_versions_stay_below_the_limit() {
    let mut node = JournaledShard::new();
    node.advance(Duration::from_secs(3_600));

    node.put("s", publisher("a", 1, 1, "one"));
    node.turn();
    let issued = node.version("s");
    let node = node.cut_power();

    assert!(node.data.state.versions.highest() > issued);
}

#[test]
fn after_a_power_cut_a_list_is_withheld_until_it_is_whole() {
    let mut node = JournaledShard::new();
    for register_id in ["a", "b"] {
        node.put("s", publisher(register_id, 1, 1, register_id));
    }
    node.settle();
    node.advance(Duration::from_secs(2));
    // This is visible, and then lost with the power.
    node.put("s", publisher("c", 1, 1, "c"));
    node.turn();
    node.work();
    let pushed_version = node.version("s");

    let mut node = node.cut_power();
    node.interest("s");
    node.put("s", publisher("c", 2, 1, "c"));
    node.put("s", publisher("a", 2, 1, "a"));
    node.settle();
    assert!(node.take_pushed().is_empty());
    node.put("s", publisher("b", 2, 1, "b"));
    node.settle();

    let pushed = node.take_pushed();
    assert_eq!(pushed[0].1, 3);
    assert!(pushed[0].0 > pushed_version);
}

#[test]
fn after_a_power_cut_a_list_is_withheld_for_ten_seconds_at_most() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "here"));
    node.advance(Duration::from_secs(2));
    let mut node = node.cut_power();
    node.interest("s");
    node.settle();
    assert!(node.take_pushed().is_empty());

    node.advance(limits::WITHHELD_AFTER_POWER_LOSS);

    assert_eq!(node.take_pushed().first().map(|pushed| pushed.1), Some(1));
}

#[test]
fn a_list_that_a_power_cut_lost_entirely_is_withheld_although_a_publisher_is_back() {
    let mut node = JournaledShard::new();
    for register_id in ["a", "b"] {
        node.put("s", publisher(register_id, 1, 1, register_id));
    }
    node.advance(limits::JOURNAL_GATHER_MAX);
    let mut node = node.cut_power();
    assert_eq!(node.stored("s"), 0);

    node.put("s", publisher("a", 2, 1, "a"));
    node.interest("s");
    node.settle();
    assert_eq!(node.take_pushed(), []);
    node.put("s", publisher("b", 2, 1, "b"));
    node.advance(limits::WITHHELD_AFTER_POWER_LOSS);

    assert_eq!(node.take_pushed().first(), Some(&(node.version("s"), 2)));
}

#[test]
fn the_last_writes_of_a_killed_process_are_fsynced_by_the_next() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "here"));
    node.advance(limits::JOURNAL_GATHER_MAX);
    assert!(node.disk.stable != node.disk.page_cache, "not fsynced yet");

    let mut node = node.kill_at_once();
    node.advance(Duration::from_secs(1));

    assert_eq!(node.cut_power().stored("s"), 1);
}

#[test]
fn the_version_that_a_list_gets_after_a_power_cut_is_in_the_journal() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "here"));
    node.advance(Duration::from_secs(2));
    let before = node.version("s");
    let mut node = node.cut_power();

    // The publisher returns unchanged, which writes no record.
    node.put("s", publisher("a", 2, 1, "here"));
    node.interest("s");
    node.settle();

    let (_, replayed) = replay(&node.disk);
    let journaled = replayed.services[0].version;
    assert_eq!(node.take_pushed(), [(journaled, 1)]);
    assert!(journaled > before);
}

#[test]
fn if_pushes_wait_for_fsync_a_power_cut_loses_nothing_pushed() {
    let mut node = JournaledShard::start(ShardTestDisk::default(), now(), BOOT, Durability::Always);
    node.interest("s");
    node.put("s", publisher("a", 1, 1, "one"));
    while node.take_pushed().iter().all(|pushed| pushed.1 == 0) {
        node.turn();
        node.work();
    }

    assert_eq!(node.cut_power().stored("s"), 1);
}

#[test]
fn a_client_that_returns_under_another_id_replaces_its_predecessor() {
    let mut node = JournaledShard::new();
    for register_id in ["a", "b"] {
        node.put("s", publisher(register_id, 1, 1, register_id));
    }
    node.settle();
    let mut node = node.kill();
    node.interest("s");
    node.settle();
    node.take_pushed();

    let mut restarted = publisher("c", 1, 1, "a");
    restarted.address = SocketAddr::from(([10, 0, 0, 1], 5000)).into();
    node.put("s", restarted);
    node.settle();

    assert_eq!(node.take_pushed().iter().map(|pushed| pushed.1).collect::<Vec<_>>(), [2]);
    assert_eq!((node.stored("s"), node.data.awaited_count()), (2, 1));
}

#[test]
fn a_predecessor_is_replaced_only_by_its_owner_unless_its_id_reveals_none() {
    let owned = |id: &str, owner: Option<&str>| {
        let owner = owner.map(|name| RegistrationOwner::new(name, Some(1)));
        let id = RegisterId::new(id).scoped_to(owner).to_string();
        publisher(&id, 1, 1, "same")
    };
    for (before, after, stored) in [
        (None, Some("a"), 1),
        (Some("a"), Some("a"), 1),
        (Some("a"), Some("b"), 2),
        (Some("a"), None, 2),
    ] {
        let mut node = JournaledShard::new();
        node.put("s", owned("old", before));
        node.settle();
        let mut node = node.kill();

        node.put("s", owned("new", after));

        assert_eq!(node.stored("s"), stored, "{before:?} {after:?}");
    }
}

#[test]
fn a_publisher_with_other_data_or_another_address_has_no_predecessor() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "same"));
    node.put("s", publisher("b", 1, 1, "same"));
    node.settle();
    let mut node = node.kill();

    let mut elsewhere = publisher("c", 1, 1, "same");
    elsewhere.address = SocketAddr::from(([10, 0, 0, 2], 4000)).into();
    node.put("s", elsewhere);
    node.put("s", publisher("d", 1, 1, "other"));
    assert_eq!((node.stored("s"), node.data.awaited_count()), (4, 2));
    node.put("s", publisher("e", 1, 1, "same"));
    node.put("s", publisher("b", 1, 1, "same"));

    assert_eq!((node.stored("s"), node.data.awaited_count()), (4, 0));
}

#[test]
fn a_client_taken_offline_is_not_awaited() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "one"));
    let mut elsewhere = publisher("b", 1, 1, "two");
    elsewhere.address = SocketAddr::from(([10, 0, 0, 2], 4000)).into();
    node.put("s", elsewhere);
    node.settle();
    let mut node = node.kill();

    node.expel(ClientSelector::by_addresses([[10, 0, 0, 2].into()]));

    assert_eq!((node.stored("s"), node.data.awaited_count()), (1, 1));
}

#[test]
fn an_application_taken_offline_is_not_awaited() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "one"));
    for (register_id, service) in [("b", "s"), ("c", "t")] {
        let mut other = publisher(register_id, 1, 1, "two");
        other.app = "other".into();
        node.put(service, other);
    }
    node.settle();
    let mut node = node.kill();
    let address = publisher("a", 1, 1, "one").address.ip();

    node.expel(ClientSelector::by_apps([([10, 0, 0, 99].into(), "other".into())]));
    assert_eq!(node.data.awaited_count(), 3);
    node.expel(ClientSelector::by_apps([(address, "other".into())]));

    assert_eq!((node.stored("s"), node.stored("t")), (1, 0));
    assert_eq!(node.data.awaited_count(), 1);
}
