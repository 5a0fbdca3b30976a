//! Tests of each table change, and of the invariants that hold under any sequence of changes.

use std::collections::BTreeSet;

use super::*;
use crate::cluster::link::Roles;

const SLOTS: SlotCount = SlotCount::new(8);
const SLOT: Slot = Slot(3);

fn node(id: u64, life: u64) -> Node {
    Node {
        id: NodeId(id),
        incarnation: Incarnation(life),
        roles: Roles {
            session: true,
            data: true,
            meta: false,
        },
        weight: 1,
        state: NodeState::Join,
        remembers: true,
    }
}

/// Applies each kind of change with the next table version.
trait Next {
    fn then(&mut self, change: &Change) -> bool;
    fn joined(&mut self, node: Node) -> bool;
    fn down(&mut self, id: u64, life: u64) -> bool;
}

impl Next for Table {
    fn then(&mut self, change: &Change) -> bool {
        self.apply(change, self.epoch().next())
    }

    fn joined(&mut self, node: Node) -> bool {
        self.join(node, self.epoch().next())
    }

    fn down(&mut self, id: u64, life: u64) -> bool {
        self.lose(NodeId(id), Incarnation(life), self.epoch().next())
    }
}

fn alone(generation: u32, count: SlotCount) -> Table {
    let number = 1;
    Table::first(Epoch { generation, number }, count, node(1, 10))
}

fn learn(id: u64) -> Change {
    Change::Learn {
        node: NodeId(id),
        slots: vec![SLOT],
    }
}

fn follow(id: u64) -> Change {
    Change::Follow {
        node: NodeId(id),
        slots: vec![SLOT],
    }
}

/// Returns the owner's report that the slot's learner is in sync.
fn level(table: &Table) -> Change {
    let row = table.row(SLOT);
    let learner = row.learner().expect("a learner");
    let node = table.node(learner.node).expect("it is up");
    Change::Level(vec![Level {
        slot: SLOT,
        counter: row.counter,
        learner: node.id,
        incarnation: node.incarnation,
        since: learner.since,
    }])
}

fn complete(table: &Table) -> Change {
    let counter = table.row(SLOT).counter;
    Change::Complete(vec![Complete {
        slot: SLOT,
        counter,
    }])
}

/// Three nodes; node 1 owns everything.
fn three() -> Table {
    let mut table = alone(0, SLOTS);
    for id in [2, 3] {
        assert!(table.joined(node(id, id * 10)));
    }
    table
}

/// Node 1 owns the slot, node 2 is its first replica, node 3 follows.
fn copied() -> Table {
    let mut table = three();
    assert!(table.then(&learn(2)));
    assert!(table.then(&level(&table)));
    assert!(table.then(&follow(3)));
    table
}

#[test]
fn the_first_data_node_has_every_slot_and_who_joins_has_none() {
    let table = three();

    assert!(table.rows().all(|(_, row)| *row == Row::of(NodeId(1))));
    let states: Vec<_> = table.nodes().iter().map(|node| node.state).collect();
    assert_eq!(
        states,
        [NodeState::Working, NodeState::Join, NodeState::Join]
    );
    assert_eq!(table.sessions().len(), 3);
}

#[test]
fn the_first_replica_succeeds_as_whole_and_who_follows_is_brought_level() {
    let mut table = copied();
    let before = table.row(SLOT).counter;

    assert!(table.down(1, 10));

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.counter), (NodeId(2), before.next()));
    assert!(row.is_whole && !row.is_complete);
    let learner = row.learner().map(|learner| (learner.node, learner.since));
    assert_eq!(learner, Some((NodeId(3), table.epoch())));
    assert_eq!(table.session(NodeId(1)), None);
}

