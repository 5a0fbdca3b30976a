//! Finds the registrations that a batch of events will change, so that their cache misses overlap.

use crate::session::core_message::{CoreMessage, ToHome};
use crate::session::event::Event;
use crate::session::request::ClientRequest;

use super::registrations::{PREFETCH_BATCH, PrefetchTarget, SessionRegistrations};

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
