//! Admits a publisher that exceeds a limit only until the instances that it replaces are withdrawn.

use std::sync::Arc;

use rollcall_cluster::exchange::OwnerLimit;
use rollcall_protocol::list_size::ListScale;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::replacement::ReplacedRoom;

use super::capacity::ShardCapacity;
use super::datum::Datum;
use crate::limits;

/// Whether the replaced instances free about as much memory as the publisher takes.
pub(super) fn frees_memory(datum: &Datum, publisher: &Publisher) -> bool {
    let claims = datum.claims().map(Arc::as_ref);
    let room = ReplacedRoom::measure(publisher, claims, Publisher::weight);
    // Unlike a margin, rounding does not add up over a series of replacements.
    room.taken + publisher.weight()
        <= room.leaving.next_multiple_of(limits::GROWTH_WHEN_FULL_BYTES_MAX)
}

/// Whether a publisher that has exceeded a limit of its datum fits without the replaced instances.
#[cold]
pub(super) fn fits(
    datum: &Datum,
    service: &DataInfoId,
    publisher: &Publisher,
    capacity: &ShardCapacity,
    exceeded: OwnerLimit,
) -> bool {
    match exceeded {
        OwnerLimit::List { .. } => {
            let (scale, claims) = (ListScale::new(service), datum.claims().map(Arc::as_ref));
            let room = ReplacedRoom::measure(publisher, claims, |it| scale.size(it));
            let bytes_max = capacity.available_in_list(service).saturating_add(room.leaving);
            datum.has_room(service, scale.size(publisher), bytes_max)
                && (!capacity.is_memory_reserved() || frees_memory(datum, publisher))
        }
        OwnerLimit::Memory { .. } => frees_memory(datum, publisher),
        OwnerLimit::SinglePublisher { .. } | OwnerLimit::Zones => false,
    }
}
