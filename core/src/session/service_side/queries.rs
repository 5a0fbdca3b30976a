//! Answers admin queries about the services whose home is this core, one page at a time.

use std::sync::Arc;

use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{DataInfoId, Name};
use rollcall_protocol::model::publisher::Publisher;

use super::degraded::DegradedMode;
use super::interests::Interests;
use super::pinned::PinnedLists;
use super::registrations::SessionRegistrations;
use super::service_index::merged;
use crate::limits;
use crate::query::topic::{Projection, TopicKey};
use crate::query::{
    DataInfoIdRow, FailoverRow, PageBuilder, PageCursor, Query, QueryResult, ResultPage, Selection,
    SharedPublisher,
};

/// A read-only view of the service side.
pub(crate) struct ServiceQueries<'a> {
    pub(super) registrations: &'a SessionRegistrations,
    pub(super) interests: &'a Interests,
    pub(super) pinned: &'a PinnedLists,
    pub(super) degraded: &'a DegradedMode,
}

impl<'a> ServiceQueries<'a> {
    /// The data center that a service has failed over to, and the instances there that its consumers get.
    pub(in crate::session) fn failover_of(
        &self,
        service: &DataInfoId,
    ) -> Option<(&'a Name, &'a [Arc<Publisher>])> {
        let current = self.interests.substitute_in_use(service);
        self.pinned.failover_of(service).or(current.map(|it| (&it.center, &*it.publishers)))
    }

    /// The services that have failed over, each with its data center.
    pub(in crate::session) fn failed_over(
        &self,
    ) -> impl Iterator<Item = (&'a DataInfoId, &'a Name)> {
        let services = self.interests.failover_services();
        services.filter_map(|service| Some((service, self.failover_of(service)?.0)))
    }

    /// Returns `None` if the query is not for this side.
    pub(in crate::session) fn answer(&self, query: &Query) -> Option<QueryResult> {
        Some(match query {
            Query::Publishers { selection: services, after } => {
                QueryResult::Publishers(self.publishers(services, after))
            }
            Query::DataInfoIds { after } => QueryResult::DataInfoIds(self.data_info_ids(after)),
            Query::Topics { services } => QueryResult::Topics(self.topics(services)),
            Query::Failovers(service, after) => {
                QueryResult::Failovers(self.failovers(service.as_ref(), after))
            }
            _ => return None,
        })
    }

    pub(in crate::session) fn publisher_count(&self) -> u64 {
        self.registrations.count() as u64
    }

    /// Counts the publishers of these clients that are in a grace period.
    pub(in crate::session) fn count_in_grace(&self, clients: &ClientSelector) -> usize {
        self.registrations.in_grace_of(clients)
    }

    /// Whether a client of this node publishes a service or subscribes to it.
    pub(crate) fn is_in_use(&self, id: &DataInfoId) -> bool {
        self.registrations.count_of(id) > 0 || self.has_subscribers(id)
    }

    /// The pages of the leases that this node has accepted while it was isolated follow those of its connections.
    fn publishers(&self, of: &Selection, after: &PageCursor) -> ResultPage<SharedPublisher> {
        let mut held = self.degraded.held_claims();
        let &PageCursor::Position { position: start, .. } = after else {
            let ResultPage { rows, next } = self.connected_publishers(of, after);
            return ResultPage {
                rows,
                next: next.or_else(|| held.next().map(|_| PageCursor::at(0))),
            };
        };
        let mut page = PageBuilder::default();
        for (position, (service, claim)) in (0..).zip(held).skip(start as usize) {
            if page.is_full() {
                return page.finish(Some(PageCursor::at(position)));
            }
            page.count_scanned();
            if !matches!(of, Selection::DataInfoId(wanted) if wanted != service) {
                page.add_selected(of, service, claim);
            }
        }
        page.finish(None)
    }

