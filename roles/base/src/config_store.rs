//! What the roles share about the config entries that applications store in Rollcall.
//!
//! The node's own configuration is in [`crate::config`].

pub mod aes;
pub mod aliases;
pub mod archive;
pub mod bundle;
pub mod feed;
mod imported_entry;
pub mod kind;
pub mod secrets;
pub mod transfer;
