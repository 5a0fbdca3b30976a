//! The Rollcall server and command line. This crate connects the state machines of `rollcall-core`
//! to the sockets and files of `rollcall-io`.
//!
//! Start with [`node`], which starts a node and runs the event loop of each core. The roles that it
//! joins are separate crates: [`session`], [`admin`] and [`meta`].
//!
//! # Stability
//!
//! The stable interface is that of the `rollcall` binary: flags, variables, configuration keys,
//! exit codes, routes, JSON fields, metrics and log targets. The Rust items of this crate are
//! internal and may change in any release; applications use `rollcall-client`. A module that has
//! moved stays reachable at its old path.
#![forbid(unsafe_code)]

pub mod cli;
pub mod node;

use std::sync::OnceLock;

use rollcall_base::process::release::Release;

pub use rollcall_admin as admin;
pub use rollcall_base::config;
pub use rollcall_meta as meta;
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
        let release = release();
        format!("{release} ({OS} {ARCH}, {kind})")
    })
}

/// The release of this process. Only this crate knows the commit, so a commit rebuilds no other.
fn release() -> Release<'static> {
    Release {
        version: env!("CARGO_PKG_VERSION"),
        commit: Some(env!("ROLLCALL_BUILT_FROM")).filter(|it| !it.is_empty()),
    }
}
