//! The addresses of the host names of persistent instances.
//!
//! A probe connects to an address from here after the policy has allowed it, so a name server cannot
//! redirect it. A failed lookup keeps the previous addresses, because an outage of DNS is not one of the instance.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use rollcall_protocol::machine::Instant;

use crate::limits;

/// The host names of one core. Bounded by the instances that it has recently probed.
#[derive(Debug, Default)]
pub(in crate::persistent) struct HostNames {
    names: BTreeMap<Box<str>, HostName>,
    /// The lookups that wait for their turn. Each name is in it at most once.
    queue: VecDeque<Box<str>>,
    running: usize,
    swept_at: Instant,
}

#[derive(Debug, Default)]
struct HostName {
    /// `None` until the first lookup has ended.
    addresses: Option<Vec<IpAddr>>,
    expires_at: Instant,
    is_requested: bool,
    used_at: Instant,
}

impl HostNames {
    /// The addresses of a host, or `None` during its first lookup. Queues a lookup if one is due.
    pub(in crate::persistent) fn addresses(
        &mut self,
        now: Instant,
        host: &str,
    ) -> Option<Vec<IpAddr>> {
        if let Ok(ip) = host.parse() {
            return Some(vec![ip]);
        }
        if !may_resolve(host) {
            return Some(Vec::new());
        }
        let name = self.names.entry(host.into()).or_default();
        name.used_at = now;
        if name.expires_at <= now && !std::mem::replace(&mut name.is_requested, true) {
            self.queue.push_back(host.into());
        }
        name.addresses.clone()
    }

    /// The next name to look up, if another lookup may start.
    pub(in crate::persistent) fn next_lookup(&mut self) -> Option<Box<str>> {
        let host = self.queue.pop_front_if(|_| self.running < limits::PROBED_NAME_LOOKUPS_MAX)?;
        self.running += 1;
        Some(host)
    }

    /// Takes the result of a lookup. It is empty after a failure.
    pub(in crate::persistent) fn on_resolved(
        &mut self,
        now: Instant,
        host: &str,
        mut found: Vec<IpAddr>,
    ) {
        self.running = self.running.saturating_sub(1);
        let Some(name) = self.names.get_mut(host) else {
            return;
        };
        // Name servers rotate the order. IPv4 comes first, because a node may have no other route.
        found.sort_unstable();
        found.dedup();
        found.truncate(limits::PROBED_NAME_ADDRESSES_MAX);
        if !found.is_empty() || name.addresses.is_none() {
            name.addresses = Some(found);
        }
        (name.expires_at, name.is_requested) = (now + limits::PROBED_NAME_TTL, false);
    }

    /// Now and then forgets the names that no instance needs.
    pub(in crate::persistent) fn sweep(&mut self, now: Instant) {
        if now.since(self.swept_at) >= limits::PROBED_NAME_IDLE_MAX {
            let previous = std::mem::replace(&mut self.swept_at, now);
            self.names.retain(|_, it| it.is_requested || it.used_at >= previous);
        }
    }
}

/// Whether a text is a host name, and fit for a `Host` header. The domain `invalid` has no addresses (RFC 6761).
fn may_resolve(host: &str) -> bool {
    let top = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    host.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it))
        && !top.eq_ignore_ascii_case("invalid")
}
