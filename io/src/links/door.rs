//! The peer listener and the link handshake. An accepted link is authenticated, then handed to the
//! executor for its purpose.

use std::cell::RefCell;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_core::cluster::link::{
    Failed, Handshake, Meant, Peer, Purpose, Reason, Refusal, TlsFault,
};
use rollcall_core::limits;

use super::inbox::Arrived;
use super::local::Local;
use super::relay;
use super::strangers::{Stranger, Strangers};
use crate::clock::Clock;
use crate::executor::rt;
use crate::runtime;
use crate::stream::canonical;
use crate::wire::Wire;

/// The listening side of a node. It stays open until the process ends.
#[derive(Debug)]
pub struct Door(());

/// Why a handshake failed.
pub(super) enum Unmet {
    Failed(Failed),
    /// The peer disconnected, or the connection failed.
    Gone,
    /// The handshake timed out.
    Silent,
}

impl Door {
    /// Starts accepting on this executor.
    pub fn open(local: &Arc<Local>, listeners: Vec<TcpListener>) -> std::io::Result<Self> {
        let strangers = Rc::new(RefCell::default());
        for listener in listeners {
            let listener = runtime::TcpListener::from_std(listener)?;
            let accepting = accept_all(Arc::clone(local), listener, Rc::clone(&strangers));
            rt::spawn(accepting);
        }
        Ok(Self(()))
    }
}

async fn accept_all(
    local: Arc<Local>,
    listener: runtime::TcpListener,
    strangers: Rc<RefCell<Strangers>>,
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
        let wire = Rc::new(Wire::new(stream));
        let (number, given_way) = strangers.borrow_mut().enter(Stranger {
            from,
            wire: Rc::clone(&wire),
        });
        if let Some(other) = given_way {
            let why = "too many handshakes are in progress";
            local.tell_of_stranger(other.from, Reason::Full, why);
            other.wire.end();
        }
        let (local, strangers) = (Arc::clone(&local), Rc::clone(&strangers));
        rt::spawn(async move {
            let met = hear(&local, &wire, from).await;
            let stayed = strangers.borrow_mut().leave(number);
            match met {
                Ok((peer, unread)) if peer.hello.purpose == Purpose::RELAY => {
                    relay::serve(&local, wire, peer, unread, from).await;
                }
                Ok((peer, unread)) => admit(&local, &wire, peer, unread, from),
                Err(why) if stayed => turn_away(&local, &wire, from, &why),
                Err(_) => {}
            }
        });
    }
}

/// Performs the accepting side's handshake with a timeout. Also returns the bytes received after
/// it.
async fn hear(local: &Local, wire: &Wire, from: SocketAddr) -> Result<(Peer, Vec<u8>), Unmet> {
    wire.tune();
    let met = async {
        let mut unread = Vec::new();
        agree_on_tls(local, wire, &mut unread).await?;
        let peer = shake_hands(wire, local.answer(), Vec::new(), &mut unread).await?;
        Ok((peer, unread))
    };
    let met = rt::within(limits::LINK_HANDSHAKE_MAX, met).await;
    let (peer, unread) = met.unwrap_or(Err(Unmet::Silent))?;
    local.met(&peer, from);
    Ok((peer, unread))
}

/// Detects TLS from the dialer's first bytes, and performs or refuses the TLS handshake.
async fn agree_on_tls(local: &Local, wire: &Wire, unread: &mut Vec<u8>) -> Result<(), Unmet> {
    let is_greeting = loop {
        if let Some(is_greeting) = Wire::is_greeting(unread) {
            break is_greeting;
        }
        if wire.read(unread).await.map_err(Unmet::of)? == 0 {
            return Err(Unmet::Gone);
        }
    };
    match (is_greeting, local.tls()) {
        (true, Some(tls)) => greet(wire, tls.answer(), unread).await,
        (true, None) => Err(Unmet::tls(TlsFault::WeHaveNone)),
        (false, Some(tls)) if tls.is_required => {
            wire.refuse(Reason::Tls);
            Err(Unmet::tls(TlsFault::TheyHaveNone))
        }
        (false, _) => Ok(()),
    }
}

