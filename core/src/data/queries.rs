//! Answers admin queries and metrics requests about a data shard. Long results are paginated.

mod leases;

use std::sync::Arc;

use rollcall_cluster::slots::StoredAmount;
use rollcall_cluster::stats::Stats;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::memory;
use rollcall_protocol::model::names::{DataInfoId, Name, RegisterId};
use rollcall_protocol::model::publisher::{Publisher, Publishers};

use super::Data;
use super::datum::Datum;
use super::state::ShardState;
use super::store::DatumStore;
use crate::limits;
use crate::query::{
    BusyRow, CoreCounts, DatumRow, ListedPublishers, PageBuilder, PageCursor, Query, QueryResult,
    ResultPage, Selection, SharedPublisher, contains_ignoring_case,
};

/// Selects a publisher of a service.
type PublisherFilter<'a> = dyn Fn(&DataInfoId, &Publisher) -> bool + 'a;

impl Data {
    /// Prepares the index that a query is about to use.
    pub fn index_for(&mut self, query: &Query) {
        match query {
            Query::Names(_) => _ = self.state.datums.update_directory(),
            Query::NameChanges(_) => self.state.datums.update_directory().start_log(),
            Query::Totals(query) => self.state.datums.update_counters(query.visibility),
            Query::Listed { data_info_id, address: Some(_), .. } => {
                self.state.datums.index_addresses(data_info_id)
            }
            _ => {}
        }
    }

    /// Answers a query about datums. Returns `None` for a query that belongs to the session role.
    pub fn answer(&self, query: &Query) -> Option<QueryResult> {
        let datums = &self.state.datums;
        Some(match query {
            Query::Datum { data_info_id } => {
                let datum = datums.get(data_info_id);
                QueryResult::Datum(datum.map(|datum| datum_row(data_info_id, datum)))
            }
            Query::Datums { after } => {
                QueryResult::Datums(datum_rows(&self.state, after, |_| true))
            }
            Query::Services { after } => {
                QueryResult::Datums(datum_rows(&self.state, after, |it| it.is_service))
            }
            Query::StoredPublishers { selection, after } => {
                QueryResult::Publishers(stored_publishers(datums, selection, after, &|_, _| true))
            }
            Query::Leases(selection, after) => {
                QueryResult::Publishers(self.leases(selection, after))
            }
            Query::Listed { data_info_id, address, metadata_bytes } => {
                QueryResult::Listed(self.listed(data_info_id, address.as_ref(), *metadata_bytes))
            }
            Query::Names(query) => {
                let page = datums.lookups().and_then(|it| it.directory.as_ref()?.page(query));
                QueryResult::Names(page.map(|it| self.with_pinned_names(it, query)))
            }
            Query::NameChanges(after) => QueryResult::NameChanges(
                datums.lookups().and_then(|it| it.directory.as_ref()?.changes(*after)),
            ),
            Query::Totals(query) => QueryResult::Totals(datums.totals(query)),
            Query::LackingSlots => {
                QueryResult::LackingSlots(self.cluster.as_ref().map(|it| it.lacking_slots()))
            }
            _ => return None,
        })
    }

    fn listed(
        &self,
        service: &DataInfoId,
        address: Option<&InstanceAddress>,
        metadata_bytes: usize,
    ) -> ListedPublishers {
        let mut listed = ListedPublishers {
            publishers: Vec::new(),
            is_complete: self.has_whole_slot(service),
            has_room: true,
        };
        let Some(datum) = self.datum(service) else {
            return listed;
        };
        let available = self.state.capacity.available_in_list(service);
        if address.is_none() && metadata_bytes > 0 {
            listed.has_room = datum.has_room(service, metadata_bytes, available);
            return listed;
        }
        let indexed =
            self.state.datums.lookups().and_then(|it| it.addresses.find(service, address?));
        let candidates: Option<Publishers> = indexed
            .map(|ids| ids.iter().filter_map(|id| datum.publishers().find(id).cloned()).collect());
        let mut values = 0;
        for publisher in candidates.as_ref().unwrap_or(datum.publishers()).iter() {
            let count = address.map(|address| address.count_in(publisher));
            if count != Some(0) {
                values += count.unwrap_or(0);
                listed.publishers.push(Arc::clone(publisher));
            }
        }
        let growth = values.saturating_mul(metadata_bytes);
        listed.has_room = growth == 0 || datum.has_room(service, growth, available);
        listed
    }

    /// The services with the most recent changes, among those whose dataId contains the given text.
    pub fn busiest(&self, now: Instant, name_part: &str) -> Vec<BusyRow> {
        let busy = self.state.recent_changes.busiest(now, &self.state.datums).into_iter();
        let matching = busy
            .filter(|it| it.datum.is_service && contains_ignoring_case(it.id.data_id(), name_part));
        let rows = matching
            .take(limits::BUSIEST_MAX)
            .map(|it| BusyRow { datum: datum_row(it.id, it.datum), changes_per_second: it.rate });
        rows.collect()
    }

    /// Fills in this shard's counts.
    pub fn count(&self, counts: &mut CoreCounts) {
        counts.publishers += self.served_lease_count();
        counts.datums = self.state.datums.service_count() as u64;
        counts.stored_publishers = self.state.stored.count as u64;
        counts.awaiting_publishers = self.awaited_count() as u64;
    }

    /// How much this shard stores.
    pub fn stored_amount(&self) -> StoredAmount {
        StoredAmount {
            services: self.state.datums.len() as u64,
            publishers: self.state.stored.count as u64,
        }
    }

