//! Selects the runtime and the network transport of a process, by trying what the host allows.

mod runtime_features;
mod transport_features;

use std::fs;
use std::io;
use std::sync::OnceLock;

use crate::locked_memory::{self, Fit, RingSizes, Shortage};
use crate::runtime::RuntimeBackend;

/// How sockets are read and written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransportKind {
    /// A private io_uring; needs Linux 6.1.
    Ring,
    /// Non-blocking sockets.
    Plain,
}

static SELECTED: OnceLock<RuntimeBackend> = OnceLock::new();

/// Which runtime the configuration asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuntimePreference {
    /// io_uring if it is usable, else epoll.
    Auto,
    /// io_uring, or an error.
    IoUring,
    /// epoll. No io_uring system call is made.
    Epoll,
}

/// What the host offers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostCapabilities {
    /// The fastest transport of the selected runtime.
    pub transport: TransportKind,
    /// Why the ring transport is not available although io_uring is.
    pub ring_refused: Option<String>,
}

/// The outcome of [`select`]. Keep it until all executors and their rings exist: it may hold a lock for that.
#[derive(Debug)]
pub struct RuntimeSelection {
    /// The transport.
    pub host: HostCapabilities,
    /// Why [`RuntimePreference::Auto`] fell back to epoll.
    pub fallback_reason: Option<IoUringError>,
    fit: Option<Fit>,
}

/// Why io_uring cannot be used. The message says how to get it.
#[derive(Debug, thiserror::Error)]
pub enum IoUringError {
    /// The system call is missing: the kernel was built without it, or a sandbox hides it.
    #[error(
        "io_uring is not available: use a kernel built with CONFIG_IO_URING, outside a sandbox (such as gVisor) or seccomp \
         profile that hides it"
    )]
    NoIoUring,
    /// io_uring is disabled or forbidden.
    #[error("{}", explain_forbidden(*.disabled))]
    IoUringForbidden {
        /// Value of the sysctl `kernel.io_uring_disabled`, if there is one.
        disabled: Option<u32>,
    },
    /// The kernel's io_uring lacks operations that glommio needs.
    #[error(
        "this kernel's io_uring is too old: use Linux 5.8 or later, or 6.1 or later for full speed"
    )]
    KernelTooOld,
    /// The smallest rings do not fit into the locked memory that is free.
    #[error("io_uring needs {} KiB of free locked memory, and all processes of this user share a limit of {} KiB: raise it \
         (ulimit -l, LimitMEMLOCK= in the systemd unit) or use fewer cores",
        .needed_bytes >> 10,
        .limit_bytes >> 10)]
    TooLittleLockedMemory {
        /// The limit, which all processes of the user share.
        limit_bytes: u64,
        /// What the smallest rings need.
        needed_bytes: u64,
    },
    /// io_uring fails in another way.
    #[error("io_uring cannot be used: {0}")]
    IoUringFails(io::Error),
}

fn explain_forbidden(disabled: Option<u32>) -> String {
    match disabled {
        Some(value @ 1..) => format!("io_uring is disabled: the sysctl kernel.io_uring_disabled is {value}; set it to 0"),
        _ => "io_uring is forbidden, most likely by the container's seccomp profile: allow io_uring_setup, io_uring_enter and \
              io_uring_register (docker: --security-opt seccomp=<profile>)".to_owned(),
    }
}

impl From<Shortage> for IoUringError {
    fn from(shortage: Shortage) -> Self {
        Self::TooLittleLockedMemory {
            limit_bytes: shortage.limit_bytes,
            needed_bytes: shortage.needed_bytes,
        }
    }
}

impl RuntimeSelection {
    /// Whether the rings are smaller than usual, to fit the locked-memory limit.
    pub fn has_reduced_rings(&self) -> bool {
        let is_reduced = |fit: &Fit| fit.sizes != RingSizes::FULL;
        self.fit.as_ref().is_some_and(is_reduced)
    }
}

/// Selects the runtime for a process with `cores` data cores. Call it before the first executor
/// starts. A later call keeps that runtime.
pub fn select(
    preference: RuntimePreference,
    cores: usize,
) -> Result<RuntimeSelection, IoUringError> {
    let (fit, fallback_reason) = match preference {
        RuntimePreference::Epoll => (None, None),
        RuntimePreference::IoUring => (Some(try_io_uring(cores)?), None),
        RuntimePreference::Auto => match try_io_uring(cores) {
            Ok(fit) => (Some(fit), None),
            Err(reason) => (None, Some(reason)),
        },
    };
    let runtime = *SELECTED.get_or_init(|| runtime_of(fit.as_ref()));
    Ok(RuntimeSelection {
        host: match runtime {
            RuntimeBackend::IoUring(_) => host_with(transport_features::check()),
            RuntimeBackend::Epoll => {
                HostCapabilities { transport: TransportKind::Plain, ring_refused: None }
            }
        },
        fallback_reason,
        fit,
    })
}

