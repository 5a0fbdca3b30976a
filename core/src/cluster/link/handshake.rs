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

use super::frame::{Frame, FrameError, Kind, Topic, decode};
use super::hello::{Hello, Meant};
use super::refusal::{Reason, Refusal, SecretFault};
use super::secret::{PROOF_BYTES, Secret};
use crate::limits::{LINK_CLOCKS_APART_MAX, LINK_CLOCKS_APART_TOLD, LINK_HELLO_BYTES_MAX};

/// A random value that makes each handshake unique. It is never reused.
pub type Nonce = [u8; 32];

/// The first bytes of a hello: `RLCLINK` and a byte that is invalid in text.
const MAGIC: [u8; 8] = *b"RLCLINK\x97";
/// The version of the handshake format. Later frames carry the negotiated protocol version.
const FORM: u8 = 1;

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
pub struct Progress {
    /// The number of bytes consumed. The remaining bytes belong to the link.
    pub used: usize,
    /// The peer, once the handshake is complete.
    pub peer: Option<Peer>,
}

/// Why a handshake failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failed {
    /// This node refused the peer.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// The peer refused this node.
    #[error("refused by the peer: {0}")]
    RefusedByPeer(Reason),
}

impl From<Refusal> for Failed {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<FrameError> for Failed {
    fn from(error: FrameError) -> Self {
        Self::Refused(Refusal::Rubbish(error))
    }
}

/// One side of a handshake.
#[derive(Debug)]
pub struct Handshake {
    mine: Hello,
    secret: Option<Secret>,
    nonce: Nonce,
    /// The messages of both sides so far.
    said: Vec<Vec<u8>>,
    awaits: Awaits,
}

#[derive(Debug)]
enum Awaits {
    Hello,
    Challenge,
    Proof(Box<Hello>),
    Welcome,
    Confirm(Box<Peer>),
    Nothing,
}

impl Handshake {
    /// Starts a handshake as the dialer, and appends the first frame to `out`.
    pub fn dial(mine: Hello, secret: Option<Secret>, nonce: Nonce, out: &mut Vec<u8>) -> Self {
        let mut handshake = Self::new(mine, secret, nonce, Awaits::Challenge);
        let hello = [&MAGIC[..], &nonce, &handshake.mine.encode()].concat();
        handshake.say(Kind::Hello, hello, out);
        handshake
    }

    /// Starts a handshake as the dialed node. The target and purpose of its hello are filled in
    /// from the dialer's.
    pub fn answer(mine: Hello, secret: Option<Secret>, nonce: Nonce) -> Self {
        Self::new(mine, secret, nonce, Awaits::Hello)
    }

    fn new(mine: Hello, secret: Option<Secret>, nonce: Nonce, awaits: Awaits) -> Self {
        Self {
            mine,
            secret,
            nonce,
            said: Vec::new(),
            awaits,
        }
    }

