//! Registrations that overtake those for a lagging peer.

use super::*;
use crate::lagging_peer::LaggingPeer;
use crate::slots::assigner::TargetAssignment;
use crate::slots::{Slot, SlotTable};
use rollcall_protocol::model::names::NodeId;

const ME: NodeId = NodeId(1);
/// The slots, by what node 3 does for them.
const OWNED: Slot = Slot(0);
const CONFIRMED: Slot = Slot(1);
const COPIED: Slot = Slot(2);
const UNRELATED: Slot = Slot(3);
const LAGGING: [(Slot, u32); 2] = [(OWNED, 2_000), (CONFIRMED, 500)];

/// The slot of its service if that is known, and its position among all requests.
type Numbered = (Option<Slot>, usize);

fn table() -> SlotTable {
    let targets = [[3, 2, 1], [1, 3, 2], [2, 1, 3], [2, 1, 4]].map(|[owner, first, second]| {
        TargetAssignment {
            owner: NodeId(owner),
            replicas: [first, second].map(NodeId).into_iter().collect(),
        }
    });
    SlotTable::from_targets(Vec::new(), Vec::new(), &targets)
}

/// A core with time to spare and a full window, at which one client's registrations wait.
struct HeldUpCore {
    control: AdmissionControl<Numbered>,
    conditions: TurnConditions,
    now: Instant,
    decodes: usize,
}

impl HeldUpCore {
    fn holding(slots: &[Option<Slot>]) -> Self {
        let mut control = control();
        for (number, &slot) in slots.iter().enumerate() {
            assert_eq!(control.hold(at(0), registration(1), (slot, number)), Ok(()));
        }
        let conditions =
            TurnConditions { has_slept: true, ..unconfirmed(limits::ADMISSION_REGISTRATIONS_MIN) };
        Self { control, conditions, now: at(0), decodes: 0 }
    }

    /// Returns the requests that start. `late` has the ages of the unconfirmed changes in milliseconds.
    fn turn(&mut self, late: &[(Slot, u32)]) -> Vec<usize> {
        self.now = self.now + limits::ADMISSION_CHECK_INTERVAL;
        let mut decisions = release(&mut self.control, self.now, self.conditions);
        let (table, late) = (table(), late.iter().map(|&(slot, ms)| (slot, MS * ms)));
        let ring_hash_of = |&(slot, _): &Numbered| {
            self.decodes += 1;
            Some(*table.count().hashes(slot?).start())
        };
        self.control.overtake(|| LaggingPeer::find(&table, ME, late), ring_hash_of, &mut decisions);
        self.conditions.registrations.started += decisions.len() as u64;
        let numbers = decisions.into_iter().map(|decision| match decision {
            Start((_, number)) => number,
            Refuse(request) => panic!("{request:?} is refused"),
        });
        numbers.collect()
    }
}

#[test]
fn registrations_that_would_not_wait_overtake_in_order_and_are_decoded_once() {
    let mut core = HeldUpCore::holding(&[OWNED, COPIED, CONFIRMED, UNRELATED, COPIED].map(Some));

    assert_eq!(core.turn(&LAGGING), [1, 3, 4]);
    assert!(core.turn(&LAGGING).is_empty());
    assert_eq!((core.control.waiting_count(), core.decodes), (2, 5));
}

#[test]
fn nothing_overtakes_a_request_for_an_unknown_service() {
    let mut core = HeldUpCore::holding(&[Some(UNRELATED), None, Some(UNRELATED)]);

    assert_eq!(core.turn(&LAGGING), [0]);
}

#[test]
fn nothing_is_decoded_unless_one_peer_lags_and_the_core_has_time() {
    let mut core = HeldUpCore::holding(&[Some(UNRELATED)]);

    core.turn(&[]);
    core.turn(&[(OWNED, 1_000), (CONFIRMED, 1_000)]);
    core.turn(&[(OWNED, 2_000), (CONFIRMED, 2_000), (COPIED, 500)]);
    core.conditions.has_slept = false;
    core.turn(&LAGGING);

    assert_eq!((core.control.waiting_count(), core.decodes), (1, 0));
}

#[test]
fn a_peer_that_is_far_behind_gets_no_further_copies() {
    let mut core = HeldUpCore::holding(&[COPIED, UNRELATED].map(Some));

    assert_eq!(core.turn(&[(CONFIRMED, 8_000)]), [1]);
}

#[test]
fn only_the_progress_of_a_lagging_peer_makes_room_for_more_of_its_work() {
    let mut core = HeldUpCore::holding(&[Some(COPIED); 1_000]);
    for _ in 0..10 {
        core.conditions.registrations.finished += core.turn(&LAGGING).len() as u64;
    }
    assert_eq!(core.conditions.registrations.finished, limits::ADMISSION_COPIES_MAX);

    core.conditions.registrations.finished += 1;

    assert_eq!(core.turn(&LAGGING).len() as u64, 1 + limits::ADMISSION_COPIES_PER_START);
}

#[test]
fn a_peer_that_always_has_the_same_partner_holds_up_only_their_common_slots() {
    let mut core = HeldUpCore::holding(&[OWNED, COPIED].map(Some));

    assert_eq!(core.turn(&[(OWNED, 2_000)]), [1]);
}

#[test]
fn a_search_that_finds_nothing_keeps_the_turn_short() {
    let mut core = HeldUpCore::holding(&[Some(OWNED); 2_000]);

    assert!(core.turn(&LAGGING).is_empty());

    assert_eq!(core.decodes as u64, limits::ADMISSION_STARTS_AFTER_SLEEP);
}
