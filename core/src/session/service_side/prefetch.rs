//! Loads the memory that a batch of events or a list will need, so that the cache misses overlap.

use std::hint::black_box;
use std::sync::Arc;

use rollcall_protocol::model::publisher::Publishers;

use crate::limits::PREFETCH_BATCH;
use crate::session::core_message::{CoreMessage, ToHome};
use crate::session::event::Event;
use crate::session::request::ClientRequest;

use super::registrations::{PrefetchTarget, SessionRegistrations};

/// Prefetches the registrations that these events will change.
pub(super) fn registrations_of(events: &[Event], registrations: &SessionRegistrations) {
    // During a fan-out, batches hold only acknowledgements.
    if !events.iter().any(|event| prefetch_target(event).is_some()) {
        return;
    }
    for events in events.chunks(PREFETCH_BATCH) {
        let mut publishes = [None; PREFETCH_BATCH];
        for (publish, event) in publishes.iter_mut().zip(events) {
            *publish = prefetch_target(event);
        }
        registrations.prefetch(publishes);
    }
}

/// The registration that this event will change, if any.
fn prefetch_target(event: &Event) -> Option<PrefetchTarget<'_>> {
    match event {
        Event::Request { request: ClientRequest::Publisher { info, .. }, .. } => {
            Some(PrefetchTarget {
                data_info_id: &info.data_info_id,
                register_id: &info.register_id,
                from_core: None,
            })
        }
        Event::FromCore {
            message: CoreMessage::ToHome(ToHome::Register { data_info_id, publisher, .. }),
            ..
        } => Some(PrefetchTarget {
            data_info_id,
            register_id: &publisher.register_id,
            from_core: Some(publisher),
        }),
        _ => None,
    }
}

/// Precedes a clone of the list, whose atomic counts would wait for one record after another.
pub(super) fn records_of(list: &Publishers) {
    for publisher in list.iter() {
        black_box((Arc::strong_count(publisher), publisher.boxes.count()));
        black_box((publisher.register_id.is_uuid(), publisher.precedence.stamp));
    }
}

/// Precedes an encoding of the list.
pub(super) fn texts_of(list: &Publishers) {
    for publisher in list.iter() {
        let bytes = publisher.boxes.bytes();
        black_box((bytes.first().copied(), bytes.last().copied()));
        black_box(publisher.register_id.owner_tag());
    }
}
