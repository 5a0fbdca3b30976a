//! What admission control needs to know about a peer that holds up a core's registrations.

/// What a registration asks of the lagging peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerDemand {
    /// The peer does not hold its service.
    Nothing,
    /// The peer stores a copy, which no one waits for.
    Copy,
    /// More than it can do at present.
    TooMuch,
}

/// Tells which services depend on a lagging peer.
pub trait PeerDemands {
    /// The demand of a registration for the service with this hash.
    fn demand_of(&self, ring_hash: u64) -> PeerDemand;
}
