//! Scans of two nodes that have the same services, and return two rows on each page.

use std::rc::Rc;

use rollcall_cluster::slots::{SlotRow, SlotTable, TableVersion};
use rollcall_core::limits;
use rollcall_core::query::PublisherRow;
use rollcall_protocol::model::names::{CoreId, DataInfoId, Name, NodeId};
use rollcall_protocol::nacos::{Instance, Visibility};
use rollcall_protocol::refusal::Refusal;

use super::*;
use crate::fake::{self, FakeCore, FakeNode, run_ready};
use crate::node::ClusterFacts;
use crate::peer_query::{RowFilter, ScanFilter, ScanTable};

const SERVICES: usize = 24;
/// The instances of each service, which do not fit on one page.
const INSTANCES: usize = 3;
/// The owner of each slot.
const OWNERS: [u64; 4] = [1, 2, 1, 2];

/// A table in which n1 has a replica of each slot that it does not own.
fn table(owners: [u64; 4]) -> SlotTable {
    let rows = owners.map(|owner| SlotRow {
        first_replica: (owner != 1).then_some(NodeId(1)),
        ..SlotRow::owned_by(NodeId(owner))
    });
    SlotTable::new(TableVersion::default(), Vec::new(), Vec::new(), rows.into())
}

/// The host of its instances shows which node they were read from.
fn member(number: u64, owners: [u64; 4]) -> FakeNode {
    let mut cores = vec![FakeCore::default(), FakeCore::default()];
    for service in 0..SERVICES {
        cores[service % 2].publishers.extend((1..=INSTANCES).map(|port| PublisherRow {
            registration: fake::registration(&format!("s{service}"), &format!("p{port}"), 1),
            boxes: vec![format!("10.0.0.{number}:{port}")],
        }));
    }
    FakeNode {
        query_duration: limits::LISTING_PAGE_TIME,
        cluster: Some(ClusterFacts { node: NodeId(number), ..fake::two_nodes() }).into(),
        slot_table: Some(table(owners)),
        ..fake::with_cores(cores)
    }
}

/// The node n1. Without a peer, its requests time out.
fn beside(peer: Option<FakeNode>) -> Rc<FakeNode> {
    let node = member(1, OWNERS);
    if let Some(peer) = peer {
        node.peer.replace(Some(Rc::new(peer)));
    }
    Rc::new(node)
}

fn failing_halfway() -> FakeNode {
    FakeNode { unresponsive: Some(CoreId(1)), ..member(2, OWNERS) }
}

/// Checks that every service has all its instances once, from the expected node of its slot.
fn assert_services_come_from(node: &Rc<FakeNode>, sources: [u64; 4]) {
    let scan = ServiceScan {
        pacer: &Pacer::new(&**node),
        filter: ScanFilter::default(),
        is_wanted: &|_| true,
        instances: Some(Visibility::default()),
        reduce: async |_: &DataInfoId, instances: Vec<Instance>| Ok::<_, Refusal>(instances),
    };
    let found = run_ready(scan.run()).expect("every slot has a copy");

    assert_eq!(found.len(), SERVICES);
    for (name, instances) in found {
        let source = sources[table(OWNERS).slot_of(&name.0).index()];
        let hosts: Vec<_> = instances.iter().map(|it| &*it.ip).collect();
        assert_eq!(hosts, [&*format!("10.0.0.{source}"); INSTANCES], "{name:?}");
    }
}

#[test]
fn each_service_is_read_from_its_owner_across_pages() {
    assert_services_come_from(&beside(Some(member(2, OWNERS))), OWNERS);
}

#[test]
fn the_slots_of_a_late_or_failing_owner_are_read_from_a_replica() {
    assert_services_come_from(&beside(None), [1; 4]);
    assert_services_come_from(&beside(Some(failing_halfway())), [1; 4]);
}

#[test]
fn only_the_slot_that_an_owner_has_lost_is_read_again() {
    let moved = [1, 2, 1, 1];

    assert_services_come_from(&beside(Some(member(2, moved))), moved);
}

#[test]
fn a_search_keeps_the_rows_of_a_failing_peer_and_does_not_ask_it_again() {
    let node = beside(Some(failing_halfway()));
    let mut scan = ClusterScan::new(&*node);
    let rows = SERVICES * INSTANCES;

    for rows_of_peer in [rows / 2, 0] {
        let mut names = Vec::new();
        let each = async |name: Name, _: ScanRow| {
            names.push(name.to_string());
            Ok(())
        };
        run_ready(search_rows(&mut scan, ScanTable::Publishers, &RowFilter::default(), each))
            .expect("this node responds");
        assert_eq!(names, [vec!["n1"; rows], vec!["n2"; rows_of_peer]].concat());
    }
    assert!(scan.into_silent().iter().map(|it| it.id).eq([NodeId(2)]));
}
