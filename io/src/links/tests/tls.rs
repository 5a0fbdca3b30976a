//! Tests of links with TLS, and of mixed clusters.

use std::path::PathBuf;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use tempfile::TempDir;

use super::*;
use crate::tls::{Credentials, Files, LinkTls};

/// A certificate authority for nodes, with a directory for the files it signs.
struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: TempDir,
}

impl Authority {
    fn new() -> Self {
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
    fn tls(&self, name: &str, is_required: bool) -> LinkTls {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = KeyPair::generate().expect("a key");
        let signed = params.signed_by(&key, &self.issuer).expect("a certificate");
        let files = Files {
            certificate: self.write("node.pem", &signed.pem()),
            key: self.write("node.key", &key.serialize_pem()),
            clients: None,
            nodes: Some(self.write("nodes.pem", &self.issuer.pem())),
        };
        LinkTls {
            credentials: Credentials::read(files).expect("good files"),
            is_required,
        }
    }
}

fn node(id: u64, tls: LinkTls) -> Node {
    Node::speaking(id, SECRET, Some(tls))
}

fn are_sealed(node: &Node) -> Vec<bool> {
    let links = node.local.register().links();
    links.iter().map(|link| link.is_sealed).collect()
}

#[test]
fn two_nodes_of_one_authority_speak_tls_and_a_third_hears_nothing_of_it() {
    run(|| async {
        let authority = Authority::new();
        let one = node(1, authority.tls("n1.prod", true));
        let other = node(2, authority.tls("*.prod", true));
        one.keep(&other);
        one.reaches(2).await;
        other.reaches(1).await;
        until(|| are_sealed(&one).len() + are_sealed(&other).len() == 2).await;
        // More than TLS accepts in one write, in both directions.
        let large = vec![7; 3 << 20];

        let there = one.links.ask(NodeId(2), ECHO, &large, SOON).await;
        let back = other.links.ask(NodeId(1), ECHO, &large, SOON).await;

        assert_eq!((there, back), (Ok(large.clone()), Ok(large)));
        assert_eq!(
            (are_sealed(&one), are_sealed(&other)),
            (vec![true], vec![true])
        );
    });
}

#[test]
fn while_a_cluster_changes_to_tls_nodes_that_have_none_yet_stay_in_it() {
    run(|| async {
        let authority = Authority::new();
        let changed = node(1, authority.tls("*.prod", false));
        let another = node(2, authority.tls("*.prod", false));
        let former = Node::start(3);
        let strict = node(4, authority.tls("*.prod", true));
        changed.keep(&another);
        changed.keep(&former);
        former.keep(&another);
        former.keep(&strict);
        strict.keep(&former);

        changed.reaches(2).await;
        changed.reaches(3).await;
        former.reaches(2).await;
        until(|| strict.refused(Reason::Tls) >= 1).await;
        until(|| former.local.register().counts().refused_by_peer["tls"] >= 1).await;
        until(|| former.refused(Reason::Tls) >= 2).await;

        // The dialer sees a link slightly before the other side does.
        until(|| are_sealed(&former) == [false, false]).await;

        assert!(!former.links.is_up(NodeId(4)) && !strict.links.is_up(NodeId(3)));
    });
}

#[test]
fn whoever_is_signed_by_another_or_for_another_is_no_node() {
    run(|| async {
        let (authority, stranger) = (Authority::new(), Authority::new());
        let one = node(1, authority.tls("n1.prod", true));
        let unknown = node(2, stranger.tls("n2.prod", true));
        let another = node(3, authority.tls("n1.prod", true));

        for other in [&unknown, &another] {
            let before = one.refused(Reason::Tls);
            one.keep(other);
            other.keep(&one);
            until(|| one.refused(Reason::Tls) >= before + 4).await;
            one.links.let_go(&other.address.to_string());
        }

        assert!(one.links.nodes().is_empty());
        assert!(unknown.links.nodes().is_empty() && another.links.nodes().is_empty());
    });
}

#[test]
fn a_node_in_between_carries_what_it_cannot_read() {
    run(|| async {
        let authority = Authority::new();
        let tls = || authority.tls("*.prod", true);
        let (one, relay, other) = (node(1, tls()), node(3, tls()), node(2, tls()));
        one.keep(&relay);
        relay.keep(&other);
        one.reaches(3).await;
        relay.reaches(2).await;

        let silent = silent_address();
        let meant = Meant::Node {
            node: NodeId(2),
            incarnation: None,
        };
        one.links.keep_to(&silent.1.to_string(), meant);
        one.reaches(2).await;
        let large = vec![7; 3 << 20];
        let reply = one.links.ask(NodeId(2), ECHO, &large, SOON).await;

        assert_eq!(reply, Ok(large));
        assert_eq!(are_sealed(&one), [true, true]);
    });
}