#[test]
fn begun_anew_each_slot_stays_where_it_was_and_nobody_is_taken_for_level() {
    let mut table = copied();
    let last_of_the_lost = table.row(SLOT).counter.next();
    let since = Epoch {
        generation: 1,
        number: 0,
    };

    table.begin_anew(since);

    let row = table.row(SLOT);
    assert_eq!(row.owner, NodeId(1));
    assert!(row.counter > last_of_the_lost && !row.is_whole && !row.is_complete);
    assert_eq!(row.first_replica, None);
    let learner = row.learner().map(|learner| (learner.node, learner.since));
    assert_eq!(learner, Some((NodeId(2), since)));
    assert!(row.is_copied_by(NodeId(3)));
    assert!(table.then(&level(&table)));
    assert!(table.down(1, 10));
    assert_eq!(table.row(SLOT).owner, NodeId(2));
}

#[test]
fn without_a_first_replica_a_copy_succeeds_that_is_not_whole() {
    let mut table = three();
    table.then(&follow(3));
    table.then(&learn(2));

    table.down(1, 10);

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.is_whole), (NodeId(2), false));
    assert_eq!(row.learner().map(|it| it.node), Some(NodeId(3)));
}

#[test]
fn slots_without_a_copy_go_to_those_that_work() {
    let mut table = alone(0, SlotCount::new(64));
    for id in [2, 3, 4] {
        table.joined(node(id, id * 10));
    }
    for id in [2, 3] {
        let state = NodeState::Working;
        table.then(&Change::State {
            node: NodeId(id),
            state,
        });
    }

    table.down(1, 10);

    let owners: BTreeSet<_> = table.rows().map(|(_, row)| row.owner.0).collect();
    assert_eq!(owners, BTreeSet::from([2, 3]));
    assert!(table.rows().all(|(_, row)| !row.is_whole));
}

#[test]
fn a_lost_first_replica_is_replaced_by_who_follows_already() {
    let mut table = copied();
    let counter = table.row(SLOT).counter;

    table.down(2, 20);

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.first_replica), (NodeId(1), None));
    assert_eq!(row.counter, counter, "the ownership is the same");
    assert_eq!(row.learner().map(|it| it.node), Some(NodeId(3)));
}

#[test]
fn only_a_complete_owner_hands_over_and_only_to_its_first_replica() {
    let mut table = copied();
    let counter = table.row(SLOT).counter;

    assert!(table.then(&Change::Move(vec![SLOT])));

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.from), (NodeId(2), Some(NodeId(1))));
    assert_eq!(row.first_replica, Some(NodeId(1)));
    assert_eq!(row.counter, counter.next());
    assert!(row.is_whole && !row.is_complete);
    assert!(!table.then(&Change::Move(vec![SLOT])), "not complete yet");
    assert!(table.then(&complete(&table)));
    assert_eq!(table.row(SLOT).from, None);
    assert!(table.then(&Change::Move(vec![SLOT])));
    assert_eq!(table.row(SLOT).owner, NodeId(1));
    assert!(!table.then(&Change::Move(vec![Slot(0)])), "no replica");
}

#[test]
fn a_predecessor_that_goes_down_hands_nothing_over() {
    let mut table = copied();
    table.then(&Change::Move(vec![SLOT]));
    let counter = table.row(SLOT).counter;

    table.down(1, 10);

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.from), (NodeId(2), None));
    assert_eq!(row.counter, counter, "what sessions said counts");
}

#[test]
fn no_report_promotes_another_life_of_a_learner_or_one_that_was_added_again() {
    let mut table = three();
    table.then(&learn(2));
    let early = level(&table);
    let release = Change::Release {
        node: NodeId(2),
        slots: vec![SLOT],
    };
    table.then(&release);
    table.then(&learn(2));
    assert!(!table.then(&early), "added again");

    let of_former_life = level(&table);
    table.joined(node(2, 21));
    table.then(&learn(2));
    assert!(!table.then(&of_former_life), "came back");

    assert!(table.then(&level(&table)));
    assert_eq!(table.row(SLOT).first_replica, Some(NodeId(2)));
}

#[test]
fn a_report_of_another_ownership_counts_for_nothing() {
    let mut table = copied();
    let (early, earlier) = (complete(&table), level_of(&mut table));
    table.then(&Change::Move(vec![SLOT]));

    assert!(!table.then(&early));
    assert!(!table.then(&earlier));
}

