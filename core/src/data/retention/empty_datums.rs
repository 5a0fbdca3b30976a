//! The expiry of services without publishers. Their versions are remembered for a while, because
//! clients still hold lists of them and ignore any version that is not higher.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use crate::limits;
use crate::machine::Instant;
use crate::model::names::DataInfoId;

use crate::data::datum::Datum;
use crate::data::store::DatumStore;

/// The memory of an empty service apart from its name: the datum, its table entries and its entry
/// here.
const OVERHEAD_BYTES: usize = 320;

/// The empty datums by expiry time, each once.
#[derive(Debug, Default)]
pub(in crate::data) struct EmptyDatums {
    by_time: BTreeSet<(Instant, DataInfoId)>,
    bytes: usize,
}

impl EmptyDatums {
    /// The number of empty datums, and the size of their ids.
    pub(in crate::data) fn totals(&self) -> (usize, usize) {
        let count = self.by_time.len();
        (count, self.bytes - count * OVERHEAD_BYTES)
    }

    /// Restarts the datum's expiry if it is empty and was ever published, and cancels it otherwise.
    pub(in crate::data) fn schedule(
        &mut self,
        now: Instant,
        data_info_id: &DataInfoId,
        datum: &mut Datum,
    ) {
        self.cancel(data_info_id, datum);
        if datum.publishers().is_empty() && !datum.was_never_published() {
            let deadline = now + limits::EMPTY_DATUM_TTL;
            datum.expires_at = NonZeroU64::new(deadline.0);
            self.insert(deadline, data_info_id);
        }
    }

    pub(in crate::data) fn cancel(&mut self, data_info_id: &DataInfoId, datum: &mut Datum) {
        if let Some(deadline) = datum.expires_at.take() {
            self.remove(Instant(deadline.get()), data_info_id);
        }
    }

    /// The services that [`Self::drop_expired`] is about to look at because of their age.
    pub(in crate::data) fn expired(&self, now: Instant) -> impl Iterator<Item = &DataInfoId> {
        let entries = self.by_time.iter();
        let expired = entries.take_while(move |(deadline, _)| *deadline <= now);
        expired.map(|(_, data_info_id)| data_info_id)
    }

    /// Removes the expired datums that are not in use.
    pub(in crate::data) fn drop_expired(&mut self, now: Instant, datums: &mut DatumStore) {
        while let Some(data_info_id) = self.pop_due(now) {
            let Some(datum) = datums.get_mut(&data_info_id) else {
                continue;
            };
            datum.expires_at = None;
            if datum.can_be_dropped() {
                datums.remove(&data_info_id);
            }
        }
    }

    fn insert(&mut self, deadline: Instant, data_info_id: &DataInfoId) {
        if self.by_time.insert((deadline, data_info_id.clone())) {
            self.bytes += weight(data_info_id);
        }
    }

    fn remove(&mut self, deadline: Instant, data_info_id: &DataInfoId) {
        if self.by_time.remove(&(deadline, data_info_id.clone())) {
            self.bytes -= weight(data_info_id);
        }
    }

    pub(in crate::data) fn next_timeout(&self) -> Option<Instant> {
        self.by_time.first().map(|&(deadline, _)| deadline)
    }

    /// Takes the next datum to drop, if it has expired or all of them together take too much
    /// memory.
    fn pop_due(&mut self, now: Instant) -> Option<DataInfoId> {
        let is_expired = self.next_timeout()? <= now;
        if !is_expired && self.bytes <= limits::EMPTY_DATUMS_BYTES_MAX {
            return None;
        }
        let (_, data_info_id) = self.by_time.pop_first()?;
        self.bytes -= weight(&data_info_id);
        Some(data_info_id)
    }
}

fn weight(data_info_id: &DataInfoId) -> usize {
    OVERHEAD_BYTES + data_info_id.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: usize) -> DataInfoId {
        DataInfoId::new(&format!("{number:01000}"), "", "")
    }

    #[test]
    fn expired_datums_are_dropped_and_so_are_the_oldest_beyond_the_limit() {
        let mut empty_datums = EmptyDatums::default();
        let count = limits::EMPTY_DATUMS_BYTES_MAX / weight(&id(0));
        for number in 0..count + 2 {
            empty_datums.insert(Instant(10 + number as u64), &id(number));
        }

        empty_datums.remove(Instant(11), &id(1));
        assert_eq!(empty_datums.pop_due(Instant(5)), Some(id(0)));
        assert_eq!(empty_datums.pop_due(Instant(5)), None);
        assert_eq!(empty_datums.pop_due(Instant(12)), Some(id(2)));
        assert_eq!(empty_datums.pop_due(Instant(12)), None);
        assert_eq!(empty_datums.next_timeout(), Some(Instant(13)));
    }
}
