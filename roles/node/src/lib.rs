//! Starts and stops a node: binds all ports, starts the cores, serves, and shuts down gracefully on
//! a signal.
//!
//! `startup` has the steps in their order, and `serving` continues on the control executor.
//!
//! This crate joins the roles, and may use all of their crates. It knows nothing of the command line.
#![forbid(unsafe_code)]

mod admin_settings;
mod clock;
mod control;
mod core_client;
mod core_plan;
mod cores;
mod data_directory;
mod encryption;
mod engine_setup;
mod error;
mod history;
mod login_setup;
mod membership;
mod ports;
pub mod preflight;
mod protocol_file;
mod serving;
mod standalone_id;
mod startup;
mod time_scale;
mod upgrade;

use rollcall_base::config::Config;
use rollcall_base::process::release::Release;
use rollcall_io::executor::{self, WakeHandle, signal};
use rollcall_io::host::allocator::SmallPages;
use tikv_jemallocator::Jemalloc;

pub use error::StartError;

/// jemalloc returns the memory of disconnected clients within seconds, even on an idle node.
/// Pipelined registrations cost 10 % less than with glibc's allocator; single ones and fan-outs
/// cost the same. It is declared here because `--release` does not optimize the crate of `main`.
#[global_allocator]
static ALLOCATOR: SmallPages<Jemalloc> = SmallPages(Jemalloc);

/// The release of this process. Only this crate knows the commit, so a commit rebuilds no lower one.
pub fn release() -> Release<'static> {
    Release {
        version: env!("CARGO_PKG_VERSION"),
        commit: Some(env!("ROLLCALL_BUILT_FROM")).filter(|it| !it.is_empty()),
    }
}

/// Runs a node until it is stopped.
pub fn run(config: Config) -> Result<(), StartError> {
    executor::prepare_process();
    let control = WakeHandle::new().map_err(StartError::unavailable)?;
    let signals = signal::Signals::catch(&control).map_err(StartError::unavailable)?;
    startup::run(config, &control, signals)
}
