//! Tests of how owners handle resyncs, digests and lost sessions.

use super::*;

/// The range of all slots.
const EVERY: [Slot; 2] = [Slot(0), Slot(1)];

#[test]
fn what_a_session_does_not_declare_goes_and_what_a_dead_one_had_stays_for_a_grace() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "closed", 1);
    nodes.put(A, A, "dead", 1);
    nodes.deliver();

    nodes.a_is_down(&[B, C]);
    nodes.declare(B, Vec::new());
    nodes.declare(C, Vec::new());
    nodes.deliver();
    assert_eq!(nodes.stored(B), ["dead"]);

    nodes.tell(B, Event::HoldGraces(true));
    nodes.now.monotonic = nodes.now.monotonic + limits::GRACE;
    nodes.deliver();
    assert_eq!(nodes.stored(B), ["dead"], "operators want it to stay");

    nodes.tell(B, Event::HoldGraces(false));
    nodes.deliver();
    assert!(nodes.stored(B).is_empty());
}

#[test]
fn a_session_that_is_listed_again_in_the_life_it_had_loses_nothing() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();

    nodes.lives.retain(|(node, _)| *node != C);
    nodes.commit(&ALL, |_| {});
    nodes.lives.push((C, LIFE));
    nodes.commit(&ALL, |_| {});
    nodes.now.monotonic = nodes.now.monotonic + limits::GRACE;
    nodes.deliver();

    assert_eq!(nodes.stored(A), ["p"]);
}

#[test]
fn whoever_is_handed_a_slot_asks_a_session_for_its_word_if_the_sum_differs() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "held", 1);
    nodes.deliver();
    let (held, lost) = (published(C, "held", 1), published(C, "lost", 1));
    let slot = [nodes.slot(); 2];
    nodes.commit(&ALL, |row| {
        row.owner = B;
        row.from = Some(A);
        row.first_replica = Some(A);
        row.counter = row.counter.next();
    });

    nodes.compare(C, slot, std::slice::from_ref(&held));
    nodes.deliver();
    assert_eq!(nodes.asked, []);

    nodes.compare(C, slot, &[held, lost]);
    assert_eq!(nodes.asked, [C]);
}

#[test]
fn what_a_dead_session_says_is_refused() {
    let mut nodes = Nodes::new();
    nodes.lives.retain(|(node, _)| *node != C);
    nodes.commit(&[A, B], |_| {});

    nodes.put(C, A, "p", 1);
    nodes.deliver();

    assert!(nodes.stored(A).is_empty());
}

#[test]
fn a_restarted_session_that_declares_nothing_takes_nothing_of_its_former_life() {
    let mut nodes = Nodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();

    nodes.lives.retain(|(node, _)| *node != C);
    nodes.lives.push((C, Incarnation(8)));
    nodes.commit(&[A, B], |_| {});
    nodes.declare(C, Vec::new());
    nodes.deliver();
    assert_eq!(nodes.stored(A), ["p"]);

    nodes.now.monotonic = nodes.now.monotonic + limits::GRACE + Duration::from_millis(1);
    nodes.deliver();
    assert!(nodes.stored(A).is_empty());
    assert!(nodes.stored(B).is_empty());
}

#[test]
fn what_an_owner_holds_otherwise_than_a_session_says_is_made_good() {
    let mut nodes = Nodes::new();
    let (held, lost) = (published(C, "held", 1), published(C, "lost", 1));
    nodes.put(C, A, "held", 1);
    nodes.deliver();
    nodes.asked.clear();
    nodes.compare(C, EVERY, std::slice::from_ref(&held));
    nodes.compare(C, EVERY, &[held.clone(), lost.clone()]);
    nodes.compare(C, EVERY, std::slice::from_ref(&held));
    assert!(nodes.asked.is_empty(), "once may be by what is under way");

    nodes.compare(C, EVERY, &[held.clone(), lost.clone()]);
    nodes.compare(C, EVERY, &[held.clone(), lost.clone()]);
    assert_eq!(nodes.asked, [C]);
    nodes.declare(C, vec![held, lost]);
    nodes.deliver();

    assert_eq!(nodes.stored(A), ["held", "lost"]);
    assert_eq!(nodes.stored(B), ["held", "lost"]);
    assert_eq!(nodes.data_mut(A).gauge().divergences_repaired, 1);
}
