//! The limits of an HTTP port, and the counts that its servers on all executors share.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rollcall_cluster::admission::connections::Admission;
use rollcall_cluster::limits;
use rollcall_protocol::support::address_key::AddressKey;

/// The limits of one HTTP port. The [budget](crate::buffer_budget) of an executor may leave it less
/// memory.
#[derive(Clone, Debug)]
pub struct HttpLimits {
    /// Concurrent connections. One more evicts the longest-waiting one, or gets 503 if all are
    /// busy.
    pub connections: usize,
    /// Connections per address. One more evicts that address's longest-waiting one, or gets 503.
    pub connections_per_address: usize,
    /// Concurrent ordinary requests. One more gets 503.
    pub ordinary: usize,
    /// Concurrent ordinary requests per address.
    pub ordinary_per_address: usize,
    /// Longest body; a longer one is answered 413.
    pub body_bytes: usize,
    /// Longest head; a longer one is answered 414 or 431.
    pub head_bytes: usize,
    /// Longest target of a POST with a [`super::LongQuery`], if the port takes those.
    pub long_target_bytes: Option<usize>,
    /// The memory for unfinished requests on one executor, and again for the long bodies of
    /// requests in progress.
    pub partial_bytes: usize,
    /// The memory for unread responses on one executor. A single response may exceed it.
    pub unsent_bytes: usize,
    /// The timeout for receiving a head, and separately for a body.
    pub receive: Duration,
    /// How long a connection may stay without a request.
    pub idle: Duration,
    /// How long writes may block until the client has read [`limits::HTTP_PROGRESS_BYTES_MIN`] of a
    /// response.
    pub write_stall: Duration,
}

impl Default for HttpLimits {
    fn default() -> Self {
        Self {
            connections: limits::HTTP_CONNECTIONS_MAX,
            connections_per_address: limits::HTTP_CONNECTIONS_PER_ADDRESS_MAX,
            ordinary: limits::HTTP_ORDINARY_MAX,
            ordinary_per_address: limits::HTTP_ORDINARY_PER_ADDRESS_MAX,
            body_bytes: limits::HTTP_BODY_BYTES_MAX,
            head_bytes: limits::HTTP_HEAD_BYTES_MAX,
            long_target_bytes: None,
            partial_bytes: limits::HTTP_ADMIN_PARTIAL_BYTES_MAX,
            unsent_bytes: limits::HTTP_ADMIN_UNSENT_BYTES_MAX,
            receive: limits::HTTP_RECEIVE_TIMEOUT,
            idle: limits::HTTP_IDLE_CLOSE,
            write_stall: limits::HTTP_WRITE_STALL_MAX,
        }
    }
}

impl HttpLimits {
    /// Scales the concurrency limits to a port with `connections` connections.
    #[must_use]
    pub fn with_connections(self, connections: usize) -> Self {
        let part = |of_usual: usize| (of_usual * connections / self.connections).max(1);
        Self {
            connections,
            connections_per_address: part(self.connections_per_address),
            ordinary: part(self.ordinary),
            ordinary_per_address: part(self.ordinary_per_address),
            ..self
        }
    }
}

/// The limits of a port and their current use. Clones share the counts.
#[derive(Clone, Debug)]
pub struct HttpCapacity {
    pub(super) limits: HttpLimits,
    counts: Arc<PortCounts>,
    files: Option<Arc<Admission>>,
}

#[derive(Debug, Default)]
struct PortCounts {
    /// The ordinary requests in progress.
    requests: Arc<AtomicUsize>,
    connections: Mutex<ConnectionCounts>,
}

/// The open connections, excluding those being evicted.
#[derive(Debug, Default)]
struct ConnectionCounts {
    open: usize,
    by_address: BTreeMap<AddressKey, AddressCounts>,
}

impl ConnectionCounts {
    fn remove(&mut self, address: AddressKey) {
        self.open -= 1;
        if let Entry::Occupied(mut of_address) = self.by_address.entry(address) {
            of_address.get_mut().open -= 1;
            if of_address.get().open == 0 {
                of_address.remove();
            }
        }
    }
}

#[derive(Debug, Default)]
struct AddressCounts {
    open: usize,
    requests: Arc<AtomicUsize>,
}

/// The limit that leaves no room for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FullLimit {
    Address,
    Port,
}

impl From<HttpLimits> for HttpCapacity {
    fn from(limits: HttpLimits) -> Self {
        let counts = Arc::default();
        Self { limits, counts, files: None }
    }
}

impl HttpCapacity {
    /// Shares the open files with other ports. This port is then also full when none is left.
    #[must_use]
    pub fn with_files_of(self, others: &Arc<Admission>) -> Self {
        Self { files: Some(Arc::clone(others)), ..self }
    }

