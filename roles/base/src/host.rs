//! Checks the host before a node starts, raises its resource limits, and selects the runtime.
//!
//! An operator gets one line that says what to change.

pub mod memory_shares;

use rollcall_core::limits;
use rollcall_io::executor::available_cpus;
use rollcall_io::net::TransportKind;
use rollcall_io::probe::{self, RuntimePreference, RuntimeSelection};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::{Config, Cores, NodeConfig, RuntimeSetting, TransportSetting};

/// The file descriptors outside the cores: the control executor, HTTP listeners, the admin settings
/// and the log.
const DESCRIPTORS_OF_NODE: u64 = 64;
/// The descriptors of a core: 13 for its rings, listener and wakeup, and the journal's files while
/// a snapshot replaces the log.
const DESCRIPTORS_PER_CORE: u64 = 24;
/// The connections that a core accepts before it checks the connection limit and closes the excess.
const ACCEPTED_AT_ONCE: u64 = 128;
/// The number of admin HTTP ports.
const HTTP_PORTS: u64 = 3;
/// With fewer descriptors a node would serve too few clients to be useful.
const DESCRIPTORS_MIN: u64 = 1024;

/// What the host lacks. The message includes the remedy.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The configuration requires io_uring, and the host does not allow it.
    #[error("{0}; or set [node] runtime and transport to \"auto\" to run without it")]
    IoUring(probe::IoUringError),
    /// The configuration requires the ring transport, and the kernel lacks it.
    #[error("{0}; set [node] transport = \"auto\" to run without it")]
    RingTransport(String),
    /// The limit of open files is too low.
    #[error(
        "limit of {have} open files is too low: {needed} or more are needed (ulimit -Hn, LimitNOFILE= of the unit)"
    )]
    TooFewDescriptors {
        /// The hard limit.
        have: u64,
        /// The minimum for the configured cores.
        needed: u64,
    },
}

/// The host's resources. Limits are hard limits.
#[derive(Clone, Debug)]
struct HostResources {
    descriptors: u64,
    /// The number of data cores that will run.
    cores: u64,
}

/// Checks the host, raises the soft limits to the hard ones, and sets `sockets_max` to what
/// the descriptors allow.
pub fn prepare(config: &mut Config) -> Result<(), HostError> {
    raise(Resource::Memlock);
    let host = HostResources {
        descriptors: raise(Resource::Nofile),
        cores: match config.node.cores {
            Cores::All => available_cpus().count() as u64,
            Cores::Count(count) => count.get().into(),
        },
    };
    host.check()?;
    let room = host.connections();
    if room < config.session.connections_max {
        let configured = config.session.connections_max;
        tracing::warn!(
            target: "rollcall::host",
            connections_max = room,
            asked = configured,
            open_files = host.descriptors,
            "connections limited by open files; raise LimitNOFILE= or ulimit -n"
        );
    }
    config.session.sockets_max = room;
    Ok(())
}

/// Selects the runtime and the transport for this many data cores, and warns about a slower
/// fallback.
pub fn select_runtime(config: &NodeConfig, cores: usize) -> Result<RuntimeSelection, HostError> {
    let preference = match (config.runtime, config.transport) {
        (RuntimeSetting::Epoll, _) => RuntimePreference::Epoll,
        (RuntimeSetting::IoUring, _) | (RuntimeSetting::Auto, TransportSetting::Ring) => {
            RuntimePreference::IoUring
        }
        (RuntimeSetting::Auto, _) => RuntimePreference::Auto,
    };
    let mut selection = probe::select(preference, cores).map_err(HostError::IoUring)?;
    if let Some(reason) = &selection.fallback_reason {
        tracing::warn!(target: "rollcall::host", %reason, "using the slower epoll runtime");
    }
    if selection.has_reduced_rings() {
        tracing::info!(
            target: "rollcall::host",
            "using smaller io_uring rings to fit the locked-memory limit; raise it with LimitMEMLOCK= or ulimit -l"
        );
    }
    match (config.transport, &selection.host.ring_refused) {
        (TransportSetting::Plain, _) => selection.host.transport = TransportKind::Plain,
        (TransportSetting::Ring, Some(reason)) => {
            return Err(HostError::RingTransport(reason.clone()));
        }
        (TransportSetting::Auto, Some(reason)) => {
            tracing::warn!(target: "rollcall::host", reason, "using the plain transport")
        }
        (TransportSetting::Auto | TransportSetting::Ring, None) => {}
    }
    Ok(selection)
}

