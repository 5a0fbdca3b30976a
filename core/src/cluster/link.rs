//! What nodes say to each other before and around everything else: frames, and the handshake that makes a stranger a peer.
//!
//! Bytes in, bytes and decisions out; sockets, clocks and randomness belong to whoever drives it. A link is dialled by the node that
//! asks and answered by the node that was dialled.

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
