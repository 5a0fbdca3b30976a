//! The upgrade from the previous release, under real SDKs and clients that check versions.
//!
//! First one node is upgraded alone, and returns to the previous release. Then all nodes stop, and start with this one.
//! Raw Bolt, gRPC, Nacos HTTP and `/v1` clients follow twelve changing services from node to node, and must never
//! receive a lower version. Only an unchanged gRPC list may have an earlier time at the next node.

mod disabled;
mod stored;
mod versions;
mod writes;

use std::time::Duration;

use rollcall_tests::secrets::files_in;
use rollcall_tests::{ClientKind, previous_release};

use crate::fleet::{self, Fleet, LISTENER_LAG_MAX, LONG_RECOVERY};

use disabled::DisabledProviders;
use versions::VersionCheck;
use writes::WriteCheck;

/// How long writes may fail.
const OUTAGE_MAX: Duration = Duration::from_secs(15);

#[test]
fn an_upgrade_breaks_no_application_and_lowers_no_version() {
    let steps: [fleet::Step; 2] = [("one-node", upgrade_one_node), ("upgrade", upgrade_all_nodes)];
    fleet::run_from(previous_release::binary(), &[], &steps);
}

/// The node leaves its files alone, so the previous release starts on them again.
fn upgrade_one_node(fleet: &mut Fleet) {
    let node = &mut fleet.site.nodes[2];
    assert!(node.stop().success());
    let before = files_in(node.data_dir());

    node.restart_before_upgrade();
    fleet.verify();

    let node = &mut fleet.site.nodes[2];
    assert!(node.log().iter().any(|line| line.contains("an older release runs at")));
    assert!(node.stop().success());
    assert!(files_in(node.data_dir()) == before, "a file has changed");
    node.restart_with_binary(previous_release::binary());
    fleet.site.wait_until_healthy();
    fleet.verify();
}

fn upgrade_all_nodes(fleet: &mut Fleet) {
    let disabled = DisabledProviders::start(&fleet.site);
    let versions = VersionCheck::start(&fleet.site.nodes);
    let writes = WriteCheck::start(&fleet.site.nodes);
    fleet.watch(Duration::from_secs(2));

    previous_release::upgrade(&mut fleet.site.nodes);
    fleet.report.note("the nodes are ready");

    fleet.excuse_listener(ClientKind::NacosGo225, LISTENER_LAG_MAX);
    fleet.watch(LONG_RECOVERY);
    fleet.verify();
    disabled.finish(&fleet.site);
    versions.finish();
    for (kind, outage) in writes.finish() {
        fleet.report.note(&format!("{kind} failed for {outage:.1?}"));
        assert!(outage <= OUTAGE_MAX, "{kind} failed for {outage:?}");
    }
}
