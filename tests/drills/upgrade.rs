//! A rolling upgrade from 0.5.0 and a rollback to it, under real SDKs and clients that check versions.

mod versions;

use std::path::Path;

use rollcall_tests::{ClientKind, previous_release, program};

use crate::fleet::{self, Fleet, LISTENER_LAG_MAX, LONG_RECOVERY};

use versions::VersionCheck;

#[test]
fn a_rolling_upgrade_and_a_rollback_break_no_application_and_lower_no_version() {
    fleet::run_from(
        previous_release::binary(),
        &[],
        &[
            ("prepare", excuse_faults_of_previous_release),
            ("upgrade", |fleet| roll(fleet, program::binary())),
            ("rollback", |fleet| roll(fleet, previous_release::binary())),
        ],
    );
}

/// A restart of 0.5.0 has these effects even without an upgrade.
fn excuse_faults_of_previous_release(fleet: &mut Fleet) {
    // It forgets the results of its health probes.
    fleet.excuse_persistent_health();
    // This SDK can miss that its stream has ended. The Python SDK 3 stays in the fleet.
    fleet.kill("python-2");
}

/// Restarts each node with another server, and verifies each mix of the two releases.
fn roll(fleet: &mut Fleet, binary: &Path) {
    let versions = VersionCheck::start(&fleet.site.nodes);
    for index in 0..fleet.site.nodes.len() {
        fleet.report.note(&format!("replacing n{index}"));
        assert!(fleet.site.nodes[index].stop().success());
        fleet.site.nodes[index].restart_with_binary(binary);
        // Release 0.5.0 does not make this SDK repeat its listeners after a restart.
        fleet.excuse_listener(ClientKind::NacosGo225, LISTENER_LAG_MAX);
        fleet.site.wait_until_healthy();
        fleet.verify();
    }
    fleet.watch(LONG_RECOVERY);
    fleet.verify();
    versions.finish();
}
