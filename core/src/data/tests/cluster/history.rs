//! Replicas record the changes that they apply, so the history outlives the owner.

use rollcall_cluster::history::{
    BlockPool, Cause, CauseHint, Change, HintKind, HistoryPage, Recorder, entries_in,
};
use rollcall_protocol::support::budget::MemoryBudget;

use super::*;

fn with_history() -> TestDataNodes {
    let mut nodes = TestDataNodes::new();
    for node in ALL {
        let pool = BlockPool::new(&MemoryBudget::new(1 << 30), 1);
        nodes.data_mut(node).record_history(Recorder::new(pool));
    }
    nodes
}

fn take_page(nodes: &mut TestDataNodes, node: NodeId) -> HistoryPage {
    let mut page = HistoryPage::default();
    for block in nodes.data_mut(node).history().expect("it is on").take_blocks() {
        page.entries.extend(entries_in(block.records()));
    }
    page
}

fn changes(page: &HistoryPage) -> Vec<(Change, Cause)> {
    page.entries.iter().map(|it| (it.change, it.cause)).collect()
}

#[test]
fn the_cause_from_a_session_reaches_the_owner_and_its_replica() {
    let mut nodes = with_history();
    nodes.put(C, A, "p", 1);
    nodes.deliver();

    let cause = Cause::HeartbeatTimeout;
    let hint = CauseHint::new(HintKind::Removal, &id("s"), &RegisterId::new("p"), cause);
    nodes.send(C, A, PeerPayload::Causes(vec![hint]));
    nodes.close(C, "p", 1);
    nodes.deliver();

    let pages = [A, B].map(|node| take_page(&mut nodes, node));
    let expected = [(Change::Added, Cause::Registered), (Change::Removed, cause)];
    assert_eq!(changes(&pages[1]), expected);
    assert_eq!(HistoryPage::merge(pages.to_vec(), 10), pages[0]);
    assert_eq!(changes(&pages[0]), expected);
}

#[test]
fn a_new_owner_records_only_what_changes_after_the_failover() {
    let mut nodes = with_history();
    nodes.put(C, A, "closed", 1);
    nodes.put(A, A, "dead", 1);
    nodes.put(B, A, "alive", 1);
    nodes.deliver();
    take_page(&mut nodes, B);

    nodes.a_is_down(&[B, C]);
    nodes.resync(B, vec![published(B, "alive", 1)]);
    nodes.resync(C, Vec::new());
    nodes.deliver();
    nodes.now.monotonic = nodes.now.monotonic + limits::GRACE;
    nodes.deliver();

    let expected = [Cause::Resync, Cause::GraceExpired].map(|it| (Change::Removed, it));
    assert_eq!(changes(&take_page(&mut nodes, B)), expected);
}

#[test]
fn a_removal_without_a_hint_is_recorded_as_a_deregistration() {
    let mut nodes = with_history();
    nodes.put(C, A, "p", 1);
    let published = published(C, "p", 1);

    let remove = ToData::Remove {
        data_info_id: id("s"),
        register_id: published.register_id,
        removal: Box::new(Removal {
            holder: published.holder,
            precedence: published.precedence,
            may_return: false,
            successor: None,
        }),
        token: Token(2),
    };
    nodes.send(C, A, PeerPayload::ToData(remove));
    assert_eq!(changes(&take_page(&mut nodes, A)), [], "no replica has them yet");
    nodes.deliver();

    assert_eq!(changes(&take_page(&mut nodes, A))[1], (Change::Removed, Cause::Deregistered));
}