    /// Processes all received bytes that are not yet consumed. Responses, including a refusal, are
    /// appended to `out`.
    pub fn receive(
        &mut self,
        wall_ms: u64,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Progress, Failed> {
        let mut used = 0;
        let mut peer = None;
        while peer.is_none()
            && let Some((frame, length)) = decode(&bytes[used..], LINK_HELLO_BYTES_MAX)?
        {
            used += length;
            let taken = self.take(wall_ms, frame, out);
            peer = taken.inspect_err(|failed| refuse(failed, out))?;
        }
        Ok(Progress { used, peer })
    }

    fn take(
        &mut self,
        wall_ms: u64,
        frame: Frame<'_>,
        out: &mut Vec<u8>,
    ) -> Result<Option<Peer>, Failed> {
        let body = frame.body;
        let awaited = std::mem::replace(&mut self.awaits, Awaits::Nothing);
        match (awaited, frame.kind) {
            (Awaits::Hello, Kind::Hello) => self.on_hello(body, out),
            (Awaits::Challenge, Kind::Challenge) => self.on_challenge(body, out),
            (Awaits::Proof(theirs), Kind::Proof) => self.on_proof(wall_ms, *theirs, body, out),
            (Awaits::Welcome, Kind::Welcome) => return self.on_welcome(wall_ms, body, out),
            (Awaits::Confirm(peer), Kind::Confirm) => {
                self.check_proof(body, CONFIRM, Kind::Confirm)?;
                return Ok(Some(*peer));
            }
            (Awaits::Hello | Awaits::Nothing, kind) => Err(FrameError::Unexpected(kind).into()),
            (_, Kind::Refusal) => {
                let reason = body.first().and_then(|byte| Reason::of(*byte));
                let reason = reason.ok_or(FrameError::Body(Kind::Refusal))?;
                return Err(Failed::RefusedByPeer(reason));
            }
            (_, kind) => Err(FrameError::Unexpected(kind).into()),
        }
        .map(|()| None)
    }

    fn on_hello(&mut self, body: &[u8], out: &mut Vec<u8>) -> Result<(), Failed> {
        let hello = body
            .strip_prefix(&MAGIC)
            .and_then(|behind| behind.get(size_of::<Nonce>()..))
            .ok_or(FrameError::Body(Kind::Hello))?;
        let theirs = Hello::decode(hello, Kind::Hello)?;
        self.check_cluster(&theirs)?;
        self.said.push(body.to_vec());
        self.say(Kind::Challenge, self.nonce.to_vec(), out);
        self.awaits = Awaits::Proof(Box::new(theirs));
        Ok(())
    }

    fn on_challenge(&mut self, body: &[u8], out: &mut Vec<u8>) -> Result<(), Failed> {
        if body.len() != size_of::<Nonce>() {
            return Err(FrameError::Body(Kind::Challenge).into());
        }
        self.said.push(body.to_vec());
        self.say(Kind::Proof, self.proof(DIALLER), out);
        self.awaits = Awaits::Welcome;
        Ok(())
    }

    fn on_proof(
        &mut self,
        wall_ms: u64,
        theirs: Hello,
        body: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Failed> {
        self.check_proof(body, DIALLER, Kind::Proof)?;
        self.said.push(body.to_vec());
        self.mine.wall_ms = wall_ms;
        self.mine.purpose = theirs.purpose;
        let Hello { identity, .. } = &theirs;
        self.mine.meant = Meant::Node {
            node: identity.node,
            incarnation: Some(identity.incarnation),
        };
        let peer = self.judge(wall_ms, theirs)?;
        let hello = self.mine.encode();
        self.said.push(hello.clone());
        let proof = self.proof(DIALLED);
        self.said.push(proof.clone());
        let mut welcome = proof_field(&proof);
        welcome.extend(hello);
        frame(Kind::Welcome, &welcome).encode(out);
        self.awaits = Awaits::Confirm(Box::new(peer));
        Ok(())
    }

    fn on_welcome(
        &mut self,
        wall_ms: u64,
        body: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<Peer>, Failed> {
        let error = FrameError::Body(Kind::Welcome);
        let (length, behind) = body.split_first().ok_or(error)?;
        let (proof, hello) = behind.split_at_checked(usize::from(*length)).ok_or(error)?;
        self.said.push(hello.to_vec());
        self.check_proof(proof, DIALLED, Kind::Welcome)?;
        self.said.push(proof.to_vec());
        let theirs = Hello::decode(hello, Kind::Welcome)?;
        self.check_cluster(&theirs)?;
        let peer = self.judge(wall_ms, theirs)?;
        self.say(Kind::Confirm, self.proof(CONFIRM), out);
        Ok(Some(peer))
    }

    fn say(&mut self, kind: Kind, body: Vec<u8>, out: &mut Vec<u8>) {
        frame(kind, &body).encode(out);
        // Bounded by the five frames of a handshake.
        self.said.push(body);
    }

    /// Returns a proof over the transcript, which is empty without a secret.
    fn proof(&self, of: &str) -> Vec<u8> {
        let prove = |secret: &Secret| secret.proof(of, &self.said).to_vec();
        self.secret.as_ref().map_or_else(Vec::new, prove)
    }

    fn check_proof(&self, proof: &[u8], of: &str, kind: Kind) -> Result<(), Failed> {
        let fault = match (&self.secret, proof.len()) {
            (None, 0) => return Ok(()),
            (None, PROOF_BYTES) => SecretFault::WeHaveNone,
            (Some(_), 0) => SecretFault::TheyHaveNone,
            (Some(secret), PROOF_BYTES) if secret.is_proved(proof, of, &self.said) => return Ok(()),
            (Some(_), PROOF_BYTES) => SecretFault::Differs,
            _ => return Err(FrameError::Body(kind).into()),
        };
        Err(Refusal::Secret(fault).into())
    }

    /// Runs the checks that need no proof. An unauthenticated peer that guesses names learns only
    /// that a guess was wrong.
    fn check_cluster(&self, theirs: &Hello) -> Result<(), Refusal> {
        let (mine, theirs) = (&self.mine.identity, &theirs.identity);
        if mine.protocols.in_common(theirs.protocols).is_none() {
            return Err(Refusal::Version {
                theirs: theirs.protocols,
                ours: mine.protocols,
            });
        }
        if mine.cluster != theirs.cluster {
            return Err(Refusal::Cluster {
                theirs: theirs.cluster.clone(),
                ours: mine.cluster.clone(),
            });
        }
        Ok(())
    }

    /// Checks the peer's identity, and returns the peer if it is acceptable.
    fn judge(&self, wall_ms: u64, theirs: Hello) -> Result<Peer, Refusal> {
        let mine = &self.mine.identity;
        let other = &theirs.identity;
        let protocol = mine.protocols.in_common(other.protocols);
        let protocol = protocol.expect("checked when it said hello");
        if other.node == mine.node {
            let is_me = other.incarnation == mine.incarnation;
            return Err(if is_me {
                Refusal::Myself
            } else {
                Refusal::twin(mine, other)
            });
        }
        if let (Some(ours), Some(theirs)) = (mine.cluster_id, other.cluster_id) {
            if ours != theirs {
                return Err(Refusal::OtherFoundation { theirs, ours });
            }
            let (ours, theirs) = (mine.generation, other.generation);
            if theirs < ours && other.roles.meta {
                return Err(Refusal::OldGeneration { theirs, ours });
            }
            if theirs > ours && mine.roles.meta {
                return Err(Refusal::LaterGeneration { theirs, ours });
            }
        }
        for (meant, is) in [(&self.mine.meant, other), (&theirs.meant, mine)] {
            if let Meant::Node { node, incarnation } = meant
                && (*node != is.node || incarnation.is_some_and(|life| life != is.incarnation))
            {
                return Err(Refusal::Peer {
                    expected: meant.clone(),
                    actual: is.node,
                    name: is.label(),
                    incarnation: is.incarnation,
                });
            }
        }
        let clock_ahead_ms = clock_ahead(wall_ms, &theirs)?;
        Ok(Peer {
            hello: theirs,
            protocol,
            clock_ahead_ms,
        })
    }
}

/// Returns how far the peer's clock is ahead, if the skew is large enough to log.
fn clock_ahead(wall_ms: u64, theirs: &Hello) -> Result<Option<i64>, Refusal> {
    let ahead_ms = theirs.wall_ms.wrapping_sub(wall_ms).cast_signed();
    let apart = u128::from(ahead_ms.unsigned_abs());
    if apart > LINK_CLOCKS_APART_MAX.as_millis() {
        return Err(Refusal::Clock { ahead_ms });
    }
    Ok((apart > LINK_CLOCKS_APART_TOLD.as_millis()).then_some(ahead_ms))
}

fn frame(kind: Kind, body: &[u8]) -> Frame<'_> {
    Frame {
        version: FORM,
        kind,
        topic: Topic::default(),
        number: 0,
        body,
    }
}

/// Prefixes a proof with its length.
fn proof_field(proof: &[u8]) -> Vec<u8> {
    let length = u8::try_from(proof.len()).expect("a proof is short");
    [&[length], proof].concat()
}

/// Sends the category of our refusal. Nothing is sent after a protocol error, or if the peer
/// refused us.
fn refuse(failed: &Failed, out: &mut Vec<u8>) {
    if let Failed::Refused(refusal) = failed
        && refusal.reason() != Reason::Rubbish
    {
        frame(Kind::Refusal, &[refusal.reason() as u8]).encode(out);
    }
}

#[cfg(test)]
mod tests;
