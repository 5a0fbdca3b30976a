//! Tests of each table change, and of the invariants that hold under any sequence of changes.

use std::collections::BTreeSet;

use super::*;
use crate::link::Roles;

const SLOTS: SlotCount = SlotCount::new(8);
const SLOT: Slot = Slot(3);

fn node(id: u64, incarnation: u64) -> SlotTableNode {
    SlotTableNode {
        id: NodeId(id),
        incarnation: Incarnation(incarnation),
        roles: Roles { session: true, data: true, meta: false },
        weight: 1,
        state: NodeState::Join,
        has_previous_data: true,
    }
}

/// Applies each kind of change with the next table version.
trait ApplyNext {
    fn then(&mut self, change: &TableChange) -> bool;
    fn joined(&mut self, node: SlotTableNode) -> bool;
    fn down(&mut self, id: u64, incarnation: u64) -> bool;
}

impl ApplyNext for SlotTable {
    fn then(&mut self, change: &TableChange) -> bool {
        self.apply(change, self.version().next())
    }

    fn joined(&mut self, node: SlotTableNode) -> bool {
        self.join(node, self.version().next())
    }

    fn down(&mut self, id: u64, incarnation: u64) -> bool {
        self.mark_down(NodeId(id), Incarnation(incarnation), self.version().next())
    }
}

fn alone(generation: u32, count: SlotCount) -> SlotTable {
    let number = 1;
    SlotTable::first(TableVersion { generation, number }, count, node(1, 10))
}

fn learn(id: u64) -> TableChange {
    TableChange::Learn { node: NodeId(id), slots: vec![SLOT] }
}

fn follow(id: u64) -> TableChange {
    TableChange::Follow { node: NodeId(id), slots: vec![SLOT] }
}

/// Returns the owner's report that the slot's learner is in sync.
fn in_sync(table: &SlotTable) -> TableChange {
    let row = table.row(SLOT);
    let learner = row.learner().expect("a learner");
    let node = table.node(learner.node).expect("it is up");
    TableChange::InSync(vec![InSyncReport {
        slot: SLOT,
        epoch: row.epoch,
        learner: node.id,
        incarnation: node.incarnation,
        since: learner.since,
    }])
}

fn complete(table: &SlotTable) -> TableChange {
    let epoch = table.row(SLOT).epoch;
    TableChange::Complete(vec![TakeoverReport { slot: SLOT, epoch }])
}

/// Three nodes; node 1 owns everything.
fn three() -> SlotTable {
    let mut table = alone(0, SLOTS);
    for id in [2, 3] {
        assert!(table.joined(node(id, id * 10)));
    }
    table
}

/// Node 1 owns the slot, node 2 is its first replica, node 3 follows.
fn replicated() -> SlotTable {
    let mut table = three();
    assert!(table.then(&learn(2)));
    assert!(table.then(&in_sync(&table)));
    assert!(table.then(&follow(3)));
    table
}

#[test]
fn the_first_data_node_owns_every_slot_and_joining_nodes_none() {
    let table = three();

    assert!(table.rows().all(|(_, row)| *row == SlotRow::owned_by(NodeId(1))));
    let states: Vec<_> = table.nodes().iter().map(|node| node.state).collect();
    assert_eq!(states, [NodeState::Working, NodeState::Join, NodeState::Join]);
    assert_eq!(table.sessions().len(), 3);
}

#[test]
fn the_first_replica_takes_over_cleanly_and_a_follower_becomes_learner() {
    let mut table = replicated();
    let before = table.row(SLOT).epoch;

    assert!(table.down(1, 10));

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.epoch), (NodeId(2), before.next()));
    assert!(row.is_clean_takeover && !row.is_complete);
    let learner = row.learner().map(|learner| (learner.node, learner.since));
    assert_eq!(learner, Some((NodeId(3), table.version())));
    assert_eq!(table.session(NodeId(1)), None);
}

#[test]
fn a_new_generation_retains_owners_and_has_no_in_sync_replica() {
    let mut table = replicated();
    let last_of_the_lost = table.row(SLOT).epoch.next();
    let since = TableVersion { generation: 1, number: 0 };

    table.start_generation(since);

    let row = table.row(SLOT);
    assert_eq!(row.owner, NodeId(1));
    assert!(row.epoch > last_of_the_lost && !row.is_clean_takeover && !row.is_complete);
    assert_eq!(row.first_replica, None);
    let learner = row.learner().map(|learner| (learner.node, learner.since));
    assert_eq!(learner, Some((NodeId(2), since)));
    assert!(row.has_replica_on(NodeId(3)));
    assert!(table.then(&in_sync(&table)));
    assert!(table.down(1, 10));
    assert_eq!(table.row(SLOT).owner, NodeId(2));
}

