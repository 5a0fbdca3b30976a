//! The connections that an isolated node has closed to make their clients move.
//!
//! The node cannot see those clients register elsewhere, so their grace periods last as long as its isolation.
//! That keeps them in its degraded lists, and in the lists of the owners that it still reaches.

use std::collections::BTreeMap;

use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};

use super::ledger::ClaimLedger;

/// Whether each connection's grace period was extended. Bounded by the connections that have one.
#[derive(Debug)]
pub(super) struct SentAway(BTreeMap<ConnectId, bool>);

impl SentAway {
    /// Starts with the connections that were closed shortly before the isolation.
    pub(super) fn new(closed: impl Iterator<Item = ConnectId>) -> Self {
        Self(closed.map(|it| (it, false)).collect())
    }

    pub(super) fn insert(&mut self, connection: ConnectId) {
        self.0.insert(connection, false);
    }

    /// Returns whether a connection whose grace period has ended gets another.
    pub(super) fn try_extend(&mut self, ledger: &ClaimLedger, connection: ConnectId) -> bool {
        let is_extended =
            self.0.remove(&connection).is_some() && ledger.claim_count(connection) > 0;
        self.0.extend(is_extended.then_some((connection, true)));
        is_extended
    }

    /// Drops the claims that a returning client has displaced, so that its provider leaves the list as usual.
    #[cold]
    pub(super) fn on_registered(
        &self,
        ledger: &mut ClaimLedger,
        service: &DataInfoId,
        id: &RegisterId,
    ) {
        let claims = ledger.find(service, id).into_iter().flat_map(|it| it.claims());
        let connections = claims.map(|it| it.holder.connect_id);
        for connection in Vec::from_iter(connections.filter(|it| self.0.contains_key(it))) {
            ledger.withdraw(connection, service, id);
            ledger.unindex_claim(connection, service, id);
        }
    }

    pub(super) fn into_extended(self) -> impl Iterator<Item = ConnectId> {
        self.0.into_iter().filter_map(|(connection, is_extended)| is_extended.then_some(connection))
    }
}
