//! Decides which inbound handshakes a node works on.
//!
//! A node that joins opens a link per core at once. Those handshakes end quickly, so at the limit
//! the next connection waits for a place. A handshake that is overdue at the limit shows that
//! connections stay open without authenticating. From then on, each new connection takes the place
//! of another at once, so that such connections cannot lock out a node.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::limits;
use rollcall_protocol::machine::Instant;

/// The handshakes in progress. `T` is the driver's handle of a connection.
#[derive(Debug)]
pub struct PendingHandshakes<T> {
    last_number: u64,
    by_number: BTreeMap<u64, Pending<T>>,
    /// Until this time, a new connection does not wait for a place.
    flooded_until: Instant,
}

#[derive(Debug)]
struct Pending<T> {
    from: IpAddr,
    started_at: Instant,
    connection: T,
}

/// Whether another handshake may start.
#[derive(Debug, PartialEq, Eq)]
pub enum Vacancy<T> {
    /// There is a free place.
    Free,
    /// There is a place, because this connection has lost it and must be closed.
    Evicted(T),
    /// The connection has to wait.
    None,
}

impl<T> Default for PendingHandshakes<T> {
    fn default() -> Self {
        Self { last_number: 0, by_number: BTreeMap::new(), flooded_until: Instant::default() }
    }
}

impl<T> PendingHandshakes<T> {
    /// Looks for a place for a new connection.
    pub fn make_room(&mut self, now: Instant) -> Vacancy<T> {
        if self.by_number.len() < limits::LINK_HANDSHAKES_MAX {
            return Vacancy::Free;
        }
        let oldest = self.by_number.first_key_value();
        let overdue = oldest.filter(|(_, it)| it.started_at + limits::LINK_HANDSHAKE_GRACE <= now);
        let overdue = overdue.map(|(&number, _)| number);
        if overdue.is_none() && self.flooded_until <= now {
            return Vacancy::None;
        }
        self.flooded_until = now + limits::LINK_HANDSHAKE_TIMEOUT;
        let evicted = overdue.or_else(|| self.oldest_of_busiest_address());
        let evicted = evicted.and_then(|number| self.by_number.remove(&number));
        evicted.map_or(Vacancy::Free, |it| Vacancy::Evicted(it.connection))
    }

    /// Adds a handshake after [`Self::make_room`] has found a place, and returns its number.
    pub fn insert(&mut self, now: Instant, from: IpAddr, connection: T) -> u64 {
        let pending = Pending { from, started_at: now, connection };
        self.last_number += 1;
        self.by_number.insert(self.last_number, pending);
        self.last_number
    }

    /// Removes a finished handshake. Returns false if it was evicted.
    pub fn remove(&mut self, number: u64) -> bool {
        self.by_number.remove(&number).is_some()
    }

    fn oldest_of_busiest_address(&self) -> Option<u64> {
        let mut by_address: BTreeMap<IpAddr, (usize, u64)> = BTreeMap::new();
        for (&number, handshake) in self.by_number.iter().rev() {
            let (count, oldest) = by_address.entry(handshake.from).or_default();
            *count += 1;
            *oldest = number;
        }
        let busiest = by_address.into_values().max_by_key(|&(count, _)| count)?;
        Some(busiest.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant(1_000_000_000);

    fn address(host: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, host])
    }

    /// Each connection is its own number.
    fn full() -> PendingHandshakes<usize> {
        let mut pending = PendingHandshakes::default();
        for number in 1..=limits::LINK_HANDSHAKES_MAX {
            assert_eq!(pending.make_room(START), Vacancy::Free);
            pending.insert(START, address(1), number);
        }
        pending
    }

    #[test]
    fn a_burst_of_handshakes_waits_and_loses_none() {
        let mut pending = full();

        for finished in 1..10_000 {
            assert_eq!(pending.make_room(START), Vacancy::None);
            assert!(pending.remove(finished));
            assert_eq!(pending.make_room(START), Vacancy::Free);
            pending.insert(START, address(1), 0);
        }
    }

    #[test]
    fn a_flood_delays_a_node_once_and_then_evicts_only_its_own_connections() {
        let (mut pending, now) = (full(), START + limits::LINK_HANDSHAKE_GRACE);
        assert_eq!(pending.make_room(now), Vacancy::Evicted(1));
        let node = pending.insert(now, address(2), 0);

        for _ in 0..4 * limits::LINK_HANDSHAKES_MAX {
            assert!(matches!(pending.make_room(now), Vacancy::Evicted(1..)));
            pending.insert(now, address(1), 1);
        }

        assert!(pending.remove(node));
        assert!(!pending.remove(1));
    }

    #[test]
    fn connections_wait_again_after_a_flood() {
        let (mut pending, now) = (full(), START + limits::LINK_HANDSHAKE_GRACE);
        assert_eq!(pending.make_room(now), Vacancy::Evicted(1));
        pending.by_number.clear();

        let later = now + limits::LINK_HANDSHAKE_TIMEOUT;
        for _ in 0..limits::LINK_HANDSHAKES_MAX {
            pending.insert(later, address(2), 0);
        }

        assert_eq!(pending.make_room(later), Vacancy::None);
    }
}
