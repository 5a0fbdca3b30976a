//! Answers admin queries about the services whose home is this core, one page at a time.

use std::sync::Arc;

use crate::limits;
use crate::model::clients::Clients;
use crate::model::names::DataInfoId;
use crate::query::topic::TopicKey;
use crate::query::{
    Answer, Cursor, DataInfoIdRow, Gathered, HeldPublisher, Query, Selection, Slice,
};

use super::interests::Interests;
use super::registrations::Registrations;
use super::roster::merged;

/// A read-only view of the service side.
pub(in crate::session) struct ServiceQueries<'a> {
    pub(super) registrations: &'a Registrations,
    pub(super) interests: &'a Interests,
}

impl ServiceQueries<'_> {
    /// Returns `None` if the query is not for this side.
    pub(in crate::session) fn answer(&self, query: &Query) -> Option<Answer> {
        Some(match query {
            Query::Publishers { of, after } => Answer::Publishers(self.publishers(of, after)),
            Query::DataInfoIds { after } => Answer::DataInfoIds(self.data_info_ids(after)),
            Query::Parts { of } => Answer::Parts(self.parts(of)),
            _ => return None,
        })
    }

    pub(in crate::session) fn publisher_count(&self) -> u64 {
        self.registrations.count() as u64
    }

    /// Counts the publishers of these clients that are in a grace period.
    pub(in crate::session) fn count_in_grace(&self, clients: &Clients) -> usize {
        self.registrations.in_grace_of(clients)
    }

    fn publishers(&self, of: &Selection, after: &Cursor) -> Slice<HeldPublisher> {
        let (first, within) = service_of(after);
        let mut gathered = Gathered::default();
        if let Selection::DataInfoId(wanted) = of {
            let next = self.gather_publishers(of, wanted, within, &mut gathered);
            return gathered.until(next);
        }
        for id in self.registrations.services_from(first) {
            // Only the service at which the previous page ended is resumed in the middle.
            let within = if first == Some(id) { within } else { 0 };
            if let Some(next) = self.gather_publishers(of, id, within, &mut gathered) {
                return gathered.until(Some(next));
            }
        }
        gathered.until(None)
    }

    /// Adds the publishers of one service, starting at a position. Returns the next cursor if the
    /// page fills up.
    fn gather_publishers(
        &self,
        of: &Selection,
        id: &DataInfoId,
        within: u64,
        gathered: &mut Gathered<HeldPublisher>,
    ) -> Option<Cursor> {
        for (place, publisher) in self.registrations.of_service_from(id, within) {
            if gathered.is_full() {
                return Some(Cursor::Service {
                    data_info_id: id.clone(),
                    within: place,
                });
            }
            gathered.look();
            if let Some(publisher) = publisher.filter(|it| of.means_peer(it.address.into())) {
                gathered.add(HeldPublisher {
                    data_info_id: id.clone(),
                    publisher: Arc::clone(publisher),
                });
            }
        }
        None
    }

    fn data_info_ids(&self, after: &Cursor) -> Slice<DataInfoIdRow> {
        let (first, _) = service_of(after);
        let mut gathered = Gathered::default();
        let published = self.registrations.services_from(first);
        for id in merged(published, self.interests.services_from(first)) {
            if gathered.is_full() {
                return gathered.until(Some(Cursor::Service {
                    data_info_id: id.clone(),
                    within: 0,
                }));
            }
            gathered.look();
            gathered.add(DataInfoIdRow {
                data_info_id: id.clone(),
                publishers: self.registrations.count_of(id) as u64,
            });
        }
        gathered.until(None)
    }

    fn parts(&self, of: &[DataInfoId]) -> Vec<TopicKey> {
        let parts = of.iter().flat_map(|id| {
            let slices = self.interests.parts_of(id);
            slices.map(|slice| TopicKey {
                data_info_id: id.clone(),
                slice: slice.clone(),
            })
        });
        let parts = parts.filter(TopicKey::counts_subscribers);
        parts.take(limits::QUERY_LOOKS_MAX).collect()
    }
}

/// The service, and the position within it, at which a scan continues.
fn service_of(after: &Cursor) -> (Option<&DataInfoId>, u64) {
    match after {
        Cursor::Service {
            data_info_id,
            within,
        } => (Some(data_info_id), *within),
        _ => (None, 0),
    }
}
