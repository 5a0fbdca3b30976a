//! Tests of an owner, and of a previous replica, whose journal may lack changes.

use super::*;
use crate::data::journal::{Durability, ExistingLog, JournalOptions};

#[derive(Clone, Copy, PartialEq)]
enum Ending {
    Killed,
    PowerLoss,
    Damaged,
}

/// A shard that has replayed these publishers at this version.
fn restored(ending: Ending, version: u64, ids: &[&str]) -> Data {
    let options = JournalOptions {
        durability: Durability::Off,
        cluster: 0,
        shard: 0,
        shards: 1,
        boot_id: [2; 16],
    };
    let existing = ExistingLog {
        boot_id: (ending == Ending::PowerLoss).then_some([1; 16]),
        has_gap: ending == Ending::Damaged,
        ..ExistingLog::default()
    };
    let version = DatumVersion::new(8 * version);
    let mut data = Data::new(Seed(1), version, Journal::new(options, existing, version));
    let publishers =
        ids.iter().map(|it| Publisher { holder: Holder::RESTORED, ..published(C, it, 1) });
    let service = ReplayedService {
        data_info_id: id("s"),
        version,
        publishers: publishers.map(Arc::new).collect(),
    };
    data.recover(Instant(1), limits::RESTART_GRACE, vec![service]);
    data
}

/// All nodes are back. `B` owned the slot and does so again, and `A` was a follower.
fn returned(owner: Data, follower: Data) -> TestDataNodes {
    let mut nodes = TestDataNodes::new();
    nodes.shards = vec![follower, owner, replayed(1)];
    nodes.row = SlotRow {
        is_clean_takeover: false,
        is_complete: false,
        previous_replicas: [(B, Completeness::All), (A, Completeness::Some)]
            .map(|(node, completeness)| PreviousReplica { node, completeness })
            .into(),
        ..SlotRow::owned_by(B)
    };
    ALL.into_iter().for_each(|it| nodes.join(it, INCARNATION));
    ALL.into_iter().for_each(|it| nodes.resync(it, Vec::new()));
    nodes.deliver();
    assert!(nodes.data(B).is_complete(&id("s")));
    nodes
}

/// The lengths of the lists that sessions have received.
fn sent_lists(nodes: &mut TestDataNodes) -> Vec<usize> {
    nodes.deliver();
    let lengths = nodes.to_sessions.iter().filter_map(|(.., it)| match it {
        ToSession::Snapshot { publishers, .. } => Some(publishers.len()),
        _ => None,
    });
    lengths.collect()
}

fn asked_after(ending: Ending) -> TestDataNodes {
    let [owner, follower] = [(); 2].map(|()| restored(ending, 1, &["p", "q"]));
    let mut nodes = returned(owner, follower);
    nodes.interest(C);
    nodes
}

#[test]
fn the_newest_journal_decides_whatever_the_table_ranks_first() {
    for (version, expected) in [(1, ["p", "r"]), (3, ["p", "q"])] {
        let owner = restored(Ending::PowerLoss, version, &["p", "q"]);
        let nodes = returned(owner, restored(Ending::PowerLoss, 2, &["p", "r"]));

        assert_eq!(nodes.stored(B), expected);
    }
}

#[test]
fn a_damaged_journal_shortens_no_list_of_another_node() {
    for other in [Ending::PowerLoss, Ending::Damaged] {
        let damaged = || restored(Ending::Damaged, 3, &["p"]);
        let whole = || restored(other, 2, &["p", "q"]);

        assert_eq!(returned(damaged(), whole()).stored(B), ["p", "q"]);
        assert_eq!(returned(whole(), damaged()).stored(B), ["p", "q"]);
    }
}

#[test]
fn a_list_is_withheld_until_its_publishers_are_back() {
    let mut nodes = asked_after(Ending::PowerLoss);

    nodes.put(C, B, "p", 1);
    assert!(sent_lists(&mut nodes).is_empty());
    nodes.put(C, B, "q", 1);
    assert_eq!(sent_lists(&mut nodes), [2]);
}

#[test]
fn a_withheld_list_is_sent_whole_after_the_timeout() {
    let mut nodes = asked_after(Ending::PowerLoss);
    assert!(sent_lists(&mut nodes).is_empty());

    nodes.now.monotonic = nodes.now.monotonic + limits::WITHHELD_AFTER_POWER_LOSS;

    assert_eq!(sent_lists(&mut nodes), [2]);
}

#[test]
fn no_list_is_withheld_after_a_kill() {
    assert_eq!(sent_lists(&mut asked_after(Ending::Killed)), [2]);
}
