//! Relayed links: two nodes that cannot reach each other connect through a third that reaches both.
//!
//! ```text
//!  dialer ── handshake, names the target ──▶ relay ── connects, if it has a direct link to it ──▶ target
//!         ◀────────── unmodified bytes ──────────▶
//! ```
//! The relay authenticates the dialer and forwards bytes. The two ends perform their usual
//! handshake through it, so it cannot alter what they state there. It connects only to nodes of its
//! cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_cluster::link::{
    DialTarget, LinkFrame, LinkFrameKind, LinkNotice, LinkPurpose, Peer, decode,
};

use super::acceptor::dial_handshake;
use super::cut;
use super::dial::{PeerRoute, connect_to_any};
use super::local::LinkEndpoint;
use super::security::LinkSecurity;
use super::table::{Direction, LinkInfo};
use crate::executor::rt;
use crate::host::random;
use crate::sockets::peer_socket::PeerSocket;

/// Allows time for the relay's own connection attempt and for the handshake.
pub(super) const ATTEMPT_TIMEOUT: Duration =
    limits::LINK_CONNECT_TIMEOUT.saturating_add(limits::LINK_HANDSHAKE_TIMEOUT);

/// Asks reachable nodes to relay a connection to an unreachable one.
pub(super) async fn find_route(local: &LinkEndpoint, target: &DialTarget) -> Option<PeerRoute> {
    let relays = candidates(local, target);
    for relay in relays.iter().take(limits::LINK_RELAY_ATTEMPTS_MAX) {
        let request = request_relay(local, relay, target);
        if let Some(Some(route)) = rt::timeout(ATTEMPT_TIMEOUT, request).await {
            return Some(route);
        }
    }
    None
}

/// A direct link to each node that might relay to `target`. A relay that is known to work comes
/// first. Then meta nodes, which are linked to all nodes, alternate with the others. Both start at
/// a random node, so that repeated attempts find any node that works.
pub(super) fn candidates(local: &LinkEndpoint, target: &DialTarget) -> Vec<LinkInfo> {
    let links = local.link_table().direct_links().into_iter();
    let others = links.filter(|link| !target.matches(&link.hello.identity));
    let by_node: BTreeMap<_, _> = others.map(|it| (it.hello.identity.node, it)).collect();
    let is_meta = |link: &LinkInfo| link.hello.identity.roles.meta;
    let (metas, others): (Vec<_>, Vec<_>) = by_node.into_values().partition(is_meta);
    let mut ranked: Vec<_> = rotated(metas).chain(rotated(others)).collect();
    let known = local.relay_to(target);
    ranked.sort_by_key(|(rank, link)| (known.as_ref() != Some(&link.hello.identity.name), *rank));
    ranked.into_iter().map(|(_, link)| link).collect()
}

/// Numbers the links, starting at a random one.
fn rotated(mut links: Vec<LinkInfo>) -> impl Iterator<Item = (usize, LinkInfo)> {
    let first = (random() as usize).checked_rem(links.len());
    links.rotate_left(first.unwrap_or_default());
    links.into_iter().enumerate()
}

/// Opens a connection to the target through the node of `link`.
pub(super) async fn request_relay(
    local: &LinkEndpoint,
    link: &LinkInfo,
    target: &DialTarget,
) -> Option<PeerRoute> {
    let relay = &link.hello.identity;
    let PeerRoute { socket, address, .. } = connect_to_any(&relay.advertised.links).await?;
    let relay_node = DialTarget::Node { node: relay.node, incarnation: None };
    let handshake = dial_handshake(local, &socket, relay_node, LinkPurpose::RELAY, link.security);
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
        security: LinkSecurity::of(&near),
        age: Duration::ZERO,
        queue_bytes: 0,
        queue_age: Duration::ZERO,
        protocol: peer.protocol,
    });
    if let Ok(_entry) = entry
        && let Some(far) = on_first_frame(local, &near, &peer, &mut unread).await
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

/// Handles a relay request, or the notice that ends the probe of a cut path. Returns the connection
/// to the requested node.
async fn on_first_frame(
    local: &LinkEndpoint,
    near: &PeerSocket,
    peer: &Peer,
    unread: &mut Vec<u8>,
) -> Option<PeerSocket> {
    let request = rt::timeout(limits::LINK_HANDSHAKE_TIMEOUT, receive(near, unread));
    let (kind, body) = request.await??;
    if kind == LinkFrameKind::Notice
        && let Some(LinkNotice::PathCut { relay }) = LinkNotice::decode(&body)
    {
        cut::on_path_cut(local, &peer.hello.identity, relay);
    }
    let target = DialTarget::decode(&body).filter(|_| kind == LinkFrameKind::Request)?;
    let links = local.link_table().direct_links();
    let direct = links.iter().find(|link| target.matches(&link.hello.identity))?;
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

/// Sends a notice on a connection that is not a link.
pub(super) async fn notify(socket: &PeerSocket, peer: &Peer, notice: &LinkNotice) -> Option<()> {
    let frame = LinkFrame {
        topic: LinkNotice::TOPIC,
        body: &notice.encode(),
        ..LinkFrame::bare(peer.protocol, LinkFrameKind::Notice)
    };
    let mut bytes = Vec::new();
    frame.encode(&mut bytes);
    send(socket, &bytes).await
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