/// Selects io_uring for a small program, such as an example.
pub fn probe() -> Result<HostCapabilities, IoUringError> {
    select(RuntimePreference::IoUring, 1).map(|selection| selection.host)
}

/// The runtime of this process. Without a call of [`select`], it is chosen as for one core.
pub(crate) fn selected() -> RuntimeBackend {
    #[cfg(test)]
    tests::fit_runtime_to_limits();
    *SELECTED.get_or_init(|| runtime_of(try_io_uring(1).ok().as_ref()))
}

fn runtime_of(fit: Option<&Fit>) -> RuntimeBackend {
    fit.map_or(RuntimeBackend::Epoll, |fit| RuntimeBackend::IoUring(fit.sizes))
}

fn host_with(network_ring: io::Result<()>) -> HostCapabilities {
    match network_ring {
        Ok(()) => HostCapabilities { transport: TransportKind::Ring, ring_refused: None },
        Err(error) => HostCapabilities {
            transport: TransportKind::Plain,
            ring_refused: Some(format!("the ring transport cannot be used: {error}")),
        },
    }
}

fn try_io_uring(cores: usize) -> Result<Fit, IoUringError> {
    let check = || runtime_features::check().map_err(|error| explain(error, io_uring_disabled()));
    let is_out_of_memory = |error: &IoUringError| matches!(error, IoUringError::IoUringFails(error) if error.kind() == io::ErrorKind::OutOfMemory);
    let checked = check();
    if checked.as_ref().is_err_and(is_out_of_memory) {
        // `fit` either reports the shortage with its numbers, or waits until memory is free.
        let fit = locked_memory::fit(cores)?;
        return check().map(|()| fit);
    }
    checked?;
    Ok(locked_memory::fit(cores)?)
}

/// Adds the name of a feature to the error with which the kernel refuses it.
fn refused(feature: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("the kernel refuses {feature}: {error}"))
}

fn explain(error: io::Error, disabled: Option<u32>) -> IoUringError {
    match error.raw_os_error() {
        Some(libc::ENOSYS) => IoUringError::NoIoUring,
        Some(libc::EPERM | libc::EACCES) => IoUringError::IoUringForbidden { disabled },
        Some(libc::EOPNOTSUPP) => IoUringError::KernelTooOld,
        _ => IoUringError::IoUringFails(error),
    }
}

fn io_uring_disabled() -> Option<u32> {
    fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use rustix::process::{Resource, getrlimit, setrlimit};

    use super::*;

    /// glommio never drops the tasks of an executor that has ended, so the tests of this crate
    /// together leave over 1,000 descriptors open. Raises the limit, or selects epoll if it stays too low.
    pub(super) fn fit_runtime_to_limits() {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        setrlimit(Resource::Nofile, limit).expect("a process may raise its soft limit");
        if limit.maximum.is_some_and(|files| files < 4_096) {
            SELECTED.get_or_init(|| RuntimeBackend::Epoll);
        }
    }

    mod process_tier {
        use super::*;

        /// Without it, the gate could run the default tier on epoll twice.
        #[test]
        #[ignore = "process tier: needs io_uring and 4,096 open files"]
        fn the_unit_tests_run_on_io_uring() {
            assert_ne!(selected(), RuntimeBackend::Epoll);
        }
    }

    #[test]
    fn a_host_that_runs_the_tests_runs_the_product() {
        let runtime = selected();

        let RuntimeSelection { host, .. } =
            select(RuntimePreference::Auto, 1).expect("a usable host");

        assert_eq!(
            host.transport == TransportKind::Ring,
            runtime != RuntimeBackend::Epoll && host.ring_refused.is_none()
        );
    }

    #[test]
    fn a_refused_feature_leads_to_the_plain_transport() {
        let host = host_with(Err(refused("buffer rings")(io::ErrorKind::InvalidInput.into())));

        assert_eq!(host.transport, TransportKind::Plain);
        assert!(host.ring_refused.is_some_and(|why| why.contains("buffer rings")));
    }

    #[test]
    fn each_cause_of_unusable_io_uring_has_its_message() {
        let message =
            |errno, disabled| explain(io::Error::from_raw_os_error(errno), disabled).to_string();

        assert!(message(libc::EPERM, Some(2)).contains("io_uring_disabled is 2"));
        assert!(message(libc::EPERM, Some(0)).contains("seccomp"));
        assert!(message(libc::EOPNOTSUPP, None).contains("5.8"));
        let missing = message(libc::ENOSYS, None);
        assert!(missing.contains("not available") && missing.contains("seccomp"));
        assert!(!missing.contains("too old"), "{missing}");
    }
}
