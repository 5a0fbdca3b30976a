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

use rollcall_core::cluster::link::{Frame, Kind, Meant, Peer, Purpose, decode};
use rollcall_core::limits;

use super::dial::{Way, connect, resolve};
use super::door::introduce;
use super::local::Local;
use super::register::{Direction, LinkFacts};
use crate::executor::rt;
use crate::wire::Wire;

/// Asks reachable nodes to relay a connection to an unreachable one.
pub(super) async fn find_way(local: &Local, meant: &Meant) -> Option<Way> {
    for relay in relays(local, meant) {
        // Allow time for the relay's own connection attempt and for the handshake.
        let patience = limits::LINK_CONNECT_MAX + limits::LINK_HANDSHAKE_MAX;
        if let Some(Some(way)) = rt::within(patience, ask(local, &relay, meant)).await {
            return Some(way);
        }
    }
    None
}

/// The relay candidates: a limited number of directly linked nodes, oldest link first.
fn relays(local: &Local, meant: &Meant) -> Vec<LinkFacts> {
    let mut relays: Vec<LinkFacts> = Vec::new();
    for link in local.register().links() {
        let identity = &link.hello.identity;
        let mut known = relays.iter().map(|relay| &relay.hello.identity);
        let is_known = known.any(|relay| relay.node == identity.node);
        if link.relay.is_none() && !is_known && !meant.is(identity) {
            relays.push(link);
        }
        if relays.len() == limits::LINK_RELAYS_ASKED_MAX {
            break;
        }
    }
    relays
}

/// Opens a connection to the target through the node of `link`.
async fn ask(local: &Local, link: &LinkFacts, meant: &Meant) -> Option<Way> {
    let relay = &link.hello.identity;
    let address = *resolve(&relay.advertised.links).await.ok()?.first()?;
    let way = connect(address).await.ok()?;
    let itself = Meant::Node {
        node: relay.node,
        incarnation: None,
    };
    let wire = way.wire;
    let met = introduce(local, &wire, itself, Purpose::RELAY, !link.is_sealed);
    let (peer, mut unread) = met.await.ok()?;
    let mut request = Vec::new();
    let body = &meant.encode();
    let bare = Frame::bare(peer.protocol, Kind::Request);
    Frame { body, ..bare }.encode(&mut request);
    send(&wire, &request).await?;
    let (kind, _) = receive(&wire, &mut unread).await?;
    // The two ends negotiate their own TLS, if they use it.
    wire.end_tls();
    (kind == Kind::Reply).then(|| Way {
        wire,
        address,
        relay: Some(relay.name.clone()),
    })
}

/// Acts as the relay: connects to the requested node if a direct link to it exists, and forwards
/// bytes until either side closes.
pub(super) async fn serve(
    local: &Local,
    near: Rc<Wire>,
    peer: Peer,
    mut unread: Vec<u8>,
    from: SocketAddr,
) {
    let listed = local.register().enter(LinkFacts {
        number: 0,
        hello: peer.hello.clone(),
        direction: Direction::In,
        purpose: Purpose::RELAY,
        address: from,
        relay: None,
        is_sealed: near.is_sealed(),
        age: Duration::ZERO,
        queue_bytes: 0,
    });
    if let Ok(_listed) = listed
        && let Some(far) = lead_on(local, &near, &mut unread).await
    {
        let kind = Frame::bare(peer.protocol, Kind::Reply);
        let mut reply = Vec::new();
        kind.encode(&mut reply);
        if send(&near, &reply).await.is_some() {
            near.end_tls();
            let far = Rc::new(far);
            rt::spawn(carry(Rc::clone(&far), Rc::clone(&near), Vec::new()));
            carry(Rc::clone(&near), far, unread).await;
        }
    }
    // The close tells the dialer that this node cannot relay.
    near.end();
}

async fn lead_on(local: &Local, near: &Wire, unread: &mut Vec<u8>) -> Option<Wire> {
    let asked = rt::within(limits::LINK_HANDSHAKE_MAX, receive(near, unread));
    let (kind, body) = asked.await??;
    let meant = Meant::decode(&body).filter(|_| kind == Kind::Request)?;
    let links = local.register().links();
    let mut reached = links.iter().filter(|link| link.relay.is_none());
    let known = reached.find(|link| meant.is(&link.hello.identity))?;
    let address = resolve(&known.hello.identity.advertised.links).await.ok()?;
    let way = connect(*address.first()?).await.ok()?;
    Some(way.wire)
}

/// Forwards bytes in one direction, and closes both connections when either ends.
async fn carry(from: Rc<Wire>, to: Rc<Wire>, first: Vec<u8>) {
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
async fn send(wire: &Wire, bytes: &[u8]) -> Option<()> {
    let mut sent = 0;
    while sent < bytes.len() {
        sent += wire.write(&bytes[sent..]).await.ok()?;
    }
    Some(())
}

/// Reads the next frame and removes it from `unread`.
async fn receive(wire: &Wire, unread: &mut Vec<u8>) -> Option<(Kind, Vec<u8>)> {
    loop {
        if let Some((frame, length)) = decode(unread, limits::LINK_HELLO_BYTES_MAX).ok()? {
            let received = (frame.kind, frame.body.to_vec());
            unread.drain(..length);
            return Some(received);
        }
        if wire.read(unread).await.ok()? == 0 {
            return None;
        }
    }
}
