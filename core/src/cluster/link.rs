//! The link protocol between nodes: framing, and the handshake that authenticates a peer.
//!
//! It takes bytes and returns bytes and decisions; the driver owns sockets, clocks and randomness.
//! The node that dials a link sends the requests, and the dialed node responds.

mod backoff;
mod frame;
mod handshake;
mod hello;
mod refusal;
mod secret;

pub use backoff::Backoff;
pub use frame::{Frame, FrameError, HEAD_BYTES, Kind, Topic, decode};
pub use handshake::{Failed, Handshake, Nonce, Peer, Progress};
pub use hello::{Advertised, Hello, Identity, Meant, Protocols, Purpose, Roles, UnknownRole};
pub use refusal::{Reason, Refusal, SecretFault, TlsFault};
pub use secret::{Secret, UnfitSecret};
