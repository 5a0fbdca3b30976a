//! Limits the inbound handshakes in progress. At the limit, the oldest one from the address with
//! the most is evicted, so silent connections cannot lock out a node.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use crate::wire::Wire;
use rollcall_core::limits;

/// An unauthenticated connection whose handshake is in progress.
pub(super) struct Stranger {
    pub(super) from: SocketAddr,
    pub(super) wire: Rc<Wire>,
}

/// All handshakes in progress, in order of arrival.
#[derive(Default)]
pub(super) struct Strangers {
    came: u64,
    here: BTreeMap<u64, Stranger>,
}

impl Strangers {
    /// Adds a handshake. Returns its number, and the one evicted for it, if any.
    pub(super) fn enter(&mut self, stranger: Stranger) -> (u64, Option<Stranger>) {
        let given_way = (self.here.len() >= limits::LINK_HANDSHAKES_MAX)
            .then(|| self.most_crowded())
            .flatten()
            .and_then(|number| self.here.remove(&number));
        self.came += 1;
        self.here.insert(self.came, stranger);
        (self.came, given_way)
    }

    /// Removes a finished handshake. Returns false if it was already evicted.
    pub(super) fn leave(&mut self, number: u64) -> bool {
        self.here.remove(&number).is_some()
    }

    /// The oldest handshake of the address with the most.
    fn most_crowded(&self) -> Option<u64> {
        let mut of: BTreeMap<IpAddr, (usize, u64)> = BTreeMap::new();
        for (&number, stranger) in self.here.iter().rev() {
            let (count, first) = of.entry(stranger.from.ip()).or_default();
            *count += 1;
            *first = number;
        }
        let most = of.into_values().max_by_key(|&(count, _)| count)?;
        Some(most.1)
    }
}
