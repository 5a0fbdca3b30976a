//! Tests of links with TLS, and of mixed clusters.

use std::path::PathBuf;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use tempfile::TempDir;

use super::*;
use crate::links::LinkSecurity::Certificate;
use crate::tls::{LinkTls, TlsCredentials, TlsFiles};

/// A certificate authority for nodes, with a directory for the files it signs.
pub(in crate::links) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: TempDir,
}

impl Authority {
    pub(in crate::links) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Self {
            issuer: CertifiedIssuer::self_signed(params, key).expect("a certificate"),
            folder: tempfile::tempdir().expect("a folder"),
        }
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let file = self.folder.path().join(name);
        std::fs::write(&file, text).expect("room on the disk");
        file
    }

    /// The TLS settings of a node with a certificate for `name`.
    pub(in crate::links) fn tls(&self, name: &str, is_required: bool) -> LinkTls {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().expect("a key");
        let signed = params.signed_by(&key, &self.issuer).expect("a certificate");
        let files = TlsFiles {
            certificate: self.write("node.pem", &signed.pem()),
            key: self.write("node.key", &key.serialize_pem()),
            clients: None,
            nodes: Some(self.write("nodes.pem", &self.issuer.pem())),
        };
        LinkTls { credentials: TlsCredentials::read(files).expect("good files"), is_required }
    }
}

fn node(id: u64, tls: LinkTls) -> TestLinkNode {
    TestLinkNode::with_tls(id, SECRET, Some(tls))
}

fn securities(node: &TestLinkNode) -> Vec<LinkSecurity> {
    let links = node.local.link_table().links();
    links.iter().map(|link| link.security).collect()
}

#[test]
fn two_nodes_that_only_share_a_secret_use_tls() {
    run(|| async {
        let (one, other) = (TestLinkNode::start(1), TestLinkNode::start(2));

        one.connect_to(&other);

        until(|| [&one, &other].map(securities) == [[LinkSecurity::Secret]; 2]).await;
    });
}

#[test]
fn two_nodes_of_one_authority_use_tls() {
    run(|| async {
        let authority = Authority::new();
        let one = node(1, authority.tls("n1.prod", true));
        let other = node(2, authority.tls("*.prod", true));
        one.connect_to(&other);
        one.reaches(2).await;
        other.reaches(1).await;
        until(|| securities(&one).len() + securities(&other).len() == 2).await;
        // More than TLS accepts in one write, in both directions.
        let large = vec![7; 3 << 20];

        let there = one.links.request(NodeId(2), ECHO, &large, SOON).await;
        let back = other.links.request(NodeId(1), ECHO, &large, SOON).await;

        assert_eq!((there, back), (Ok(large.clone()), Ok(large)));
        assert_eq!((securities(&one), securities(&other)), (vec![Certificate], vec![Certificate]));
    });
}

#[test]
fn while_a_cluster_changes_to_certificates_nodes_that_have_none_yet_use_the_secret() {
    run(|| async {
        let authority = Authority::new();
        let changed = node(1, authority.tls("*.prod", false));
        let another = node(2, authority.tls("*.prod", false));
        let former = TestLinkNode::start(3);
        let strict = node(4, authority.tls("*.prod", true));
        changed.connect_to(&another);
        changed.connect_to(&former);
        former.connect_to(&another);
        former.connect_to(&strict);
        strict.connect_to(&former);

        changed.reaches(2).await;
        changed.reaches(3).await;
        former.reaches(2).await;
        until(|| strict.refused(LinkRefusalReason::Tls) >= 1).await;
        until(|| former.refused(LinkRefusalReason::Tls) >= 2).await;

        // The dialer sees a link slightly before the other side does.
        until(|| securities(&former) == [LinkSecurity::Secret; 2]).await;

        assert!(!former.links.is_up(NodeId(4)) && !strict.links.is_up(NodeId(3)));
    });
}

#[test]
fn a_certificate_of_another_authority_or_name_is_refused() {
    run(|| async {
        let (authority, other_authority) = (Authority::new(), Authority::new());
        let one = node(1, authority.tls("n1.prod", true));
        let unknown = node(2, other_authority.tls("n2.prod", true));
        let another = node(3, authority.tls("n1.prod", true));

        for other in [&unknown, &another] {
            let before = one.refused(LinkRefusalReason::Tls);
            one.connect_to(other);
            other.connect_to(&one);
            until(|| one.refused(LinkRefusalReason::Tls) >= before + 4).await;
            one.links.release(&other.address.to_string());
        }

        assert!(one.links.nodes().is_empty());
        // A refused node has a link until the refusal arrives.
        until(|| unknown.links.nodes().is_empty() && another.links.nodes().is_empty()).await;
    });
}

#[test]
fn a_relay_forwards_encrypted_traffic() {
    run(|| async {
        let authority = Authority::new();
        let tls = || authority.tls("*.prod", true);
        let (one, relay, other) = (node(1, tls()), node(3, tls()), node(2, tls()));
        one.connect_to(&relay);
        relay.connect_to(&other);
        one.reaches(3).await;
        relay.reaches(2).await;

        let silent = silent_address();
        let dial_target = DialTarget::Node { node: NodeId(2), incarnation: None };
        one.links.maintain_to(&silent.1.to_string(), dial_target);
        one.reaches(2).await;
        let large = vec![7; 3 << 20];
        let reply = one.links.request(NodeId(2), ECHO, &large, SOON).await;

        assert_eq!(reply, Ok(large));
        assert_eq!(securities(&one), [Certificate; 2]);
    });
}
