//! A cluster whose data nodes have all stopped must find the data of the last one.

use super::*;
use crate::cluster::ClusterCommand;
use rollcall_cluster::slots::{OwnerReport, TableChange, TakeoverReport};

/// Node 0 is only a meta node. Nodes 1 and 2 have data, and leave in that order. Returns the reports
/// that node 2 has yet to make about its takeovers.
fn with_a_departed_last_owner() -> (TestCluster, Vec<TakeoverReport>) {
    let mut nodes = [0, 1, 2].map(options);
    nodes[0].me.roles.data = false;
    let mut cluster = TestCluster::of(nodes);
    cluster.run_with_owners(5_000);
    cluster.stop(1);
    cluster.handle(2, Event::Leave);
    cluster.run(500);
    let rows = cluster.state.slots().expect("a table").rows();
    let incomplete = rows.filter(|(_, row)| !row.is_complete);
    let reports: Vec<_> =
        incomplete.map(|(slot, row)| TakeoverReport { slot, epoch: row.epoch }).collect();
    assert!(!reports.is_empty() && !cluster.is_member(2));
    (cluster, reports)
}

#[test]
fn a_node_that_has_left_reports_no_takeover() {
    let (mut cluster, reports) = with_a_departed_last_owner();

    for report in reports {
        cluster.handle(2, Event::Owner(OwnerReport::Complete(report)));
    }
    cluster.run(2_000);

    let mut rows = cluster.state.slots().expect("a table").rows();
    assert!(rows.all(|(_, row)| row.has_previous_replica_on(id(2))));
}

#[test]
fn after_a_late_report_the_last_owner_joins_first_unless_it_stays_away() {
    for first in [2, 1] {
        let (mut cluster, reports) = with_a_departed_last_owner();
        let slot = reports[0].slot;
        cluster.commit(ClusterCommand::Slots(TableChange::Complete(reports)));

        cluster.restart(options(1));
        cluster.run(8_000);
        assert!(!cluster.is_member(1));
        if first == 2 {
            cluster.restart(options(2));
        }
        cluster.run(4_000);

        assert!(cluster.is_member(1));
        assert_eq!(cluster.state.slots().expect("a table").row(slot).owner, id(first));
    }
}
