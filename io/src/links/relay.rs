//! Relayed links: two nodes that cannot reach each other connect through a third that reaches both.
//!
//! ```text
//!  dialer ── handshake, names the target ──▶ relay ── connects, if it has a direct link to it ──▶ target
//!         ◀────────── unmodified bytes ──────────▶
//! ```
//! The relay authenticates the dialer and forwards bytes. The two ends perform their usual
//! handshake through it, so it cannot alter what they state there. It connects only to nodes of its
//! cluster.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use rollcall_core::cluster::link::{
    DialTarget, LinkFrame, LinkFrameKind, LinkPurpose, Peer, decode,
};
use rollcall_core::limits;

use super::acceptor::dial_handshake;
use super::dial::{PeerRoute, connect_to_any};
use super::local::LinkEndpoint;
use super::table::{Direction, LinkInfo};
use crate::executor::rt;
use crate::peer_socket::PeerSocket;

/// Asks reachable nodes to relay a connection to an unreachable one.
pub(super) async fn find_route(local: &LinkEndpoint, target: &DialTarget) -> Option<PeerRoute> {
    for relay in relays(local, target) {
        // Allow time for the relay's own connection attempt and for the handshake.
        let timeout = limits::LINK_CONNECT_TIMEOUT + limits::LINK_HANDSHAKE_TIMEOUT;
        if let Some(Some(route)) = rt::timeout(timeout, request_relay(local, &relay, target)).await
        {
            return Some(route);
        }
    }
    None
}

/// The relay candidates: a limited number of directly linked nodes, oldest link first.
fn relays(local: &LinkEndpoint, target: &DialTarget) -> Vec<LinkInfo> {
    let mut relays: Vec<LinkInfo> = Vec::new();
    for link in local.link_table().links() {
        let identity = &link.hello.identity;
        let mut chosen = relays.iter().map(|relay| &relay.hello.identity);
        let is_known = chosen.any(|relay| relay.node == identity.node);
        if link.relay.is_none() && !is_known && !target.matches(identity) {
            relays.push(link);
        }
        if relays.len() == limits::LINK_RELAY_ATTEMPTS_MAX {
            break;
        }
    }
    relays
}

/// Opens a connection to the target through the node of `link`.
async fn request_relay(
    local: &LinkEndpoint,
    link: &LinkInfo,
    target: &DialTarget,
) -> Option<PeerRoute> {
    let relay = &link.hello.identity;
    let PeerRoute {
        socket, address, ..
    } = connect_to_any(&relay.advertised.links).await?;
    let relay_node = DialTarget::Node {
        node: relay.node,
        incarnation: None,
    };
    let handshake = dial_handshake(local, &socket, relay_node, LinkPurpose::RELAY, !link.is_tls);
    let (peer, mut unread) = handshake.await.ok()?;
    let mut request = Vec::new();
    let body = &target.encode();
    let bare = LinkFrame::bare(peer.protocol, LinkFrameKind::Request);
    LinkFrame { body, ..bare }.encode(&mut request);
    send(&socket, &request).await?;
    let (kind, _) = receive(&socket, &mut unread).await?;
    // The two ends negotiate their own TLS, if they use it.
    socket.end_tls();
    (kind == LinkFrameKind::Reply).then(|| PeerRoute {
        socket,
        address,
        relay: Some(relay.name.clone()),
    })
}

/// Acts as the relay: connects to the requested node if a direct link to it exists, and forwards
/// bytes until either side closes.
pub(super) async fn serve(
    local: &LinkEndpoint,
    near: Rc<PeerSocket>,
    peer: Peer,
    mut unread: Vec<u8>,
    from: SocketAddr,
) {
    let entry = local.link_table().insert(LinkInfo {
        number: 0,
        hello: peer.hello.clone(),
        direction: Direction::In,
        purpose: LinkPurpose::RELAY,
        address: from,
        relay: None,
        is_tls: near.is_tls(),
        age: Duration::ZERO,
        queue_bytes: 0,
    });
    if let Ok(_entry) = entry
        && let Some(far) = connect_to_target(local, &near, &mut unread).await
    {
        let kind = LinkFrame::bare(peer.protocol, LinkFrameKind::Reply);
        let mut reply = Vec::new();
        kind.encode(&mut reply);
        if send(&near, &reply).await.is_some() {
            near.end_tls();
            let far = Rc::new(far);
            rt::spawn(forward(Rc::clone(&far), Rc::clone(&near), Vec::new()));
            forward(Rc::clone(&near), far, unread).await;
        }
    }
    // The close tells the dialer that this node cannot relay.
    near.end();
}

async fn connect_to_target(
    local: &LinkEndpoint,
    near: &PeerSocket,
    unread: &mut Vec<u8>,
) -> Option<PeerSocket> {
    let request = rt::timeout(limits::LINK_HANDSHAKE_TIMEOUT, receive(near, unread));
    let (kind, body) = request.await??;
    let target = DialTarget::decode(&body).filter(|_| kind == LinkFrameKind::Request)?;
    let links = local.link_table().links();
    let mut direct_links = links.iter().filter(|link| link.relay.is_none());
    let direct = direct_links.find(|link| target.matches(&link.hello.identity))?;
    let route = connect_to_any(&direct.hello.identity.advertised.links).await?;
    Some(route.socket)
}

/// Forwards bytes in one direction, and closes both connections when either ends.
async fn forward(from: Rc<PeerSocket>, to: Rc<PeerSocket>, first: Vec<u8>) {
    let mut bytes = first;
    while send(&to, &bytes).await.is_some() {
        bytes.clear();
        if !matches!(from.read(&mut bytes).await, Ok(1..)) {
            break;
        }
    }
    from.end();
    to.end();
}

/// Writes all of `bytes`. Returns `None` if the peer has disconnected.
async fn send(socket: &PeerSocket, bytes: &[u8]) -> Option<()> {
    let mut sent = 0;
    while sent < bytes.len() {
        sent += socket.write(&bytes[sent..]).await.ok()?;
    }
    Some(())
}

/// Reads the next frame and removes it from `unread`.
async fn receive(socket: &PeerSocket, unread: &mut Vec<u8>) -> Option<(LinkFrameKind, Vec<u8>)> {
    loop {
        if let Some((frame, length)) = decode(unread, limits::LINK_HELLO_BYTES_MAX).ok()? {
            let received = (frame.kind, frame.body.to_vec());
            unread.drain(..length);
            return Some(received);
        }
        if socket.read(unread).await.ok()? == 0 {
            return None;
        }
    }
}