#[test]
fn without_a_first_replica_a_follower_takes_over_uncleanly() {
    let mut table = three();
    table.then(&follow(3));
    table.then(&learn(2));

    table.down(1, 10);

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.is_clean_takeover), (NodeId(2), false));
    assert_eq!(row.learner().map(|it| it.node), Some(NodeId(3)));
}

#[test]
fn slots_without_a_replica_go_to_working_nodes() {
    let mut table = alone(0, SlotCount::new(64));
    for id in [2, 3, 4] {
        table.joined(node(id, id * 10));
    }
    for id in [2, 3] {
        let state = NodeState::Working;
        table.then(&TableChange::State { node: NodeId(id), state });
    }

    table.down(1, 10);

    let owners: BTreeSet<_> = table.rows().map(|(_, row)| row.owner.0).collect();
    assert_eq!(owners, BTreeSet::from([2, 3]));
    assert!(table.rows().all(|(_, row)| !row.is_clean_takeover));
}

#[test]
fn a_lost_first_replica_is_replaced_by_a_follower() {
    let mut table = replicated();
    let epoch = table.row(SLOT).epoch;

    table.down(2, 20);

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.first_replica), (NodeId(1), None));
    assert_eq!(row.epoch, epoch, "the ownership is the same");
    assert_eq!(row.learner().map(|it| it.node), Some(NodeId(3)));
}

#[test]
fn only_a_complete_owner_hands_over_and_only_to_its_first_replica() {
    let mut table = replicated();
    let epoch = table.row(SLOT).epoch;

    assert!(table.then(&TableChange::Move(vec![SLOT])));

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.handoff_from), (NodeId(2), Some(NodeId(1))));
    assert_eq!(row.first_replica, Some(NodeId(1)));
    assert_eq!(row.epoch, epoch.next());
    assert!(row.is_clean_takeover && !row.is_complete);
    assert!(!table.then(&TableChange::Move(vec![SLOT])), "not complete yet");
    assert!(table.then(&complete(&table)));
    assert_eq!(table.row(SLOT).handoff_from, None);
    assert!(table.then(&TableChange::Move(vec![SLOT])));
    assert_eq!(table.row(SLOT).owner, NodeId(1));
    assert!(!table.then(&TableChange::Move(vec![Slot(0)])), "no replica");
}

#[test]
fn a_predecessor_that_goes_down_hands_nothing_over() {
    let mut table = replicated();
    table.then(&TableChange::Move(vec![SLOT]));
    let epoch = table.row(SLOT).epoch;

    table.down(1, 10);

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.handoff_from), (NodeId(2), None));
    assert_eq!(row.epoch, epoch, "what sessions said counts");
}

#[test]
fn no_report_promotes_a_restarted_or_readded_learner() {
    let mut table = three();
    table.then(&learn(2));
    let early = in_sync(&table);
    let release = TableChange::Release { node: NodeId(2), slots: vec![SLOT] };
    table.then(&release);
    table.then(&learn(2));
    assert!(!table.then(&early), "added again");

    let of_previous_incarnation = in_sync(&table);
    table.joined(node(2, 21));
    table.then(&learn(2));
    assert!(!table.then(&of_previous_incarnation), "came back");

    assert!(table.then(&in_sync(&table)));
    assert_eq!(table.row(SLOT).first_replica, Some(NodeId(2)));
}

#[test]
fn a_report_of_another_epoch_is_ignored() {
    let mut table = replicated();
    let (early, earlier) = (complete(&table), make_third_in_sync(&mut table));
    table.then(&TableChange::Move(vec![SLOT]));

    assert!(!table.then(&early));
    assert!(!table.then(&earlier));
}

/// Makes node 3 the learner, and returns the report that it is in sync.
fn make_third_in_sync(table: &mut SlotTable) -> TableChange {
    assert!(table.then(&learn(3)));
    in_sync(table)
}

