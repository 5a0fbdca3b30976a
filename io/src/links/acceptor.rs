//! The peer listener and the link handshake. An accepted link is authenticated, then handed to the
//! executor for its purpose.

use std::cell::RefCell;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_cluster::handshakes::{PendingHandshakes, Vacancy};
use rollcall_cluster::limits;
use rollcall_cluster::link::{
    DialTarget, Handshake, HandshakeError, Hello, LinkPurpose, LinkRefusal, LinkRefusalReason,
    NodeIdentity, Peer, TlsMismatch,
};

use super::dial::PeerRoute;
use super::errors::HandshakeFailure;
use super::exit_watch::AcceptedWatches;
use super::inbox::AcceptedLink;
use super::local::LinkEndpoint;
use super::relay;
use super::security::{LinkSecurity, receive};
use crate::clock::Clock;
use crate::executor::rt;
use crate::runtime;
use crate::sockets::peer_socket::PeerSocket;
use crate::sockets::stream::canonical;

/// The listening side of a node. It stays open until the process ends.
#[derive(Debug)]
pub struct PeerListener(());

/// The handshakes in progress on all listeners, each with its remote address and socket.
type Handshakes = RefCell<PendingHandshakes<(SocketAddr, Rc<PeerSocket>)>>;

impl PeerListener {
    /// Starts accepting on this executor.
    pub fn open(local: &Arc<LinkEndpoint>, listeners: Vec<TcpListener>) -> std::io::Result<Self> {
        let (pending, watches) = (Rc::new(RefCell::default()), Rc::default());
        for listener in listeners {
            let listener = runtime::TcpListener::from_std(listener)?;
            let accepting =
                accept_all(Arc::clone(local), listener, Rc::clone(&pending), Rc::clone(&watches));
            rt::spawn(accepting);
        }
        Ok(Self(()))
    }
}

async fn accept_all(
    local: Arc<LinkEndpoint>,
    listener: runtime::TcpListener,
    pending: Rc<Handshakes>,
    watches: Rc<AcceptedWatches>,
) {
    loop {
        let stream = match listener.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                // The usual cause is a lack of descriptors. Others may close meanwhile.
                tracing::warn!(target: "rollcall_io::links::door", %error, "cannot accept peer connections");
                rt::sleep(limits::ACCEPT_RETRY).await;
                continue;
            }
        };
        // This fails only if the peer has already disconnected.
        let Ok(from) = stream.peer_addr().map(canonical) else {
            continue;
        };
        let socket = Rc::new(PeerSocket::new(stream));
        wait_for_place(&local, &pending).await;
        let (now, connection) = (Clock::monotonic(), (from, Rc::clone(&socket)));
        let number = pending.borrow_mut().insert(now, from.ip(), connection);
        let (local, pending, watches) =
            (Arc::clone(&local), Rc::clone(&pending), Rc::clone(&watches));
        rt::spawn(async move {
            let outcome = accept_handshake(&local, &socket, from).await;
            let was_pending = pending.borrow_mut().remove(number);
            match outcome {
                Ok((peer, unread)) if peer.hello.purpose == LinkPurpose::RELAY => {
                    relay::serve(&local, socket, peer, unread, from).await;
                }
                Ok((peer, _)) if peer.hello.purpose == LinkPurpose::EXIT_WATCH => {
                    watches.hold(peer.hello.identity.node, socket).await;
                }
                Ok((peer, unread)) => {
                    wait_until_served(&local, peer.hello.purpose).await;
                    admit(&local, &socket, peer, unread, from);
                }
                Err(why) if was_pending => reject(&local, &socket, from, &why),
                Err(_) => {}
            }
        });
    }
}

/// Waits until another handshake may start. Further connections stay in the listen backlog.
async fn wait_for_place(local: &LinkEndpoint, pending: &Handshakes) {
    loop {
        let vacancy = pending.borrow_mut().make_room(Clock::monotonic());
        match vacancy {
            Vacancy::Free => return,
            Vacancy::Evicted((from, socket)) => {
                let why = "too many handshakes are in progress";
                local.report_refusal(from, LinkRefusalReason::Full, why);
                return socket.end();
            }
            Vacancy::None => rt::sleep(limits::LINK_ACCEPT_POLL_INTERVAL).await,
        }
    }
}

/// Gives the cores of a joining node a moment to get their first slot table and take data links.
async fn wait_until_served(local: &LinkEndpoint, purpose: LinkPurpose) {
    let deadline = Clock::monotonic() + limits::LINK_FIRST_TABLE_TIMEOUT;
    while purpose.data_core().is_some() && !local.serves(purpose) && Clock::monotonic() < deadline {
        rt::sleep(limits::LINK_ACCEPT_POLL_INTERVAL).await;
    }
}

/// Performs the accepting side's handshake with a timeout. Also returns the bytes received after
/// it.
async fn accept_handshake(
    local: &LinkEndpoint,
    socket: &PeerSocket,
    from: SocketAddr,
) -> Result<(Peer, Vec<u8>), HandshakeFailure> {
    socket.tune();
    let outcome = async {
        let mut unread = Vec::new();
        let security = local.security().accept(socket, &mut unread).await?;
        // The handshake comes first, because its refusals name the cause, such as a missing secret.
        let peer = drive_handshake(socket, local.answer(), Vec::new(), &mut unread).await?;
        if !local.security().allows(security) {
            socket.refuse(LinkRefusalReason::Tls);
            return Err(HandshakeFailure::tls(TlsMismatch::Unencrypted));
        }
        Ok((peer, unread))
    };
    let outcome = rt::timeout(limits::LINK_HANDSHAKE_TIMEOUT, outcome).await;
    let (peer, unread) = outcome.unwrap_or(Err(HandshakeFailure::TimedOut))?;
    local.on_handshake(&peer, from);
    Ok((peer, unread))
}

