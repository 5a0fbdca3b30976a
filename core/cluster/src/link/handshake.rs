//! The handshake that turns a connection into a link between two authenticated nodes.
//!
//! ```text
//!  dialer                                         dialed node
//!  Hello  identity, target, nonce            ──►  checks cluster name and protocol
//!                                            ◄──  Challenge  a nonce only
//!  Proof  over both                          ──►  checks the secret, then the rest
//!                                            ◄──  Welcome    identity, proof over everything
//!  checks the secret and the rest; Confirm   ──►  checks the proof over everything
//! ```
//! Each proof is a MAC over the whole transcript so far and a label for the sending side, so
//! replayed or altered messages fail. A peer without the secret learns only the category of the
//! refusal. Nodes without a secret send no proofs, and a node with a secret refuses them.

use super::frame::{LinkFrame, LinkFrameError, LinkFrameKind, LinkTopic, decode};
use super::hello::{DialTarget, Hello};
use super::refusal::{LinkRefusal, LinkRefusalReason, SecretMismatch};
use super::secret::{PROOF_BYTES, Secret};
use crate::limits::{LINK_CLOCK_SKEW_MAX, LINK_CLOCK_SKEW_WARN, LINK_HELLO_BYTES_MAX};

/// A random value that makes each handshake unique. It is never reused.
pub type Nonce = [u8; 32];

/// The first bytes of a hello: `RLCLINK` and a byte that is invalid in text.
const MAGIC: [u8; 8] = *b"RLCLINK\x97";
/// The version of the handshake format. Later frames carry the negotiated protocol version.
const HANDSHAKE_VERSION: u8 = 1;

const DIALLER: &str = "rollcall link: dialler";
const DIALLED: &str = "rollcall link: dialled";
const CONFIRM: &str = "rollcall link: confirm";

/// The node at the other end of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The peer's description of itself.
    pub hello: Hello,
    /// The negotiated protocol version.
    pub protocol: u8,
    /// How far the peer's clock is ahead of ours in milliseconds, negative if behind. Set only if
    /// the skew is large enough to log.
    pub clock_ahead_ms: Option<i64>,
}

/// The result of feeding bytes to a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandshakeProgress {
    /// The number of bytes consumed. The remaining bytes belong to the link.
    pub used: usize,
    /// The peer, once the handshake is complete.
    pub peer: Option<Peer>,
}

/// Why a handshake failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    /// This node refused the peer.
    #[error("refused: {0}")]
    Refused(LinkRefusal),
    /// The peer refused this node.
    #[error("refused by the peer: {0}")]
    RefusedByPeer(LinkRefusalReason),
}