#[test]
fn an_in_sync_report_implies_a_finished_takeover() {
    let mut table = replicated();
    table.then(&TableChange::Move(vec![SLOT]));
    let report = make_third_in_sync(&mut table);

    assert!(table.then(&report));

    let row = table.row(SLOT);
    assert!(row.is_complete && row.handoff_from.is_none());
    assert_eq!(row.first_replica, Some(NodeId(3)));
    assert!(!table.then(&complete(&table)), "known");
}

#[test]
fn the_former_first_replica_follows_on() {
    let mut table = replicated();
    let report = make_third_in_sync(&mut table);

    assert!(table.then(&report));

    let row = table.row(SLOT);
    assert_eq!(row.first_replica, Some(NodeId(3)));
    assert!(row.follower(NodeId(2)).is_some_and(|it| !it.is_learner));
}

#[test]
fn a_new_incarnation_ends_the_previous_one() {
    let mut table = replicated();

    table.joined(node(1, 11));

    assert_eq!(table.row(SLOT).owner, NodeId(2));
    assert_eq!(table.session(NodeId(1)), Some(Incarnation(11)));
    assert!(!table.down(1, 10), "that was the former");
    assert!(!table.joined(node(1, 11)), "it is there");
}

#[test]
fn a_restarted_single_node_owns_all_slots_in_a_new_epoch() {
    let mut table = alone(2, SLOTS);
    let before = table.row(SLOT).epoch;
    assert_eq!(before, Epoch::first_of(2));

    table.joined(node(1, 11));

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.epoch), (NodeId(1), before.next()));
    assert!(!row.is_clean_takeover && !row.is_complete);
}

#[test]
fn leaving_nodes_and_owners_get_no_replica() {
    let mut table = three();
    let state = NodeState::Leaving;
    let node = NodeId(2);
    table.then(&TableChange::State { node, state });

    assert!(!table.then(&learn(2)));
    assert!(!table.then(&learn(1)));
    assert!(!table.then(&follow(1)));
    assert!(!table.then(&follow(4)), "nobody");
}

#[test]
fn unknown_slots_change_nothing() {
    let mut table = three();
    let (node, slots) = (NodeId(2), vec![Slot(8)]);
    let version = table.version();

    assert!(!table.then(&TableChange::Learn { node, slots }));
    assert!(
        !table.then(&TableChange::Complete(vec![TakeoverReport {
            slot: Slot(8),
            epoch: Epoch::FIRST,
        }]))
    );
    assert_eq!(table.version(), version);
}

/// Node 1 owns the slot, node 2 is its first replica, and node 3 follows. All three have been
/// killed.
fn killed() -> SlotTable {
    let mut table = replicated();
    table.then(&complete(&table));
    table
}

#[test]
fn after_all_were_killed_a_slot_goes_to_a_returned_previous_replica() {
    // Try several orders of return. The last node is declared down before it returns.
    for [first, second, last] in [[1, 2, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
        let mut table = killed();

        table.joined(node(first, first * 10 + 1));
        table.joined(node(second, second * 10 + 1));
        table.down(last, last * 10);

        let row = table.row(SLOT);
        let best = if last == 1 { 2 } else { 1 };
        assert_eq!(row.owner, NodeId(best), "{first} {second}");
        // The owner and the first replica may each have continued for a while without the other.
        let sources: Vec<_> = row.recovery_sources().collect();
        assert_eq!(sources, [NodeId(3 - best)]);
    }
}

#[test]
fn an_empty_owner_yields_to_a_returning_previous_replica() {
    let mut table = killed();
    table.joined(node(4, 40));
    for id in [1, 2, 3] {
        table.down(id, id * 10);
    }
    assert_eq!(table.row(SLOT).owner, NodeId(4));
    assert_eq!(table.row(SLOT).recovery_sources().count(), 3);
    let forgetful = SlotTableNode { has_previous_data: false, ..node(1, 11) };

    table.joined(forgetful);
    assert_eq!(table.row(SLOT).owner, NodeId(4));
    let epoch = table.row(SLOT).epoch;
    table.joined(node(2, 21));

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.epoch), (NodeId(2), epoch.next()));
    assert!(row.recovery_sources().next().is_none() && !row.is_clean_takeover);
    table.then(&complete(&table));
    assert_eq!(table.row(SLOT).previous_replicas, []);
}

