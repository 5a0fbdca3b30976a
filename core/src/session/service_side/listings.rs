//! Finds a registration in its list, for a lease whose home does not know it.
//!
//! The copy in this core's shard answers if there is one. Otherwise the service is watched until its list arrives.

use std::sync::Arc;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{CoreId, DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Publisher, Publishers};

use super::ServiceHandler;
use crate::data::Data;
use crate::leases::Listing;
use crate::limits;
use crate::query::topic::Projection;
use crate::session::core_message::{BarrierResult, Fallback, ToSocket};

/// The searches in progress. Each core has at most `LEASE_CALLS_MAX`.
#[derive(Debug, Default)]
pub(super) struct Listings {
    /// Those that wait for the shard, until the end of the turn.
    queued: Vec<Search>,
    /// Those that wait for a list.
    waiting: Vec<Search>,
    next_poll: Instant,
}

#[derive(Debug)]
struct Search {
    /// The core and the number of its barrier.
    barrier: (CoreId, u32),
    service: DataInfoId,
    id: RegisterId,
    since: Instant,
}

impl Listings {
    pub(super) fn push(
        &mut self,
        since: Instant,
        barrier: (CoreId, u32),
        service: DataInfoId,
        id: RegisterId,
    ) {
        self.queued.push(Search { barrier, service, id, since });
    }

    #[inline]
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if !self.queued.is_empty() {
            return Some(Instant::default());
        }
        (!self.waiting.is_empty()).then_some(self.next_poll)
    }
}

impl ServiceHandler<'_> {
    pub(in crate::session) fn serve_listings(&mut self, shard: &Data) {
        let (now, listings) = (self.now.monotonic, &mut self.side.listings);
        let mut due = std::mem::take(&mut listings.queued);
        if listings.next_poll <= now {
            listings.next_poll = now + limits::LEASE_LISTING_POLL_INTERVAL;
            due.append(&mut std::mem::take(&mut listings.waiting));
        }
        for search in due {
            let listing = self.find_listed(&search, shard);
            if listing == Listing::Unknown && now < search.since + limits::LEASE_LISTING_TIMEOUT {
                self.request_list(&search);
                self.side.listings.waiting.push(search);
            } else {
                let ((core, number), result) = (search.barrier, BarrierResult::Listed(listing));
                self.send_to_socket(core, ToSocket::BarrierPassed { number, result });
            }
        }
    }

    fn find_listed(&self, Search { service, id, .. }: &Search, shard: &Data) -> Listing {
        let copy = shard.datum(service).map(|it| it.publishers());
        let shown = self.side.interests.shown(service).map(|it| &it.publishers);
        // No owner answers an isolated node.
        let (list, otherwise) = if self.side.degraded.slots.contains(service) {
            let is_known =
                shard.has_whole_slot(service) || self.side.interests.version(service).is_some();
            (shown.or(copy), if is_known { Listing::AbsentFromLastKnown } else { Listing::Absent })
        } else if shard.has_whole_slot(service) {
            (copy, Listing::Absent)
        } else if shown.is_some() {
            (shown, Listing::Absent)
        } else {
            return Listing::Unknown;
        };
        let found = list.and_then(|it| it.find(id).or_else(|| find_in_any_cluster(it, id)));
        found.cloned().map_or(otherwise, Listing::Found)
    }

    fn request_list(&mut self, Search { barrier: (core, _), service, since, .. }: &Search) {
        let now = self.now.monotonic;
        if !self.side.interests.is_watched(service) {
            // This leaves the service idle.
            let (interests, actions) = self.interests_in(None);
            interests.watch(now, *core, service.clone(), Projection::All, actions);
            interests.unwatch(now, *core, service.clone(), Projection::All);
            self.perform_interest_actions(None);
        } else if now.since(*since) >= limits::COPY_REQUEST_AFTER
            && let Some(mut cluster) = self.cluster()
        {
            cluster.request_copies(service, Fallback::AnyCopy);
        }
    }
}

/// The HTTP instance whose id differs from `id` only in the cluster, which a heartbeat need not name.
fn find_in_any_cluster<'a>(list: &'a Publishers, id: &RegisterId) -> Option<&'a Arc<Publisher>> {
    let RegisterId::Text(id) = id else {
        return None;
    };
    let address = &id[..=id.rfind('#')?];
    list.iter().find(|it| {
        matches!(&it.register_id, RegisterId::Text(text) if text.starts_with(address))
            && !it.holder.connect_id.is_grpc()
    })
}
