//! What the roles share about the config entries that applications store in Rollcall.
//!
//! The node's own configuration is in [`crate::config`].

pub mod archive;
pub mod feed;
pub mod import_report;
pub mod kind;