    /// Refreshes the gauges, and returns all metrics.
    pub fn refresh_stats(&mut self) -> &Stats {
        let state = &mut self.state;
        let stats = &mut state.stats;
        stats.datums = state.datums.service_count() as u64;
        stats.stored_publishers = state.stored.count as u64;
        stats.memory_publishers = (state.stored.record_bytes()
            + state.stored.list_entry_bytes()
            + state.leases.bytes()) as u64;
        let replayed = state.replayed_removals.as_ref().map_or(0, |it| it.bytes());
        stats.memory_removals =
            (state.tombstones.bytes() + replayed + state.leases.dates.bytes()) as u64;
        stats.removals_forgotten_early = state.tombstones.evicted_early();
        stats.memory_services = (state.datums.len() * memory::SERVICE_BYTES) as u64;
        stats.memory_buffers = state.journal.pending_bytes() as u64;
        stats.queue_changes = state.outbox.changed.len() as u64;
        stats.publishers_awaiting = state.retention.awaited_count() as u64;
        let cluster = self.cluster.as_ref();
        // A cluster node charges them with everything else that it stores.
        let of_leases = state.leases.share.as_ref().map_or(0, |share| share.used());
        let charged = state.capacity.awaited_bytes() + of_leases;
        stats.published_bytes = cluster.map_or(charged as u64, |_| 0);
        stats.said_awaiting_copies = cluster.map_or(0, |it| it.unreplicated_count() as u64);
        stats.replicas_loading = cluster.map_or(0, |it| it.loading_replica_count() as u64);
        stats.journal_degraded = u64::from(state.journal.degraded_reason().is_some());
        stats.journal_written_bytes = state.journal.written_bytes();
        stats.journal_disk_bytes = state.journal.disk_bytes();
        stats.journal_live_bytes = state.journal.live_bytes();
        stats.journal_pending_bytes = state.journal.unwritten_bytes();
        stats
    }
}

fn datum_rows(
    state: &ShardState,
    after: &PageCursor,
    is_selected: fn(&Datum) -> bool,
) -> ResultPage<DatumRow> {
    let (start, _) = after.position();
    let mut page = PageBuilder::default();
    for (index, entry) in state.datums.entries_from(start) {
        if page.is_full() {
            return page.finish(Some(PageCursor::at(index)));
        }
        page.count_scanned();
        if let Some((id, datum)) = entry.filter(|(_, it)| is_selected(it)) {
            let is_listed_at_stop = state.pinned.as_ref().map(|it| it.may_have_listed(id, datum));
            page.add(DatumRow { is_listed_at_stop, ..datum_row(id, datum) });
        }
    }
    page.finish(None)
}

fn publishers_of(
    datums: &DatumStore,
    id: &DataInfoId,
    after: &PageCursor,
    filter: &PublisherFilter<'_>,
) -> ResultPage<SharedPublisher> {
    let mut page = PageBuilder::default();
    let datum = datums.get(id);
    let stopped = datum.map(|datum| {
        collect_publishers(id, datum, resume_point(after), &Selection::All, filter, &mut page)
    });
    match stopped {
        None | Some(Ok(())) => page.finish(None),
        Some(Err(last_returned)) => {
            page.finish(Some(PageCursor::Datum { position: 0, after: last_returned }))
        }
    }
}

fn stored_publishers(
    datums: &DatumStore,
    of: &Selection,
    after: &PageCursor,
    filter: &PublisherFilter<'_>,
) -> ResultPage<SharedPublisher> {
    if let Selection::DataInfoId(wanted) = of {
        return publishers_of(datums, wanted, after, filter);
    }
    let (start, _) = after.position();
    // The previous page may have ended inside a datum, so only the first datum resumes in the
    // middle.
    let mut resume_after = resume_point(after);
    let mut page = PageBuilder::default();
    for (index, entry) in datums.entries_from(start) {
        let resume_after = resume_after.take();
        if page.is_full() {
            return page.finish(Some(PageCursor::at(index)));
        }
        page.count_scanned();
        let Some((id, datum)) = entry else {
            continue;
        };
        if let Err(last_returned) =
            collect_publishers(id, datum, resume_after, of, filter, &mut page)
        {
            return page.finish(Some(PageCursor::Datum { position: index, after: last_returned }));
        }
    }
    page.finish(None)
}

fn datum_row(data_info_id: &DataInfoId, datum: &Datum) -> DatumRow {
    DatumRow {
        data_info_id: data_info_id.clone(),
        version: datum.version().wire(),
        publishers: datum.publishers().len() as u64,
        is_listed_at_stop: None,
    }
}

/// The last publisher returned of the datum at which the previous page ended.
fn resume_point(after: &PageCursor) -> Option<&(Name, RegisterId)> {
    match after {
        PageCursor::Datum { after: last_returned, .. } => last_returned.as_ref(),
        _ => None,
    }
}

/// Collects the matching publishers of a datum that follow `resume_after`. If the page fills up,
/// the error is the publisher after which the next page resumes.
fn collect_publishers(
    id: &DataInfoId,
    datum: &Datum,
    resume_after: Option<&(Name, RegisterId)>,
    of: &Selection,
    filter: &PublisherFilter<'_>,
    page: &mut PageBuilder<SharedPublisher>,
) -> Result<(), Option<(Name, RegisterId)>> {
    let mut last: Option<&Publisher> = None;
    for publisher in datum.publishers().iter_after(resume_after) {
        if page.is_full() {
            let last_returned =
                last.map(|last| (Name::clone(&last.zone), last.register_id.clone()));
            return Err(last_returned.or_else(|| resume_after.cloned()));
        }
        page.count_scanned();
        if filter(id, publisher) {
            page.add_selected(of, id, publisher);
        }
        last = Some(publisher);
    }
    Ok(())
}
