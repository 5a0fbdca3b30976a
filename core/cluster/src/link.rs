//! The link protocol between nodes: framing, and the handshake that authenticates a peer.
//!
//! It takes bytes and returns bytes and decisions; the driver owns sockets, clocks and randomness.
//! The node that dials a link sends the requests, and the dialed node responds.

pub mod compression;
mod frame;
mod handshake;
mod hello;
mod notice;
mod piece_size;
mod refusal;
mod secret;
mod silence;

pub use frame::{HEADER_BYTES, LinkFrame, LinkFrameError, LinkFrameKind, LinkTopic, decode};
pub use handshake::{Handshake, HandshakeError, HandshakeProgress, Nonce, Peer};
pub use hello::{
    Advertised, DialTarget, Hello, LinkPurpose, NodeIdentity, ProtocolRange, Roles, UnknownRole,
};
pub use notice::LinkNotice;
pub use piece_size::PieceSize;
pub use refusal::{LinkRefusal, LinkRefusalReason, SecretMismatch, TlsMismatch};
pub use secret::{InvalidSecretLength, Secret};
pub use silence::{PeerSilence, SilenceTimer};
