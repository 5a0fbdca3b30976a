//! A rolling upgrade from the previous release and a rollback to it, under real SDKs and clients that check versions.
//!
//! Raw Bolt, gRPC, Nacos HTTP and `/v1` clients follow twelve changing services from node to node, and must never
//! receive a lower version. Only an unchanged gRPC list may have an earlier time at the next node.

mod encryption;
mod stored;
mod versions;

use std::path::Path;

use rollcall_tests::{previous_release, program};

use crate::fleet::{self, Fleet, LONG_RECOVERY};

use versions::VersionCheck;

#[test]
fn a_rolling_upgrade_and_a_rollback_break_no_application_and_lower_no_version() {
    fleet::run_from(
        previous_release::binary(),
        &[],
        &[
            ("upgrade", |fleet| roll(fleet, program::binary())),
            ("rollback", |fleet| {
                for index in 0..fleet.site.nodes.len() {
                    previous_release::prepare_rollback(&mut fleet.site.nodes[index]);
                    fleet.site.wait_until_healthy();
                }
                roll(fleet, previous_release::binary());
            }),
        ],
    );
}

/// Restarts each node with another server, and verifies each mix of the two releases.
fn roll(fleet: &mut Fleet, binary: &Path) {
    let versions = VersionCheck::start(&fleet.site.nodes);
    for index in 0..fleet.site.nodes.len() {
        fleet.report.note(&format!("replacing n{index}"));
        assert!(fleet.site.nodes[index].stop().success());
        fleet.site.nodes[index].restart_with_binary(binary);
        fleet.site.wait_until_healthy();
        fleet.verify();
    }
    fleet.watch(LONG_RECOVERY);
    fleet.verify();
    versions.finish();
}
