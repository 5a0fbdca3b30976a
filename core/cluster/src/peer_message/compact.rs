//! The layout of the messages in a stream.
//!
//! Both ends keep the same [`Context`], and each field is sent as its difference from that. A
//! registration therefore costs little more than its id and its strings, and the receiver shares
//! names that it has already decoded.
//!
//! A message is a tag, the fields of the envelope that changed, and the payload. Payloads without a
//! [`kind`] of their own use bincode. Once released, this layout must never change.

mod decoder;
mod dictionary;
mod encoder;
mod records;
#[cfg(test)]
mod tests;

use crate::slots::{Epoch, TableVersion};
use rollcall_protocol::encoding::delta::DeltaBase;
use rollcall_protocol::model::names::Incarnation;

pub(super) use decoder::CompactDecoder;
pub(super) use encoder::CompactEncoder;
use records::{PublisherContext, ServiceContext};

/// The low four bits of a tag.
mod kind {
    pub(super) const MASK: u8 = 0x0f;
    /// Not a message: both ends clear their context.
    pub(super) const RESET: u8 = 0;
    pub(super) const BINCODE: u8 = 1;
    pub(super) const PUT: u8 = 2;
    pub(super) const DONE: u8 = 3;
    pub(super) const NOTICE: u8 = 4;
    pub(super) const SNAPSHOT: u8 = 5;
    pub(super) const ENTRIES: u8 = 6;
    pub(super) const RETAINED_ENTRIES: u8 = 7;
    pub(super) const SNAPSHOT_PART: u8 = 8;
    pub(super) const REPLICA_ACK: u8 = 9;
    pub(super) const RESYNC: u8 = 10;
    pub(super) const RECOVERY_RESPONSE: u8 = 11;
    pub(super) const CHECK_COPY: u8 = 12;
    pub(super) const COPY_IS_CURRENT: u8 = 13;
}

/// The high four bits of a tag: the fields of the envelope that follow, in this order.
mod envelope {
    pub(super) const SLOT: u8 = 0x10;
    pub(super) const EPOCH: u8 = 0x20;
    pub(super) const TABLE_VERSION: u8 = 0x40;
    pub(super) const INCARNATION: u8 = 0x80;
}

/// What follows the service and version of a replication entry.
mod shape {
    pub(super) const VERSION_ONLY: u8 = 0;
    pub(super) const SOLE_PUBLISHER: u8 = 1;
    /// An id and its claims.
    pub(super) const CLAIMS: u8 = 2;
    /// An id, a tombstone, and the claims.
    pub(super) const TOMBSTONE: u8 = 3;
    /// A flag: the state of a lease follows the claims.
    pub(super) const LEASE: u8 = 4;
}

/// The values last seen on a link.
#[derive(Debug, Default)]
struct Context {
    slot: u16,
    epoch: Epoch,
    table_version: TableVersion,
    /// Of the messages to data shards, and of those to sessions.
    incarnations: [Incarnation; 2],
    /// The upper half of the tokens of the sending session, and of those that return to the
    /// receiving one.
    request_generation: u64,
    response_generation: u64,
    version: u64,
    services: ServiceContext,
    publishers: PublisherContext,
    bincode: DeltaBase,
    lease_date: u64,
    leases: DeltaBase,
}
