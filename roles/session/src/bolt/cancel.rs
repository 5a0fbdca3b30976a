//! Authorizes and logs `CancelAddressRequest`, which takes clients offline over Bolt.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The most connections that one log line names.
const NAMED_MAX: usize = 16;

/// The addresses that may send a `CancelAddressRequest`.
#[derive(Clone, Debug)]
pub struct CancelPolicy {
    /// Whether loopback addresses are allowed.
    pub loopback: bool,
    /// Whether they are allowed only while clients need no access key.
    pub is_loopback_temporary: bool,
    /// The configured addresses.
    pub others: Arc<[IpAddr]>,
}

impl Default for CancelPolicy {
    fn default() -> Self {
        Self { loopback: true, is_loopback_temporary: true, others: Arc::new([]) }
    }
}

impl CancelPolicy {
    /// Whether `peer`, in canonical form, is allowed. `is_open` means that clients need no key.
    pub(crate) fn allows(&self, peer: IpAddr, is_open: bool) -> bool {
        let is_trusted = self.loopback && (is_open || !self.is_loopback_temporary);
        is_trusted && peer.is_loopback() || self.others.contains(&peer)
    }

    /// Logs the clients that a request took offline on this core.
    pub fn log_taken_offline(clients: &[SocketAddr]) {
        let (affected, addresses) = (clients.len(), &clients[..clients.len().min(NAMED_MAX)]);
        let addresses: Vec<_> = addresses.iter().map(SocketAddr::to_string).collect();
        tracing::info!(
            target: "rollcall::cancelling",
            met = affected,
            whom = addresses.join(", "),
            "registrations of clients removed"
        );
    }

    /// Logs a request. Refusals are rate limited, because any client can cause them.
    pub(crate) fn log_request(
        peer: Option<IpAddr>,
        connections: &[String],
        is_allowed: bool,
        should_log: impl FnOnce() -> Option<u64>,
    ) {
        let requested = || connections[..connections.len().min(NAMED_MAX)].join(", ");
        let peer = peer.map(tracing::field::display);
        let named = connections.len();
        if !is_allowed {
            if let Some(suppressed) = should_log() {
                tracing::warn!(
                    target: "rollcall::cancelling",
                    asked = requested(),
                    named,
                    peer,
                    unsaid = suppressed,
                    "CancelAddressRequest refused: the address is not in [admin] cancel_address_from"
                );
            }
            return;
        }
        tracing::info!(
            target: "rollcall::cancelling",
            role = "session",
            protocol = "bolt",
            path = "CancelAddressRequest",
            asked = requested(),
            named,
            peer,
            applied = true,
            "admin change"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_counts_only_where_it_is_trusted() {
        let may = |loopback| CancelPolicy {
            loopback,
            is_loopback_temporary: true,
            others: Arc::new(["10.0.0.7".parse().expect("an address")]),
        };
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");

        for near in ["127.0.0.1", "::1"] {
            assert!(may(true).allows(ip(near), true) && !may(false).allows(ip(near), true));
            assert!(!may(true).allows(ip(near), false));
        }
        assert!(
            may(false).allows(ip("10.0.0.7"), false) && !may(true).allows(ip("10.0.0.8"), true)
        );
    }
}
