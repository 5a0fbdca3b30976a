//! The limits and timeouts of this crate and of those below it, each with its reason.

mod admission;
mod cluster;
mod history;
mod link;
mod logging;
mod shared;

pub use rollcall_protocol::limits::*;

pub use admission::*;
pub use cluster::*;
pub use history::*;
pub use link::*;
pub use logging::*;
pub use shared::*;
