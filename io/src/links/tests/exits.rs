//! Tests of the exit watch.

use std::net::TcpListener;

use socket2::SockRef;

use super::*;

#[test]
fn a_peer_has_exited_only_if_its_port_refuses_and_no_link_is_left() {
    run(|| async {
        let (one, linked) = (TestLinkNode::start(1), TestLinkNode::start(2));
        let unlinked = TestLinkNode::start(3);
        linked.connect_to(&one);
        one.reaches(2).await;
        let (_bound, refusing) = refusing_address();
        let port = |node, address| PeerPort {
            node: NodeId(node),
            address,
            security: LinkSecurity::Secret,
        };

        assert!(port(3, refusing).has_exited(&one.local).await);
        assert!(!port(3, unlinked.address).has_exited(&one.local).await);
        let probes = 2 * limits::LINK_EXIT_PROBE_DELAY * limits::LINK_EXIT_PROBES_MAX as u32;
        assert_ne!(rt::timeout(probes, port(2, refusing).has_exited(&one.local)).await, Some(true));
    });
}

#[test]
fn a_watch_opens_only_where_the_peer_itself_answers_and_is_no_link() {
    run(|| async {
        let [one, peer, other] = [1, 2, 3].map(TestLinkNode::start);
        peer.connect_to(&one);
        one.reaches(2).await;
        let mut link = ExitWatch::candidates(&one.local, |_| true).remove(0);

        let watch = ExitWatch::open(&one.local, &link).await.expect("the peer answers");
        link.hello.identity.advertised.links = other.address.to_string().into();

        assert_eq!(watch.port.address, peer.address);
        assert!(ExitWatch::open(&one.local, &link).await.is_none());
        assert_eq!(peer.local.link_table().links().len(), 1);
    });
}

#[test]
fn a_reset_is_no_sign_of_an_exit() {
    run(|| async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("a bound socket");
        for (linger, is_sign) in [(None, true), (Some(Duration::ZERO), false)] {
            let socket = dial::connect(address).await.ok().expect("it listens").socket;
            let (far_end, _) = listener.accept().expect("a connection");
            SockRef::from(&far_end).set_linger(linger).expect("an open socket");

            drop(far_end);

            let port = PeerPort { node: NodeId(2), address, security: LinkSecurity::Plaintext };
            assert_eq!(ExitWatch { socket, port }.closed().await.is_some(), is_sign);
        }
    });
}
