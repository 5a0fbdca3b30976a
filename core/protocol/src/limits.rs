//! The limits and timeouts of this crate, each with its reason.

mod codec;
mod dns;
mod expiry;
mod frontends;
mod network;
mod shared;

pub use codec::*;
pub use dns::*;
pub use expiry::*;
pub use frontends::*;
pub use network::*;
pub use shared::*;