    fn connected_publishers(
        &self,
        of: &Selection,
        after: &PageCursor,
    ) -> ResultPage<SharedPublisher> {
        let (first, start) = resume_point(after);
        let mut page = PageBuilder::default();
        if let Selection::DataInfoId(service) = of {
            let next = self.add_publishers(of, service, start, &mut page);
            return page.finish(next);
        }
        for id in self.registrations.services_from(first) {
            // Only the service at which the previous page ended is resumed in the middle.
            let start = if first == Some(id) { start } else { 0 };
            if let Some(next) = self.add_publishers(of, id, start, &mut page) {
                return page.finish(Some(next));
            }
        }
        page.finish(None)
    }

    /// Adds the publishers of one service, starting at a position. Returns the next cursor if the
    /// page fills up.
    fn add_publishers(
        &self,
        of: &Selection,
        id: &DataInfoId,
        start: u64,
        page: &mut PageBuilder<SharedPublisher>,
    ) -> Option<PageCursor> {
        for (position, publisher) in self.registrations.scan_from(id, start) {
            if page.is_full() {
                return Some(PageCursor::Service { data_info_id: id.clone(), position });
            }
            page.count_scanned();
            if let Some(publisher) = publisher {
                page.add_selected(of, id, publisher);
            }
        }
        None
    }

    fn data_info_ids(&self, after: &PageCursor) -> ResultPage<DataInfoIdRow> {
        let (first, _) = resume_point(after);
        let mut page = PageBuilder::default();
        let published = self.registrations.services_from(first);
        for id in merged(published, self.interests.services_from(first)) {
            if page.is_full() {
                return page
                    .finish(Some(PageCursor::Service { data_info_id: id.clone(), position: 0 }));
            }
            page.count_scanned();
            if self.is_in_use(id) {
                let publishers = self.registrations.count_of(id) as u64;
                page.add(DataInfoIdRow { data_info_id: id.clone(), publishers });
            }
        }
        page.finish(None)
    }

    /// A service stays watched after a lookup, and DNS follows the JSON list of any name.
    fn has_subscribers(&self, id: &DataInfoId) -> bool {
        let exists = self.interests.publishers(id).is_some_and(|it| !it.is_empty());
        self.interests.projections_of(id).any(|it| exists || *it != Projection::Json)
    }

    fn failovers(&self, only: Option<&DataInfoId>, after: &PageCursor) -> ResultPage<FailoverRow> {
        let row = |service: &DataInfoId| {
            let (center, publishers) = self.failover_of(service)?;
            let publishers = only.map(|_| publishers.to_vec());
            Some(FailoverRow {
                service: service.clone(),
                center: center.clone(),
                publishers: publishers.unwrap_or_default(),
            })
        };
        if let Some(service) = only {
            return ResultPage::last(Vec::from_iter(row(service)));
        }
        let (first, _) = resume_point(after);
        let mut services = self.failed_over().map(|(it, _)| it).filter(|it| Some(*it) >= first);
        let rows = services.by_ref().take(limits::QUERY_ROWS_MAX).filter_map(row).collect();
        let next = services.next().cloned();
        let next = next.map(|data_info_id| PageCursor::Service { data_info_id, position: 0 });
        ResultPage { rows, next }
    }

    fn topics(&self, of: &[DataInfoId]) -> Vec<TopicKey> {
        let topics = of.iter().flat_map(|id| {
            let projections = self.interests.projections_of(id);
            projections.map(|projection| TopicKey {
                data_info_id: id.clone(),
                projection: projection.clone(),
            })
        });
        let topics = topics.filter(TopicKey::counts_subscribers);
        topics.take(limits::QUERY_SCAN_ENTRIES_MAX).collect()
    }
}

/// The service, and the position within it, at which a scan continues.
fn resume_point(after: &PageCursor) -> (Option<&DataInfoId>, u64) {
    match after {
        PageCursor::Service { data_info_id, position: start } => (Some(data_info_id), *start),
        _ => (None, 0),
    }
}