/// The connection limit of each HTTP port. It shrinks with a low descriptor limit, to leave enough
/// for clients and the journal.
pub fn http_connections() -> usize {
    let descriptors = getrlimit(Resource::Nofile).current;
    usize::try_from(http_connections_of(descriptors.unwrap_or(u64::MAX)))
        .expect("the connection limit fits in usize")
}

fn http_connections_of(descriptors: u64) -> u64 {
    let usual = limits::HTTP_CONNECTIONS_MAX as u64;
    usual.min(descriptors / 4 / HTTP_PORTS)
}

impl HostResources {
    fn check(&self) -> Result<(), HostError> {
        let needed = DESCRIPTORS_MIN.max(2 * self.own_descriptors());
        if self.descriptors < needed {
            return Err(HostError::TooFewDescriptors { have: self.descriptors, needed });
        }
        Ok(())
    }

    /// The descriptors that an idle node needs.
    fn own_descriptors(&self) -> u64 {
        DESCRIPTORS_OF_NODE + DESCRIPTORS_PER_CORE * self.cores
    }

    /// The descriptors left for clients and links, so that clients are refused before the journal or
    /// the admin API runs out. The membership reserves the share of the links.
    fn connections(&self) -> u32 {
        let http = HTTP_PORTS * http_connections_of(self.descriptors);
        let accepted = (ACCEPTED_AT_ONCE * self.cores).min(self.descriptors / 8);
        let left = self.descriptors - self.own_descriptors() - http - accepted;
        u32::try_from(left).unwrap_or(u32::MAX)
    }
}

/// Raises the soft limit to the hard limit and returns the effective limit.
fn raise(resource: Resource) -> u64 {
    let limit = getrlimit(resource);
    let raised = setrlimit(resource, Rlimit { current: limit.maximum, maximum: limit.maximum });
    let effective = if raised.is_ok() { limit.maximum } else { limit.current };
    effective.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sufficient_host() -> HostResources {
        HostResources { descriptors: 1024, cores: 2 }
    }

    #[test]
    fn a_host_with_the_minimum_is_accepted() {
        let host = sufficient_host();

        assert!(host.check().is_ok());
        assert_eq!(host.connections(), 1024 - 112 - 255 - 128);
    }

    #[test]
    fn each_error_includes_its_remedy() {
        let few_descriptors = HostResources { descriptors: 1023, ..sufficient_host() };
        let little_memory = probe::IoUringError::TooLittleLockedMemory {
            limit_bytes: 64 << 10,
            needed_bytes: 1 << 20,
        };
        let lacks = [
            (HostError::IoUring(probe::IoUringError::KernelTooOld), "5.8"),
            (few_descriptors.check().expect_err("too few"), "LimitNOFILE"),
            (HostError::IoUring(little_memory), "LimitMEMLOCK"),
        ];

        for (error, advice) in lacks {
            assert!(error.to_string().contains(advice), "{error}");
        }
    }

    #[test]
    fn clients_get_what_cores_and_http_leave() {
        let host = HostResources { descriptors: 20_000, ..sufficient_host() };
        let many_cores = HostResources { cores: 64, ..sufficient_host() };

        assert_eq!(host.connections(), 20_000 - 112 - 768 - 256);
        let error = many_cores.check().expect_err("too few");
        assert!(
            matches!(error, HostError::TooFewDescriptors { have: 1024, needed } if needed == 2 * (64 + 64 * 24))
        );
    }
}
