//! The limits and timeouts of this crate and of those below it, each with its reason.

mod client;
mod shared;

pub use rollcall_protocol::limits::*;

pub use client::*;
pub use shared::*;
