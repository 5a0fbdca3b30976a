//! The command line of Rollcall. This is the highest crate, and may use all others.
//!
//! For the server, start with [`node`], which starts a node and runs the event loop of each core.
//! It and the roles that it joins are separate crates: [`session`], [`admin`] and [`meta`].
//! `--release` does not optimize this crate, so no code that a node runs belongs here.
//!
//! # Stability
//!
//! The stable interface is that of the `rollcall` binary: flags, variables, configuration keys,
//! exit codes, routes, JSON fields, metrics and log targets. The Rust items of this crate are
//! internal and may change in any release; applications use `rollcall-client`. A module that has
//! moved stays reachable at its old path.
#![forbid(unsafe_code)]

pub mod cli;

use std::sync::OnceLock;

pub use rollcall_admin as admin;
pub use rollcall_base::config;
pub use rollcall_node as node;
pub use rollcall_raft as meta;
pub use rollcall_session as session;

/// The old paths of modules of `rollcall-base`.
#[doc(hidden)]
pub mod runtime {
    pub use rollcall_base::process::{exit, systemd};
    pub use rollcall_base::{host, log};

    /// The old path of the client that commands use.
    #[doc(hidden)]
    pub mod admin_client {
        pub use rollcall_base::admin_client::Error;

        pub use crate::cli::client::CommandClient as AdminClient;
    }
}

// The old paths of internal modules.
#[doc(hidden)]
pub use {
    admin::metrics,
    cli::{
        admin_commands as orders, args, certificates, completion, demo, error, inspect as look,
        journal, shell, status, top,
    },
    runtime::{admin_client as door, host, log, systemd},
    session::connections,
};

/// Version, commit if known, platform and kind of build: `0.2.0+1a2b3c4d (linux x86_64, release)`.
pub fn version() -> &'static str {
    static VERSION: OnceLock<String> = OnceLock::new();
    VERSION.get_or_init(|| {
        use std::env::consts::{ARCH, OS};
        let kind = if cfg!(debug_assertions) { "debug" } else { "release" };
        let release = node::release();
        format!("{release} ({OS} {ARCH}, {kind})")
    })
}
