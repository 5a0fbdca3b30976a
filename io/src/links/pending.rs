//! Limits the inbound handshakes in progress. At the limit, the oldest one from the address with
//! the most is evicted, so silent connections cannot lock out a node.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use crate::peer_socket::PeerSocket;
use rollcall_core::limits;

/// An unauthenticated connection whose handshake is in progress.
pub(super) struct PendingHandshake {
    pub(super) from: SocketAddr,
    pub(super) socket: Rc<PeerSocket>,
}

/// All handshakes in progress, in order of arrival.
#[derive(Default)]
pub(super) struct PendingHandshakes {
    last_number: u64,
    by_number: BTreeMap<u64, PendingHandshake>,
}

impl PendingHandshakes {
    /// Adds a handshake. Returns its number, and the one evicted for it, if any.
    pub(super) fn insert(
        &mut self,
        handshake: PendingHandshake,
    ) -> (u64, Option<PendingHandshake>) {
        let evicted = (self.by_number.len() >= limits::LINK_HANDSHAKES_MAX)
            .then(|| self.eviction_candidate())
            .flatten()
            .and_then(|number| self.by_number.remove(&number));
        self.last_number += 1;
        self.by_number.insert(self.last_number, handshake);
        (self.last_number, evicted)
    }

    /// Removes a finished handshake. Returns false if it was already evicted.
    pub(super) fn remove(&mut self, number: u64) -> bool {
        self.by_number.remove(&number).is_some()
    }

    /// The oldest handshake of the address with the most.
    fn eviction_candidate(&self) -> Option<u64> {
        let mut by_address: BTreeMap<IpAddr, (usize, u64)> = BTreeMap::new();
        for (&number, handshake) in self.by_number.iter().rev() {
            let (count, first) = by_address.entry(handshake.from.ip()).or_default();
            *count += 1;
            *first = number;
        }
        let most = by_address.into_values().max_by_key(|&(count, _)| count)?;
        Some(most.1)
    }
}