impl From<LinkRefusal> for HandshakeError {
    fn from(refusal: LinkRefusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<LinkFrameError> for HandshakeError {
    fn from(error: LinkFrameError) -> Self {
        Self::Refused(LinkRefusal::Protocol(error))
    }
}

/// One side of a handshake.
#[derive(Debug)]
pub struct Handshake {
    hello: Hello,
    secret: Option<Secret>,
    nonce: Nonce,
    /// The messages of both sides so far.
    transcript: Vec<Vec<u8>>,
    awaiting: HandshakeState,
}

#[derive(Debug)]
enum HandshakeState {
    Hello,
    Challenge,
    Proof(Box<Hello>),
    Welcome,
    Confirm(Box<Peer>),
    Finished,
}

impl Handshake {
    /// Starts a handshake as the dialer, and appends the first frame to `out`.
    pub fn dial(mine: Hello, secret: Option<Secret>, nonce: Nonce, out: &mut Vec<u8>) -> Self {
        let mut handshake = Self::new(mine, secret, nonce, HandshakeState::Challenge);
        let hello = [&MAGIC[..], &nonce, &handshake.hello.encode()].concat();
        handshake.send(LinkFrameKind::Hello, hello, out);
        handshake
    }

    /// Starts a handshake as the dialed node. The target and purpose of its hello are filled in
    /// from the dialer's.
    pub fn accept(mine: Hello, secret: Option<Secret>, nonce: Nonce) -> Self {
        Self::new(mine, secret, nonce, HandshakeState::Hello)
    }

    fn new(hello: Hello, secret: Option<Secret>, nonce: Nonce, awaiting: HandshakeState) -> Self {
        Self { hello, secret, nonce, transcript: Vec::new(), awaiting }
    }

    /// Processes all received bytes that are not yet consumed. Responses, including a refusal, are
    /// appended to `out`.
    pub fn receive(
        &mut self,
        wall_ms: u64,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<HandshakeProgress, HandshakeError> {
        let mut used = 0;
        let mut peer = None;
        while peer.is_none()
            && let Some((frame, length)) = decode(&bytes[used..], LINK_HELLO_BYTES_MAX)?
        {
            used += length;
            let result = self.on_frame(wall_ms, frame, out);
            peer = result.inspect_err(|error| refuse(error, out))?;
        }
        Ok(HandshakeProgress { used, peer })
    }

    fn on_frame(
        &mut self,
        wall_ms: u64,
        frame: LinkFrame<'_>,
        out: &mut Vec<u8>,
    ) -> Result<Option<Peer>, HandshakeError> {
        let body = frame.body;
        let awaited = std::mem::replace(&mut self.awaiting, HandshakeState::Finished);
        match (awaited, frame.kind) {
            (HandshakeState::Hello, LinkFrameKind::Hello) => self.on_hello(body, out),
            (HandshakeState::Challenge, LinkFrameKind::Challenge) => self.on_challenge(body, out),
            (HandshakeState::Proof(theirs), LinkFrameKind::Proof) => {
                self.on_proof(wall_ms, *theirs, body, out)
            }
            (HandshakeState::Welcome, LinkFrameKind::Welcome) => {
                return self.on_welcome(wall_ms, body, out);
            }
            (HandshakeState::Confirm(peer), LinkFrameKind::Confirm) => {
                self.check_proof(body, CONFIRM, LinkFrameKind::Confirm)?;
                return Ok(Some(*peer));
            }
            (HandshakeState::Hello | HandshakeState::Finished, kind) => {
                Err(LinkFrameError::Unexpected(kind).into())
            }
            (_, LinkFrameKind::Refusal) => {
                let reason = body.first().and_then(|byte| LinkRefusalReason::from_byte(*byte));
                let reason = reason.ok_or(LinkFrameError::Body(LinkFrameKind::Refusal))?;
                return Err(HandshakeError::RefusedByPeer(reason));
            }
            (_, kind) => Err(LinkFrameError::Unexpected(kind).into()),
        }
        .map(|()| None)
    }

    fn on_hello(&mut self, body: &[u8], out: &mut Vec<u8>) -> Result<(), HandshakeError> {
        let hello = body
            .strip_prefix(&MAGIC)
            .and_then(|rest| rest.get(size_of::<Nonce>()..))
            .ok_or(LinkFrameError::Body(LinkFrameKind::Hello))?;
        let theirs = Hello::decode(hello, LinkFrameKind::Hello)?;
        self.check_cluster(&theirs)?;
        self.transcript.push(body.to_vec());
        self.send(LinkFrameKind::Challenge, self.nonce.to_vec(), out);
        self.awaiting = HandshakeState::Proof(Box::new(theirs));
        Ok(())
    }

    fn on_challenge(&mut self, body: &[u8], out: &mut Vec<u8>) -> Result<(), HandshakeError> {
        if body.len() != size_of::<Nonce>() {
            return Err(LinkFrameError::Body(LinkFrameKind::Challenge).into());
        }
        self.transcript.push(body.to_vec());
        self.send(LinkFrameKind::Proof, self.proof(DIALLER), out);
        self.awaiting = HandshakeState::Welcome;
        Ok(())
    }

    fn on_proof(
        &mut self,
        wall_ms: u64,
        theirs: Hello,
        body: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), HandshakeError> {
        self.check_proof(body, DIALLER, LinkFrameKind::Proof)?;
        self.transcript.push(body.to_vec());
        self.hello.wall_ms = wall_ms;
        self.hello.purpose = theirs.purpose;
        let Hello { identity, .. } = &theirs;
        self.hello.target =
            DialTarget::Node { node: identity.node, incarnation: Some(identity.incarnation) };
        let peer = self.check_peer(wall_ms, theirs)?;
        let hello = self.hello.encode();
        self.transcript.push(hello.clone());
        let proof = self.proof(DIALLED);
        self.transcript.push(proof.clone());
        let mut welcome = proof_field(&proof);
        welcome.extend(hello);
        frame(LinkFrameKind::Welcome, &welcome).encode(out);
        self.awaiting = HandshakeState::Confirm(Box::new(peer));
        Ok(())
    }

    fn on_welcome(
        &mut self,
        wall_ms: u64,
        body: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<Peer>, HandshakeError> {
        let error = LinkFrameError::Body(LinkFrameKind::Welcome);
        let (length, rest) = body.split_first().ok_or(error)?;
        let (proof, hello) = rest.split_at_checked(usize::from(*length)).ok_or(error)?;
        self.transcript.push(hello.to_vec());
        self.check_proof(proof, DIALLED, LinkFrameKind::Welcome)?;
        self.transcript.push(proof.to_vec());
        let theirs = Hello::decode(hello, LinkFrameKind::Welcome)?;
        self.check_cluster(&theirs)?;
        let peer = self.check_peer(wall_ms, theirs)?;
        self.send(LinkFrameKind::Confirm, self.proof(CONFIRM), out);
        Ok(Some(peer))
    }

    fn send(&mut self, kind: LinkFrameKind, body: Vec<u8>, out: &mut Vec<u8>) {
        frame(kind, &body).encode(out);
        // Bounded by the five frames of a handshake.
        self.transcript.push(body);
    }

    /// Returns a proof over the transcript, which is empty without a secret.
    fn proof(&self, label: &str) -> Vec<u8> {
        let prove = |secret: &Secret| secret.proof(label, &self.transcript).to_vec();
        self.secret.as_ref().map_or_else(Vec::new, prove)
    }

    fn check_proof(
        &self,
        proof: &[u8],
        label: &str,
        kind: LinkFrameKind,
    ) -> Result<(), HandshakeError> {
        let fault = match (&self.secret, proof.len()) {
            (None, 0) => return Ok(()),
            (None, PROOF_BYTES) => SecretMismatch::LocalHasNone,
            (Some(_), 0) => SecretMismatch::PeerHasNone,
            (Some(secret), PROOF_BYTES) if secret.verify(proof, label, &self.transcript) => {
                return Ok(());
            }
            (Some(_), PROOF_BYTES) => SecretMismatch::Differs,
            _ => return Err(LinkFrameError::Body(kind).into()),
        };
        Err(LinkRefusal::Secret(fault).into())
    }

    /// Runs the checks that need no proof. An unauthenticated peer that guesses names learns only
    /// that a guess was wrong.
    fn check_cluster(&self, theirs: &Hello) -> Result<(), LinkRefusal> {
        let (mine, theirs) = (&self.hello.identity, &theirs.identity);
        if mine.protocols.negotiate(theirs.protocols).is_none() {
            let (ours, is_meta) = (mine.protocols, theirs.roles.meta);
            return Err(LinkRefusal::Version { theirs: theirs.protocols, ours, is_meta });
        }
        if mine.cluster != theirs.cluster {
            return Err(LinkRefusal::Cluster {
                theirs: theirs.cluster.clone(),
                ours: mine.cluster.clone(),
            });
        }
        Ok(())
    }

    /// Checks the peer's identity, and returns the peer if it is acceptable.
    fn check_peer(&self, wall_ms: u64, theirs: Hello) -> Result<Peer, LinkRefusal> {
        let mine = &self.hello.identity;
        let other = &theirs.identity;
        let protocol = mine.protocols.negotiate(other.protocols);
        let protocol = protocol.expect("the protocol range was checked with the hello");
        if other.node == mine.node {
            let is_me = other.incarnation == mine.incarnation;
            return Err(if is_me {
                LinkRefusal::SelfConnection
            } else {
                LinkRefusal::duplicate_node_id(mine, other)
            });
        }
        if let (Some(ours), Some(theirs)) = (mine.cluster_id, other.cluster_id) {
            if ours != theirs {
                return Err(LinkRefusal::ClusterId { theirs, ours });
            }
            let (ours, theirs) = (mine.generation, other.generation);
            if theirs < ours && other.roles.meta {
                return Err(LinkRefusal::OldGeneration { theirs, ours });
            }
            if theirs > ours && mine.roles.meta {
                return Err(LinkRefusal::LaterGeneration { theirs, ours });
            }
        }
        for (target, actual) in [(&self.hello.target, other), (&theirs.target, mine)] {
            if let DialTarget::Node { node, incarnation } = target
                && (*node != actual.node
                    || incarnation.is_some_and(|expected| expected != actual.incarnation))
            {
                return Err(LinkRefusal::WrongPeer {
                    expected: target.clone(),
                    actual: actual.node,
                    name: actual.label(),
                    incarnation: actual.incarnation,
                });
            }
        }
        let clock_ahead_ms = clock_ahead(wall_ms, &theirs)?;
        Ok(Peer { hello: theirs, protocol, clock_ahead_ms })
    }
}

/// Returns how far the peer's clock is ahead, if the skew is large enough to log.
fn clock_ahead(wall_ms: u64, theirs: &Hello) -> Result<Option<i64>, LinkRefusal> {
    let ahead_ms = theirs.wall_ms.wrapping_sub(wall_ms).cast_signed();
    let skew = u128::from(ahead_ms.unsigned_abs());
    if skew > LINK_CLOCK_SKEW_MAX.as_millis() {
        return Err(LinkRefusal::Clock { ahead_ms });
    }
    Ok((skew > LINK_CLOCK_SKEW_WARN.as_millis()).then_some(ahead_ms))
}

fn frame(kind: LinkFrameKind, body: &[u8]) -> LinkFrame<'_> {
    LinkFrame { version: HANDSHAKE_VERSION, kind, topic: LinkTopic::default(), number: 0, body }
}

/// Prefixes a proof with its length.
fn proof_field(proof: &[u8]) -> Vec<u8> {
    let length = u8::try_from(proof.len()).expect("a proof is shorter than 256 bytes");
    [&[length], proof].concat()
}

/// Sends the category of our refusal. Nothing is sent after a protocol error, or if the peer
/// refused us.
fn refuse(error: &HandshakeError, out: &mut Vec<u8>) {
    if let HandshakeError::Refused(refusal) = error
        && refusal.reason() != LinkRefusalReason::Protocol
    {
        frame(LinkFrameKind::Refusal, &[refusal.reason() as u8]).encode(out);
    }
}

#[cfg(test)]
mod tests;