async fn greet(
    wire: &Wire,
    tls: Result<rustls::Connection, rustls::Error>,
    unread: &mut Vec<u8>,
) -> Result<(), Unmet> {
    let unmet = |why: String| Unmet::tls(TlsFault::Unmet(why.into()));
    let tls = tls.map_err(|error| unmet(error.to_string()))?;
    let greeted = wire.greet(tls, unread).await;
    greeted.map_err(|error| match error.get_ref() {
        Some(why) => unmet(why.to_string()),
        None => unmet("the peer closed the connection; it probably has no certificate".to_owned()),
    })
}

fn turn_away(local: &Local, wire: &Wire, from: SocketAddr, unmet: &Unmet) {
    match unmet {
        Unmet::Failed(failed) => local.tell_of_refusal(from, failed),
        Unmet::Gone => {
            let why = "the peer closed the connection before the handshake";
            local.tell_of_stranger(from, Reason::Silence, why);
        }
        Unmet::Silent => {
            let patience = limits::LINK_HANDSHAKE_MAX.as_secs();
            let why = format!("the handshake timed out after {patience} s");
            local.tell_of_stranger(from, Reason::Silence, &why);
        }
    }
    wire.end();
}

/// Hands the connection to the executor for its purpose.
fn admit(local: &Local, wire: &Wire, peer: Peer, unread: Vec<u8>, from: SocketAddr) {
    let Ok(wire) = wire.unplug() else {
        return wire.end();
    };
    let arrived = Arrived {
        wire,
        peer,
        unread,
        from,
    };
    if let Err(back) = local.hand_over(arrived) {
        let (arrived, reason) = *back;
        let why = format!("link purpose {}: {reason}", arrived.peer.hello.purpose);
        local.tell_of_stranger(from, reason, &why);
        arrived.wire.refuse(reason);
    }
}

/// Performs the dialing side's handshake. It uses TLS if this node has it, unless the caller asks
/// for plaintext.
pub(super) async fn introduce(
    local: &Local,
    wire: &Wire,
    meant: Meant,
    purpose: Purpose,
    is_in_clear: bool,
) -> Result<(Peer, Vec<u8>), Unmet> {
    let mut unread = Vec::new();
    if let Some(tls) = local.tls().filter(|_| !is_in_clear) {
        greet(wire, tls.dial(), &mut unread).await?;
    }
    let mut first = Vec::new();
    let handshake = local.dial(meant, purpose, &mut first);
    let peer = shake_hands(wire, handshake, first, &mut unread).await?;
    Ok((peer, unread))
}

/// Drives a handshake to completion, and checks that the peer's certificate matches its identity.
/// `unread` holds the bytes received so far, and afterwards those that follow the handshake.
async fn shake_hands(
    wire: &Wire,
    mut handshake: Handshake,
    first: Vec<u8>,
    unread: &mut Vec<u8>,
) -> Result<Peer, Unmet> {
    let mut out = first;
    loop {
        let received = handshake.receive(Clock::now().wall_ms, unread, &mut out);
        let sent = send(wire, &mut out).await;
        // Report a refusal before a send error, because a refused peer may have disconnected.
        let progress = received.map_err(Unmet::Failed)?;
        sent?;
        unread.drain(..progress.used);
        if let Some(peer) = progress.peer {
            return match wire.shown_for_another(&peer.hello.identity) {
                Some(another) => {
                    wire.refuse(Reason::Tls);
                    Err(Unmet::tls(another))
                }
                None => Ok(peer),
            };
        }
        if wire.read(unread).await.map_err(Unmet::of)? == 0 {
            return Err(Unmet::Gone);
        }
    }
}

async fn send(wire: &Wire, out: &mut Vec<u8>) -> Result<(), Unmet> {
    let mut sent = 0;
    while sent < out.len() {
        sent += wire.write(&out[sent..]).await.map_err(Unmet::of)?;
    }
    out.clear();
    Ok(())
}

impl Unmet {
    fn tls(fault: TlsFault) -> Self {
        Self::Failed(Refusal::Tls(fault).into())
    }

    /// Classifies an I/O error. A peer that distrusts our certificate sends a TLS alert in place of
    /// data.
    fn of(error: io::Error) -> Self {
        match error.get_ref() {
            Some(word) if word.is::<rustls::Error>() => {
                Self::tls(TlsFault::Unmet(word.to_string().into()))
            }
            _ => Self::Gone,
        }
    }
}