fn reject(local: &LinkEndpoint, socket: &PeerSocket, from: SocketAddr, failure: &HandshakeFailure) {
    // The versions are compared before the proofs, so only TLS shows that the peer has the secret.
    if let HandshakeFailure::Failed(HandshakeError::Refused(refusal)) = failure
        && let LinkRefusal::Version { theirs, is_meta: false, .. } = refusal
        && theirs.is_retired()
        && local.security().allows(LinkSecurity::of(socket))
    {
        local.set_older_dialer(from.ip());
    }
    match failure {
        HandshakeFailure::Failed(failed) => local.report_failed_handshake(from, failed),
        HandshakeFailure::Disconnected => {
            let why = "the peer closed the connection before the handshake";
            local.report_refusal(from, LinkRefusalReason::Timeout, why);
        }
        HandshakeFailure::TimedOut => {
            let timeout_s = limits::LINK_HANDSHAKE_TIMEOUT.as_secs();
            let why = format!("the handshake timed out after {timeout_s} s");
            local.report_refusal(from, LinkRefusalReason::Timeout, &why);
        }
    }
    socket.end();
}

/// Hands the connection to the executor for its purpose.
fn admit(local: &LinkEndpoint, socket: &PeerSocket, peer: Peer, unread: Vec<u8>, from: SocketAddr) {
    let Ok(socket) = socket.detach() else {
        return socket.end();
    };
    let accepted = AcceptedLink { socket, peer, unread, from };
    if let Err((accepted, reason)) = local.hand_over(Box::new(accepted)) {
        let why = format!("link purpose {}: {reason}", accepted.peer.hello.purpose);
        local.report_refusal(from, reason, &why);
        accepted.socket.refuse(reason);
    }
}

/// Performs the dialing side's handshake.
pub(super) async fn dial_handshake(
    local: &LinkEndpoint,
    socket: &PeerSocket,
    target: DialTarget,
    purpose: LinkPurpose,
    security: LinkSecurity,
) -> Result<(Peer, Vec<u8>), HandshakeFailure> {
    dial_with(local, socket, security, || local.hello(target, purpose)).await
}

/// Returns the node at the other end of a connection, and closes it. The handshake is that of a
/// relay request, which every node accepts and which replaces no link. Without a `cluster_id`, a
/// node of another cluster with the same name and secret answers too.
pub(super) async fn identity_handshake(
    local: &LinkEndpoint,
    route: &PeerRoute,
    security: LinkSecurity,
    cluster_id: Option<u64>,
) -> Result<NodeIdentity, HandshakeFailure> {
    let hello = || {
        let anyone = DialTarget::Address(route.address.to_string().into());
        let mut hello = local.hello(anyone, LinkPurpose::RELAY);
        hello.identity.cluster_id = cluster_id;
        hello
    };
    let outcome = dial_with(local, &route.socket, security, hello);
    let outcome = rt::timeout(limits::LINK_HANDSHAKE_TIMEOUT, outcome).await;
    route.socket.end();
    let (peer, _) = outcome.unwrap_or(Err(HandshakeFailure::TimedOut))?;
    Ok(peer.hello.identity)
}

/// The hello is made after the TLS handshake, because it carries the current time.
async fn dial_with(
    local: &LinkEndpoint,
    socket: &PeerSocket,
    security: LinkSecurity,
    hello: impl FnOnce() -> Hello,
) -> Result<(Peer, Vec<u8>), HandshakeFailure> {
    let mut unread = Vec::new();
    local.security().dial(socket, security, &mut unread).await?;
    let mut first = Vec::new();
    let handshake = local.dial(hello(), &mut first);
    let peer = drive_handshake(socket, handshake, first, &mut unread).await?;
    Ok((peer, unread))
}

/// Drives a handshake to completion, and checks that the peer's certificate matches its identity.
/// `unread` holds the bytes received so far, and afterwards those that follow the handshake.
async fn drive_handshake(
    socket: &PeerSocket,
    mut handshake: Handshake,
    first: Vec<u8>,
    unread: &mut Vec<u8>,
) -> Result<Peer, HandshakeFailure> {
    let mut out = first;
    loop {
        let received = handshake.receive(Clock::now().wall_ms, unread, &mut out);
        let sent = send(socket, &mut out).await;
        // Report a refusal before a send error, because a refused peer may have disconnected.
        let progress = received.map_err(HandshakeFailure::Failed)?;
        sent?;
        unread.drain(..progress.used);
        if let Some(peer) = progress.peer {
            return match socket.certificate_mismatch(&peer.hello.identity) {
                Some(mismatch) => {
                    socket.refuse(LinkRefusalReason::Tls);
                    Err(HandshakeFailure::tls(mismatch))
                }
                None => Ok(peer),
            };
        }
        receive(socket, unread).await?;
    }
}

async fn send(socket: &PeerSocket, out: &mut Vec<u8>) -> Result<(), HandshakeFailure> {
    let mut sent = 0;
    while sent < out.len() {
        sent += socket.write(&out[sent..]).await.map_err(HandshakeFailure::from_io)?;
    }
    out.clear();
    Ok(())
}
