//! Answers admin queries and metrics requests about a data shard. Long results are paginated.

use std::sync::Arc;

use crate::limits;
use crate::machine::Instant;
use crate::model::memory;
use crate::model::names::{DataInfoId, Name, RegisterId};
use crate::model::publisher::Publisher;
use crate::query::{
    Answer, BusyRow, Counts, Cursor, DatumRow, Gathered, HeldPublisher, Query, Selection, Slice,
    contains,
};
use crate::stats::Stats;

use super::Data;
use super::datum::Datum;
use super::datums::DatumStore;

impl Data {
    /// Answers a query about datums. Returns `None` for a query that belongs to the session role.
    pub fn answer(&self, query: &Query) -> Option<Answer> {
        let datums = &self.state.datums;
        Some(match query {
            Query::Datum { data_info_id } => {
                let datum = datums.get(data_info_id);
                Answer::Datum(datum.map(|datum| datum_row(data_info_id, datum)))
            }
            Query::Datums { after } => Answer::Datums(datum_rows(datums, after)),
            Query::StoredPublishers { of, after } => Answer::Publishers(match of {
                Selection::DataInfoId(wanted) => publishers_of(datums, wanted, after),
                Selection::All | Selection::Connections(_) => stored_publishers(datums, of, after),
            }),
            _ => return None,
        })
    }

    /// The services with the most recent changes, among those whose dataId contains the given text.
    pub fn busiest(&self, now: Instant, named: &str) -> Vec<BusyRow> {
        let busy = self
            .state
            .recent_changes
            .busiest(now, &self.state.datums)
            .into_iter();
        let meant = busy.filter(|it| contains(it.id.data_id(), named));
        let rows = meant.take(limits::BUSIEST_MAX).map(|it| BusyRow {
            datum: datum_row(it.id, it.datum),
            changes_per_second: it.rate,
        });
        rows.collect()
    }

    /// Fills in this shard's counts.
    pub fn count(&self, counts: &mut Counts) {
        counts.datums = self.state.datums.len() as u64;
        counts.stored_publishers = self.state.stored.count as u64;
        counts.awaiting_publishers = self.awaiting() as u64;
    }

    /// Refreshes the gauges, and returns all metrics.
    pub fn gauge(&mut self) -> &Stats {
        let state = &mut self.state;
        let stats = &mut state.stats;
        stats.datums = state.datums.len() as u64;
        stats.stored_publishers = state.stored.count as u64;
        stats.memory_publishers =
            (state.stored.record_bytes() + state.stored.listed_bytes()) as u64;
        stats.memory_removals = state.tombstones.bytes() as u64;
        stats.removals_forgotten_early = state.tombstones.forgotten_early();
        stats.memory_services = (state.datums.len() * memory::SERVICE_BYTES) as u64;
        stats.memory_buffers = state.journal.pending_bytes() as u64;
        stats.queue_changes = state.outbox.changed.len() as u64;
        stats.publishers_awaiting = state.retention.awaited_count() as u64;
        let cluster = self.cluster.as_ref();
        stats.said_awaiting_copies = cluster.map_or(0, |it| it.unreplicated_count() as u64);
        stats.journal_degraded = u64::from(state.journal.trouble().is_some());
        stats.journal_written_bytes = state.journal.written_bytes();
        stats.journal_disk_bytes = state.journal.disk_bytes();
        stats.journal_live_bytes = state.journal.live_bytes();
        stats.journal_pending_bytes = state.journal.pending_bytes() as u64;
        stats
    }
}

fn datum_rows(datums: &DatumStore, after: &Cursor) -> Slice<DatumRow> {
    let (start, _) = after.place();
    let mut gathered = Gathered::default();
    for (place, held) in datums.places_from(start) {
        if gathered.is_full() {
            return gathered.until(Some(Cursor::at(place)));
        }
        gathered.look();
        if let Some((id, datum)) = held {
            gathered.add(datum_row(id, datum));
        }
    }
    gathered.until(None)
}

fn publishers_of(datums: &DatumStore, id: &DataInfoId, after: &Cursor) -> Slice<HeldPublisher> {
    let mut gathered = Gathered::default();
    let datum = datums.get(id);
    let stopped = datum.map(|datum| {
        let all = |_: &Publisher| true;
        gather(id, datum, told_of(after), all, &mut gathered)
    });
    match stopped {
        None | Some(Ok(())) => gathered.until(None),
        Some(Err(behind)) => gathered.until(Some(Cursor::Datum { place: 0, behind })),
    }
}

fn stored_publishers(datums: &DatumStore, of: &Selection, after: &Cursor) -> Slice<HeldPublisher> {
    let (start, _) = after.place();
    // Only the datum at which the previous page ended is partly returned already.
    let mut told = told_of(after);
    let mut gathered = Gathered::default();
    for (place, held) in datums.places_from(start) {
        let told = told.take();
        if gathered.is_full() {
            return gathered.until(Some(Cursor::at(place)));
        }
        gathered.look();
        let Some((id, datum)) = held else {
            continue;
        };
        let is_meant = |publisher: &Publisher| of.means_peer(publisher.address.into());
        if let Err(behind) = gather(id, datum, told, is_meant, &mut gathered) {
            return gathered.until(Some(Cursor::Datum { place, behind }));
        }
    }
    gathered.until(None)
}

fn datum_row(data_info_id: &DataInfoId, datum: &Datum) -> DatumRow {
    DatumRow {
        data_info_id: data_info_id.clone(),
        version: datum.version().wire(),
        publishers: datum.publishers().len() as u64,
    }
}

/// The last publisher returned of the datum at which the previous page ended.
fn told_of(after: &Cursor) -> Option<&(Name, RegisterId)> {
    match after {
        Cursor::Datum { behind, .. } => behind.as_ref(),
        _ => None,
    }
}

/// Collects the matching publishers of a datum that follow `resume_after`. If the page fills up,
/// the error is the publisher after which the next page resumes.
fn gather(
    id: &DataInfoId,
    datum: &Datum,
    told: Option<&(Name, RegisterId)>,
    is_meant: impl Fn(&Publisher) -> bool,
    gathered: &mut Gathered<HeldPublisher>,
) -> Result<(), Option<(Name, RegisterId)>> {
    let mut last: Option<&Publisher> = None;
    for publisher in datum.publishers().behind(told) {
        if gathered.is_full() {
            let behind = last.map(|last| (Name::clone(&last.zone), last.register_id.clone()));
            return Err(behind.or_else(|| told.cloned()));
        }
        gathered.look();
        if is_meant(publisher) {
            gathered.add(HeldPublisher {
                data_info_id: id.clone(),
                publisher: Arc::clone(publisher),
            });
        }
        last = Some(publisher);
    }
    Ok(())
}
