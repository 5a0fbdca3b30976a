//! Tests of the decisions of an import.

use super::ledger::{CopyMark, CopyStep, ImportLedger};
use super::mapping::merge;

#[test]
fn only_what_is_unchanged_in_rollcall_follows_nacos() {
    let mark = Some(CopyMark { nacos: 1, rollcall: 10 });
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
    let mark = Some(CopyMark { nacos: 1, rollcall: u64::MAX });
    ledger.set(u64::MAX, mark);
    assert_eq!(ledger.save(|_, _| Err(())), Err(()));

    ledger.save(|_, text| loaded.load(text)).unwrap();

    assert_eq!(loaded.get(u64::MAX), mark);
    ledger.set(u64::MAX, mark);
    assert_eq!(ledger.save(|_, _| Err(())), Ok(()));
}

#[test]
fn only_lists_of_applications_are_merged() {
    assert_eq!(merge("a,b", "c,a").as_deref(), Some("a,b,c"));
    assert_eq!(merge("a=1", "a=2"), None);
}
