//! The command line of Rollcall. This is the highest crate, and may use all others.
//!
//! For the server, start with [`rollcall_node`], which starts a node and runs the event loop of each core.
//! It and the roles that it joins are separate crates.
//! `--release` does not optimize this crate, so no code that a node runs belongs here.
//!
//! # Stability
//!
//! The stable interface is that of the `rollcall` binary: flags, variables, configuration keys,
//! exit codes, routes, JSON fields, metrics and log targets. The Rust items of this crate are
//! internal and may change in any release; applications use `rollcall-client`.
#![forbid(unsafe_code)]

pub mod cli;

use std::sync::OnceLock;

/// Version, commit if known, platform and kind of build: `0.2.0+1a2b3c4d (linux x86_64, release)`.
pub fn version() -> &'static str {
    static VERSION: OnceLock<String> = OnceLock::new();
    VERSION.get_or_init(|| {
        use std::env::consts::{ARCH, OS};
        let kind = if cfg!(debug_assertions) { "debug" } else { "release" };
        let release = rollcall_node::release();
        format!("{release} ({OS} {ARCH}, {kind})")
    })
}
