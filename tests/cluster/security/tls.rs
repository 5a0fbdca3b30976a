//! Clients and operators of a node that requires certificates and refuses plaintext.

use rollcall_tests::program::signal;
use rollcall_tests::{Certificates, Cli, Options, Rollcall, cpu, eventually};

#[test]
fn operators_are_known_by_their_certificates_until_those_are_revoked() {
    let certificates = Certificates::new();
    // Loopback connections get no admin permissions.
    let options = Options::cores(1).set("admin.trust_loopback", "false");
    let node = Rollcall::with(certificates.with_client_tls(options));
    let status = |name| {
        let asked = certificates.run_as_operator(name, &["status"], node.addresses.meta);
        (asked.status.success(), String::from_utf8_lossy(&asked.stderr).into_owned())
    };
    certificates.run_tls("sign", &["another", "--for", "operator"]);
    assert!(status("operator").0 && status("another").0);
    let ordered = |name, key| {
        let asked =
            certificates.run_as_operator(name, &["access", "add-key", key], node.addresses.meta);
        asked.status.success()
    };
    assert!(ordered("operator", "one") && !ordered("client", "two"));
    // A node certificate identifies the node but gives no access to the admin API.
    assert!(!status("node").0);

    certificates.run_tls("revoke", &["another"]);
    signal(node.pid(), "HUP");
    eventually("the certificate is refused", || !status("another").0);
    assert!(status("another").1.contains("CertificateRevoked"), "{:?}", status("another"));
    assert!(status("operator").0);
    cpu::release();

    // The node detects a replaced file without a signal.
    certificates.run_tls("sign", &["node", "--for", "node", "--hosts", "elsewhere.example"]);
    eventually("the node changes its certificate", || !status("operator").0);
    assert!(status("operator").1.contains("certificate"), "{:?}", status("operator"));
}

#[test]
fn revoking_a_name_revokes_all_its_earlier_certificates_and_no_later_one() {
    let certificates = Certificates::new();
    let sign = |copy: &str| {
        certificates.run_tls("sign", &["alice", "--for", "operator"]);
        for extension in ["pem", "key"] {
            let [from, to] =
                ["alice", copy].map(|name| certificates.file(&format!("{name}.{extension}")));
            std::fs::copy(from, to).expect("a writable file");
        }
    };
    sign("unrecorded");
    // Earlier releases kept no record of what they issued.
    let _ = std::fs::remove_file(certificates.file("clients-ca.issued"));
    sign("replaced");
    sign("current");
    certificates.run_tls("revoke", &["alice"]);
    sign("between");
    std::fs::remove_file(certificates.file("alice.pem")).expect("a writable file");
    certificates.run_tls("revoke", &["alice"]);
    sign("later");

    let node = Rollcall::with(certificates.with_client_tls(Options::cores(1)));

    let status = |name| certificates.run_as_operator(name, &["status"], node.addresses.meta);
    for name in ["unrecorded", "replaced", "current", "between"] {
        assert!(!status(name).status.success(), "{name}");
    }
    for name in ["later", "operator"] {
        assert!(status(name).status.success(), "{name}: {:?}", status(name));
    }
}

#[test]
fn a_node_trusts_both_authorities_of_a_rotation_and_keeps_their_revocations() {
    let (old, next) = (Certificates::new(), Certificates::new());
    old.run_tls("sign", &["leaked", "--for", "operator"]);
    old.run_tls("revoke", &["leaked"]);
    for name in ["nodes-ca.pem", "clients-ca.pem"] {
        let files = [old.file(name), next.file(name)];
        let both = files.each_ref().map(|file| std::fs::read(file).expect("a CA file"));
        for file in files {
            std::fs::write(file, both.concat()).expect("a writable file");
        }
    }

    let node = Rollcall::with(old.with_client_tls(Options::cores(1)));

    for (issuer, name, is_accepted) in
        [(&old, "operator", true), (&next, "operator", true), (&old, "leaked", false)]
    {
        let output = issuer.run_as_operator(name, &["status"], node.addresses.meta);
        assert_eq!(output.status.success(), is_accepted, "{name}: {output:?}");
    }
}

#[test]
fn an_unknown_name_is_revoked_only_on_request_and_a_node_at_its_own_authority() {
    let certificates = Certificates::new();
    let revoke = |words: &[&str]| {
        let command = Cli::line("tls revoke").args(words).arg("--folder");
        command.arg(certificates.file("")).output().status.code()
    };
    let has_list = || {
        let authority = std::fs::read_to_string(certificates.file("nodes-ca.pem"));
        authority.expect("a writable file").contains("X509 CRL")
    };

    assert_eq!(revoke(&["clinet"]), Some(64));
    assert_eq!(revoke(&["clients-ca"]), Some(64));
    assert_eq!((revoke(&["clinet", "--anyway"]), has_list()), (Some(0), false));
    assert_eq!((revoke(&["node"]), has_list()), (Some(0), true));
}