/// Makes node 3 the learner, and returns the report that it is in sync.
fn level_of(table: &mut Table) -> Change {
    assert!(table.then(&learn(3)));
    level(table)
}

#[test]
fn an_owner_with_a_level_learner_is_complete_though_that_word_comes_later() {
    let mut table = copied();
    table.then(&Change::Move(vec![SLOT]));
    let report = level_of(&mut table);

    assert!(table.then(&report));

    let row = table.row(SLOT);
    assert!(row.is_complete && row.from.is_none());
    assert_eq!(row.first_replica, Some(NodeId(3)));
    assert!(!table.then(&complete(&table)), "known");
}

#[test]
fn the_former_first_replica_follows_on() {
    let mut table = copied();
    let report = level_of(&mut table);

    assert!(table.then(&report));

    let row = table.row(SLOT);
    assert_eq!(row.first_replica, Some(NodeId(3)));
    assert!(row.follower(NodeId(2)).is_some_and(|it| !it.is_learner));
}

#[test]
fn a_new_life_of_a_node_ends_the_former_with_all_it_had() {
    let mut table = copied();

    table.joined(node(1, 11));

    assert_eq!(table.row(SLOT).owner, NodeId(2));
    assert_eq!(table.session(NodeId(1)), Some(Incarnation(11)));
    assert!(!table.down(1, 10), "that was the former");
    assert!(!table.joined(node(1, 11)), "it is there");
}

#[test]
fn the_only_node_that_comes_back_owns_all_in_a_new_ownership() {
    let mut table = alone(2, SLOTS);
    let before = table.row(SLOT).counter;
    assert_eq!(before, Counter::first_of(2));

    table.joined(node(1, 11));

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.counter), (NodeId(1), before.next()));
    assert!(!row.is_whole && !row.is_complete);
}

#[test]
fn who_leaves_gets_no_copy_and_an_owner_is_no_copy_of_its_own() {
    let mut table = three();
    let state = NodeState::Leaving;
    let node = NodeId(2);
    table.then(&Change::State { node, state });

    assert!(!table.then(&learn(2)));
    assert!(!table.then(&learn(1)));
    assert!(!table.then(&follow(1)));
    assert!(!table.then(&follow(4)), "nobody");
}

#[test]
fn slots_that_are_none_change_nothing() {
    let mut table = three();
    let (node, slots) = (NodeId(2), vec![Slot(8)]);
    let epoch = table.epoch();

    assert!(!table.then(&Change::Learn { node, slots }));
    assert!(!table.then(&Change::Complete(vec![Complete {
        slot: Slot(8),
        counter: Counter::FIRST,
    }])));
    assert_eq!(table.epoch(), epoch);
}

/// Node 1 owns the slot, node 2 is its first replica, and node 3 follows. All three have been
/// killed.
fn killed() -> Table {
    let mut table = copied();
    table.then(&complete(&table));
    table
}

#[test]
fn after_all_were_killed_a_slot_goes_to_whoever_is_back_and_had_it() {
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
        let rivals: Vec<_> = row.rivals().collect();
        assert_eq!(rivals, [NodeId(3 - best)]);
    }
}

#[test]
fn who_has_nothing_gives_a_slot_to_a_keeper_that_comes_back() {
    let mut table = killed();
    table.joined(node(4, 40));
    for id in [1, 2, 3] {
        table.down(id, id * 10);
    }
    assert_eq!(table.row(SLOT).owner, NodeId(4));
    assert_eq!(table.row(SLOT).rivals().count(), 3);
    let forgetful = Node {
        remembers: false,
        ..node(1, 11)
    };

    table.joined(forgetful);
    assert_eq!(table.row(SLOT).owner, NodeId(4));
    let counter = table.row(SLOT).counter;
    table.joined(node(2, 21));

    let row = table.row(SLOT);
    assert_eq!((row.owner, row.counter), (NodeId(2), counter.next()));
    assert!(row.rivals().next().is_none() && !row.is_whole);
    table.then(&complete(&table));
    assert_eq!(table.row(SLOT).keepers, []);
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
    assert_eq!(row.rivals().collect::<Vec<_>>(), [NodeId(1)]);
    table.joined(node(1, 11));

    let row = table.row(SLOT);
    assert_eq!(row.owner, NodeId(1));
    assert!(row.rivals().next().is_none());
}