    /// The connection limit of the port, if it is reached.
    pub fn reached_limit(&self) -> Option<usize> {
        Some(self.limits.connections).filter(|&limit| self.connections().open >= limit)
    }

    /// Counts a connection if there is room for it. A trusted proxy has no limit of its own.
    pub(super) fn enter(
        &self,
        address: AddressKey,
        is_proxy: bool,
    ) -> Result<RequestCounts, FullLimit> {
        let mut connections = self.connections();
        if !is_proxy {
            self.check_address(&connections, address)?;
        }
        if connections.open >= self.limits.connections
            || self.files.as_ref().is_some_and(|it| it.take_file().is_err())
        {
            return Err(FullLimit::Port);
        }
        Ok(self.add(&mut connections, address))
    }

    /// Moves a connection to the count of another address, if that has room.
    pub(super) fn transfer(
        &self,
        from: AddressKey,
        to: AddressKey,
        is_proxy: bool,
    ) -> Result<RequestCounts, FullLimit> {
        let mut connections = self.connections();
        if !is_proxy {
            self.check_address(&connections, to)?;
        }
        connections.remove(from);
        Ok(self.add(&mut connections, to))
    }

    /// How many more connections an address can open.
    pub(super) fn room_for(&self, address: AddressKey) -> usize {
        let connections = self.connections();
        let of_address = connections.by_address.get(&address).map_or(0, |it| it.open);
        let in_port = self.limits.connections.saturating_sub(connections.open);
        let free_files = self.files.as_ref().map_or(usize::MAX, |it| it.free_files());
        in_port.min(free_files).min(self.limits.connections_per_address.saturating_sub(of_address))
    }

    pub(super) fn leave(&self, address: AddressKey) {
        self.connections().remove(address);
        if let Some(files) = &self.files {
            files.release_file();
        }
    }

    fn check_address(
        &self,
        connections: &ConnectionCounts,
        address: AddressKey,
    ) -> Result<(), FullLimit> {
        match connections.by_address.get(&address) {
            Some(it) if it.open >= self.limits.connections_per_address => Err(FullLimit::Address),
            _ => Ok(()),
        }
    }

    fn add(&self, connections: &mut ConnectionCounts, address: AddressKey) -> RequestCounts {
        connections.open += 1;
        let of_address = connections.by_address.entry(address).or_default();
        of_address.open += 1;
        RequestCounts {
            of_port: Arc::clone(&self.counts.requests),
            of_address: Arc::clone(&of_address.requests),
        }
    }

    fn connections(&self) -> MutexGuard<'_, ConnectionCounts> {
        let connections = &self.counts.connections;
        connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The counts of ordinary requests in progress that one connection contributes to.
pub(super) struct RequestCounts {
    of_port: Arc<AtomicUsize>,
    of_address: Arc<AtomicUsize>,
}

impl RequestCounts {
    /// Executors that check at the same time may each exceed a limit by one request.
    pub(super) fn has_room(&self, limits: &HttpLimits) -> bool {
        self.of_port.load(Relaxed) < limits.ordinary
            && self.of_address.load(Relaxed) < limits.ordinary_per_address
    }

    pub(super) fn begin(&self) {
        self.of_port.fetch_add(1, Relaxed);
        self.of_address.fetch_add(1, Relaxed);
    }

    pub(super) fn end(&self) {
        self.of_port.fetch_sub(1, Relaxed);
        self.of_address.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_servers_of_a_port_share_its_limits() {
        let first = HttpCapacity::from(HttpLimits {
            connections: 3,
            connections_per_address: 2,
            ordinary_per_address: 1,
            ..HttpLimits::default()
        });
        let second = first.clone();
        let address = |text: &str| AddressKey::grouped(text.parse().expect("an address"));

        let here = first.enter(address("2001:db8::1"), false).expect("room");
        let there = second.enter(address("2001:db8::2"), false).expect("room");
        let other = second.enter(address("10.0.0.1"), false).expect("room");

        let refused = ["2001:db8::3", "10.0.0.2"].map(|it| first.enter(address(it), false).err());
        assert_eq!(refused, [Some(FullLimit::Address), Some(FullLimit::Port)]);
        here.begin();
        assert!(!there.has_room(&second.limits) && other.has_room(&second.limits));
        assert_eq!(first.reached_limit(), Some(3));
        second.leave(address("10.0.0.1"));
        assert_eq!(first.reached_limit(), None);
        assert!(first.enter(address("10.0.0.2"), false).is_ok());
    }
}
