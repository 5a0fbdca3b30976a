//! Clients and operators of a node that lets in whom it knows, and hears nothing in the clear.

use rollcall_tests::program::signal;
use rollcall_tests::{Certificates, Options, Rollcall, eventually};

#[test]
fn operators_are_known_by_their_certificates_until_those_are_revoked() {
    let certificates = Certificates::new();
    // Nobody gives orders for coming from this host.
    let options = Options::cores(1).set("admin.trust_loopback", "false");
    let node = Rollcall::with(certificates.on(options));
    let status = |name| {
        let asked = certificates.operate(name, &["status"], node.addresses.meta);
        (
            asked.status.success(),
            String::from_utf8_lossy(&asked.stderr).into_owned(),
        )
    };
    certificates.order("sign", &["another", "--for", "operator"]);
    assert!(status("operator").0 && status("another").0);
    let ordered = |name, key| {
        let asked = certificates.operate(name, &["access", "add-key", key], node.addresses.meta);
        asked.status.success()
    };
    assert!(ordered("operator", "one") && !ordered("client", "two"));
    // A node's own proves that it is that node, and opens no door.
    assert!(!status("node").0);

    certificates.order("revoke", &["another"]);
    signal(node.pid(), "HUP");
    eventually("it is refused", || !status("another").0);
    assert!(
        status("another").1.contains("CertificateRevoked"),
        "{:?}",
        status("another")
    );
    assert!(status("operator").0);

    // Without a signal: a file that was replaced is seen to be.
    certificates.order(
        "sign",
        &["node", "--for", "node", "--hosts", "elsewhere.example"],
    );
    eventually("it shows another certificate", || !status("operator").0);
    assert!(
        status("operator").1.contains("certificate"),
        "{:?}",
        status("operator")
    );
}