#[test]
fn a_replica_that_was_left_behind_gives_a_slot_to_its_last_owner() {
    let mut table = killed();
    table.down(3, 30);
    // Node 1 continues alone, and is killed while no other replica is up.
    table.down(2, 20);

    table.joined(node(2, 21));
    table.down(1, 10);
    let row = table.row(SLOT);
    assert_eq!(row.owner, NodeId(2));
    assert_eq!(row.recovery_sources().collect::<Vec<_>>(), [NodeId(1)]);
    table.joined(node(1, 11));

    let row = table.row(SLOT);
    assert_eq!(row.owner, NodeId(1));
    assert!(row.recovery_sources().next().is_none());
}

#[test]
fn a_live_follower_is_preferred_to_a_stale_previous_replica() {
    let mut table = killed();
    table.joined(node(2, 21));

    table.down(1, 10);

    assert_eq!(table.row(SLOT).owner, NodeId(3));
}

/// Applies a pseudo-random change, whether plausible or not.
fn change_anything(table: &mut SlotTable, number: u64) -> bool {
    let id = NodeId(number / 16 % 5 + 1);
    let slots = vec![Slot((number / 128 % 8) as u16), Slot((number / 1024 % 8) as u16)];
    let incarnation = table.node(id).map(|node| node.incarnation);
    let change = match number % 16 {
        0 => return table.joined(node(id.0, number)),
        1 | 2 => {
            return table
                .joined(node(id.0, incarnation.map_or(number, |incarnation| incarnation.0)));
        }
        3 => return table.down(id.0, incarnation.map_or(0, |incarnation| incarnation.0)),
        4 => TableChange::State { node: id, state: NodeState::Working },
        5 | 6 => TableChange::Follow { node: id, slots },
        7..=9 => TableChange::Learn { node: id, slots },
        10 => TableChange::Release { node: id, slots },
        11 => TableChange::Move(slots),
        12 | 13 => TableChange::Complete(
            slots
                .into_iter()
                .map(|slot| TakeoverReport { slot, epoch: table.row(slot).epoch })
                .collect(),
        ),
        _ => {
            TableChange::InSync(slots.into_iter().filter_map(|slot| report(table, slot)).collect())
        }
    };
    table.then(&change)
}

fn report(table: &SlotTable, slot: Slot) -> Option<InSyncReport> {
    let row = table.row(slot);
    let learner = row.learner()?;
    Some(InSyncReport {
        slot,
        epoch: row.epoch,
        learner: learner.node,
        incarnation: table.node(learner.node)?.incarnation,
        since: learner.since,
    })
}

#[test]
fn each_slot_always_has_one_owner_and_replicas_on_other_live_nodes() {
    for seed in 0..200 {
        let mut table = alone(0, SLOTS);
        for step in 0..400 {
            let before = table.clone();

            let changed = change_anything(&mut table, mix(seed << 32 | step));

            assert_eq!(changed, table != before, "seed {seed}, step {step}");
            assert_eq!(changed, table.version() > before.version());
            for ((slot, now), (_, then)) in table.rows().zip(before.rows()) {
                assert_invariants(&table, slot, then, now);
            }
        }
    }
}

fn assert_invariants(table: &SlotTable, slot: Slot, then: &SlotRow, now: &SlotRow) {
    let holders: Vec<_> = now.holders().collect();
    let distinct: BTreeSet<_> = holders.iter().collect();
    assert_eq!(distinct.len(), holders.len(), "{slot:?} {now:?}");
    let is_up = |node: NodeId| table.node(node).is_some_and(|node| node.roles.data);
    assert!(holders[1..].iter().all(|&node| is_up(node)), "{now:?}");
    assert!(is_up(now.owner) || table.nodes().is_empty(), "{now:?}");
    let learners = now.followers.iter().filter(|it| it.is_learner).count();
    assert!(learners <= 1, "{now:?}");
    assert!(now.handoff_from.is_none_or(|from| now.first_replica == Some(from)));
    assert!(now.epoch >= then.epoch);
    if now.owner != then.owner {
        assert!(now.epoch > then.epoch, "{then:?} {now:?}");
        assert_eq!(now.is_clean_takeover, then.first_replica == Some(now.owner));
    }
    if now.epoch > then.epoch {
        assert!(!now.is_complete);
    }
}

#[test]
fn the_node_for_an_orphaned_slot_is_as_specified() {
    let successors = Successors { all: (1..=5).map(NodeId).collect(), with_data: Vec::new() };

    let nodes = (0..12).filter_map(|slot| successors.any_for(Slot(slot)));

    assert_eq!(nodes.collect::<Vec<_>>(), [2, 2, 4, 1, 2, 1, 4, 2, 1, 3, 3, 2].map(NodeId));
}