#[test]
fn a_living_copy_succeeds_before_a_replica_that_was_left_behind() {
    let mut table = killed();
    table.joined(node(2, 21));

    table.down(1, 10);

    assert_eq!(table.row(SLOT).owner, NodeId(3));
}

/// Applies a pseudo-random change, whether plausible or not.
fn change_anything(table: &mut Table, number: u64) -> bool {
    let id = NodeId(number / 16 % 5 + 1);
    let slots = vec![
        Slot((number / 128 % 8) as u16),
        Slot((number / 1024 % 8) as u16),
    ];
    let life = table.node(id).map(|node| node.incarnation);
    let change = match number % 16 {
        0 => return table.joined(node(id.0, number)),
        1 | 2 => return table.joined(node(id.0, life.map_or(number, |life| life.0))),
        3 => return table.down(id.0, life.map_or(0, |life| life.0)),
        4 => Change::State {
            node: id,
            state: NodeState::Working,
        },
        5 | 6 => Change::Follow { node: id, slots },
        7..=9 => Change::Learn { node: id, slots },
        10 => Change::Release { node: id, slots },
        11 => Change::Move(slots),
        12 | 13 => Change::Complete(
            slots
                .into_iter()
                .map(|slot| Complete {
                    slot,
                    counter: table.row(slot).counter,
                })
                .collect(),
        ),
        _ => Change::Level(
            slots
                .into_iter()
                .filter_map(|slot| report(table, slot))
                .collect(),
        ),
    };
    table.then(&change)
}

fn report(table: &Table, slot: Slot) -> Option<Level> {
    let row = table.row(slot);
    let learner = row.learner()?;
    Some(Level {
        slot,
        counter: row.counter,
        learner: learner.node,
        incarnation: table.node(learner.node)?.incarnation,
        since: learner.since,
    })
}

#[test]
fn whatever_changes_each_slot_has_one_owner_and_its_copies_are_on_others_that_are_up() {
    for seed in 0..200 {
        let mut table = alone(0, SLOTS);
        for step in 0..400 {
            let before = table.clone();

            let changed = change_anything(&mut table, mix(seed << 32 | step));

            assert_eq!(changed, table != before, "seed {seed}, step {step}");
            assert_eq!(changed, table.epoch() > before.epoch());
            for ((slot, now), (_, then)) in table.rows().zip(before.rows()) {
                holds(&table, slot, then, now);
            }
        }
    }
}

fn holds(table: &Table, slot: Slot, then: &Row, now: &Row) {
    let holders: Vec<_> = now.holders().collect();
    let distinct: BTreeSet<_> = holders.iter().collect();
    assert_eq!(distinct.len(), holders.len(), "{slot:?} {now:?}");
    let is_up = |node: NodeId| table.node(node).is_some_and(|node| node.roles.data);
    assert!(holders[1..].iter().all(|&node| is_up(node)), "{now:?}");
    assert!(is_up(now.owner) || table.nodes().is_empty(), "{now:?}");
    let learners = now.followers.iter().filter(|it| it.is_learner).count();
    assert!(learners <= 1, "{now:?}");
    assert!(now.from.is_none_or(|from| now.first_replica == Some(from)));
    assert!(now.counter >= then.counter);
    if now.owner != then.owner {
        assert!(now.counter > then.counter, "{then:?} {now:?}");
        assert_eq!(now.is_whole, then.first_replica == Some(now.owner));
    }
    if now.counter > then.counter {
        assert!(!now.is_complete);
    }
}
