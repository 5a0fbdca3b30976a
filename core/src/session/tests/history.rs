//! Every way in which a publisher leaves a list gives an entry with its cause.

use std::time::Duration;

use rollcall_cluster::history::{BlockPool, Cause, Change, Recorder, entries_in};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::MemoryBudget;
use rollcall_protocol::support::tables::Seed;

use super::node::{TestSessionNode, ZONE, registration_info};
use crate::data::Data;
use crate::data::journal::Journal;
use crate::limits;
use crate::query::{AdminCommand, PageCursor, Query, QueryResult, Selection};
use crate::session::queries::TransportInfo;
use crate::session::request::ClientRequest;
use crate::session::{ClosedBy, Event};

impl TestSessionNode {
    /// A node with two cores that records its history, and protects lists for this long.
    pub(super) fn with_history(protection: Duration) -> Self {
        let mut node = Self::new(2);
        let pool = BlockPool::new(&MemoryBudget::new(1 << 30), 2);
        for engine in &mut node.engines {
            let data = Data::new(Seed(2), DatumVersion::UNKNOWN, Journal::off());
            *engine.data_mut() = data.with_protection(protection);
            engine.data_mut().record_history(Recorder::new(pool.clone()));
        }
        node
    }

    /// The changes since the last call.
    pub(super) fn take_changes(&mut self) -> Vec<(Change, Cause)> {
        let mut changes = Vec::new();
        for engine in &mut self.engines {
            for block in engine.data_mut().history().expect("it is on").take_blocks() {
                changes.extend(entries_in(block.records()).map(|it| (it.change, it.cause)));
            }
        }
        changes
    }
}

fn drop_all(node: &mut TestSessionNode) {
    let clients = ClientSelector::by_addresses(["10.0.0.1".parse().expect("an address")]);
    node.send_to_all(|| Event::AdminCommand(AdminCommand::DropRegistrations(clients.clone())));
}

#[test]
fn each_removal_has_its_cause_with_and_without_a_hold() {
    type Ending = fn(&mut TestSessionNode, ConnectId);
    let endings: [(Cause, Ending); 6] = [
        (Cause::Deregistered, |node, client| node.unpublish(client, "s", 2)),
        (Cause::ConnectionClosed, |node, client| node.close(client, ClosedBy::Client)),
        (Cause::HeartbeatTimeout, |node, client| node.close(client, ClosedBy::IdleTimeout)),
        (Cause::GraceExpired, |node, client| node.close(client, ClosedBy::Server)),
        (Cause::Operator, |node, _| drop_all(node)),
        (Cause::Moved, |node, client| {
            let info = registration_info("s", "pub", 1, ZONE);
            node.request(client, ClientRequest::Withdraw(info, Cause::Moved));
        }),
    ];
    for (cause, end) in endings {
        for (core, protection) in [(0, Duration::ZERO), (1, limits::LIST_PROTECTION_PERIOD)] {
            let mut node = TestSessionNode::with_history(protection);
            let client = node.open(core);
            node.publish(client, "s", 1, "a:1");

            end(&mut node, client);
            node.run();
            node.advance(limits::GRACE);

            let expected = [(Change::Added, Cause::Registered), (Change::Removed, cause)];
            assert_eq!(node.take_changes(), expected, "{protection:?}");
        }
    }
}

#[test]
fn a_reconnect_leaves_no_entry_and_no_cause_for_a_later_removal() {
    let mut node = TestSessionNode::with_history(limits::LIST_PROTECTION_PERIOD);
    let (old, new) = (node.open(0), node.open(1));
    node.publish(old, "s", 1, "a:1");
    node.take_changes();

    node.close(old, ClosedBy::IdleTimeout);
    node.publish(new, "s", 1, "a:1");
    assert_eq!(node.take_changes(), []);
    node.close(new, ClosedBy::Client);
    node.advance(limits::GRACE);

    assert_eq!(node.take_changes(), [(Change::Removed, Cause::ConnectionClosed)]);
}

#[test]
fn a_restored_publisher_leaves_with_its_cause() {
    let restored = || {
        let mut node = TestSessionNode::with_history(Duration::ZERO);
        node.recover("s", &["a:1".to_owned()]);
        node
    };
    let (mut expired, mut dropped, mut replaced) = (restored(), restored(), restored());

    expired.advance(limits::RESTART_GRACE);
    drop_all(&mut dropped);
    let client = replaced.open(0);
    replaced.publish(client, "s", 1, "a:1");

    assert_eq!(expired.take_changes(), [(Change::Removed, Cause::GraceExpired)]);
    assert_eq!(dropped.take_changes(), [(Change::Removed, Cause::Operator)]);
    let restarted = (Change::Removed, Cause::ClientRestarted);
    assert_eq!(replaced.take_changes()[1..], [restarted]);
}

#[test]
fn a_subscriber_shows_the_version_that_it_acknowledged_and_when() {
    let mut node = TestSessionNode::new(1);
    let acknowledged = |node: &TestSessionNode| {
        let query = Query::Subscribers { selection: Selection::All, after: PageCursor::Start };
        let answer = node.session(0).query(&query, |_| TransportInfo::default());
        let Some(QueryResult::Subscribers(page)) = answer else {
            panic!("{answer:?}");
        };
        page.rows[0].acknowledged.map(|it| (it.version.wire(), it.at_ms))
    };
    let client = node.open(0);
    node.publish(client, "s", 1, "a:1");
    node.subscribe(client, "s", "sub");
    let first = node.sent().remove(0);
    assert_eq!(acknowledged(&node), None);

    node.advance(Duration::from_millis(300));
    node.acknowledge(&first);
    node.run();
    let at_ms = node.now.wall_ms;
    node.advance(Duration::from_millis(300));
    node.publish(client, "s", 2, "a:2");

    assert_eq!(acknowledged(&node), Some((first.version, at_ms)));
}
