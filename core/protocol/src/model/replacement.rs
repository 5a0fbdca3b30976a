//! The room that a gRPC registration takes over from the instances that it replaces.
//!
//! A call replaces all of its connection's instances of a service, and the old ones are withdrawn only
//! when the new ones are stored. The instances of one call have one timestamp, so the connection's
//! claims with any other timestamp are about to leave.

use crate::limits;

use super::publisher::Publisher;

/// The size of a connection's claims on one service.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplacedRoom {
    /// Those of earlier calls.
    pub leaving: usize,
    /// Those that the current call has stored.
    pub taken: usize,
}

impl ReplacedRoom {
    /// Measures the claims of the publisher's connection. It scans the service, so it is only for
    /// a publisher that would otherwise be refused.
    #[cold]
    pub fn measure<'a>(
        publisher: &Publisher,
        claims: impl Iterator<Item = &'a Publisher>,
        size: impl Fn(&Publisher) -> usize,
    ) -> Self {
        let mut room = Self::default();
        if !publisher.holder.connect_id.is_grpc() {
            return room;
        }
        let mut own = claims.filter(|it| it.holder == publisher.holder);
        for claim in own.by_ref().take(limits::NACOS_REPLACEMENT_INSTANCES_MAX) {
            if claim.precedence.timestamp == publisher.precedence.timestamp {
                room.taken += size(claim);
            } else {
                room.leaving += size(claim);
            }
        }
        if own.next().is_some() { Self::default() } else { room }
    }

    /// What the current call has not taken yet.
    pub fn unused(self) -> usize {
        self.leaving.saturating_sub(self.taken)
    }
}
