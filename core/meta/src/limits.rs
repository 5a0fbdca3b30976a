//! The limits and timeouts of this crate and of those below it, each with its reason.

mod config_store;
mod guard;
mod membership;
mod overrides;
mod quotas;
mod raft;
mod shared;
mod state_transfer;

pub use rollcall_cluster::limits::*;

pub use config_store::*;
pub use guard::*;
pub use membership::*;
pub use overrides::*;
pub use quotas::*;
pub use raft::*;
pub use shared::*;
pub use state_transfer::*;
