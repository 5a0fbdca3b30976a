//! The expiry of services without publishers. Their versions are remembered for a while, because
//! clients still hold lists of them and ignore any version that is not higher.

use std::collections::BTreeSet;

use crate::limits;
use crate::machine::Instant;
use crate::model::names::DataInfoId;

use crate::data::datum::Datum;
use crate::data::datums::DatumStore;

/// The memory of an empty service apart from its name: the datum, its table entries and its entry
/// here.
const OVERHEAD_BYTES: usize = 320;

/// The empty datums by expiry time, each once.
#[derive(Debug, Default)]
pub(in crate::data) struct Emptied {
    by_time: BTreeSet<(Instant, DataInfoId)>,
    bytes: usize,
}

impl Emptied {
    /// Restarts the datum's expiry if it is empty and was ever published, and cancels it otherwise.
    pub(in crate::data) fn schedule(
        &mut self,
        now: Instant,
        data_info_id: &DataInfoId,
        datum: &mut Datum,
    ) {
        self.cancel(data_info_id, datum);
        if datum.publishers().is_empty() && !datum.was_never_published() {
            let until = now + limits::EMPTY_DATUM_KEPT;
            datum.kept_until = Some(until);
            self.insert(until, data_info_id);
        }
    }

    pub(in crate::data) fn cancel(&mut self, data_info_id: &DataInfoId, datum: &mut Datum) {
        if let Some(until) = datum.kept_until.take() {
            self.remove(until, data_info_id);
        }
    }

    /// Removes the expired datums that are not in use.
    pub(in crate::data) fn forget_due(&mut self, now: Instant, datums: &mut DatumStore) {
        while let Some(data_info_id) = self.pop_due(now) {
            let Some(datum) = datums.get_mut(&data_info_id) else {
                continue;
            };
            datum.kept_until = None;
            if datum.is_forgettable() {
                datums.remove(&data_info_id);
            }
        }
    }

    fn insert(&mut self, until: Instant, data_info_id: &DataInfoId) {
        if self.by_time.insert((until, data_info_id.clone())) {
            self.bytes += weight(data_info_id);
        }
    }

    fn remove(&mut self, until: Instant, data_info_id: &DataInfoId) {
        if self.by_time.remove(&(until, data_info_id.clone())) {
            self.bytes -= weight(data_info_id);
        }
    }

    pub(in crate::data) fn next_timeout(&self) -> Option<Instant> {
        self.by_time.first().map(|&(until, _)| until)
    }

    /// Takes the next datum to drop, if it has expired or all of them together take too much
    /// memory.
    fn pop_due(&mut self, now: Instant) -> Option<DataInfoId> {
        let is_over = self.next_timeout()? <= now;
        if !is_over && self.bytes <= limits::EMPTY_DATUMS_BYTES_MAX {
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
    fn those_that_are_over_go_and_then_the_oldest_beyond_the_bound() {
        let mut emptied = Emptied::default();
        let count = limits::EMPTY_DATUMS_BYTES_MAX / weight(&id(0));
        for number in 0..count + 2 {
            emptied.insert(Instant(10 + number as u64), &id(number));
        }

        emptied.remove(Instant(11), &id(1));
        assert_eq!(emptied.pop_due(Instant(5)), Some(id(0)));
        assert_eq!(emptied.pop_due(Instant(5)), None);
        assert_eq!(emptied.pop_due(Instant(12)), Some(id(2)));
        assert_eq!(emptied.pop_due(Instant(12)), None);
        assert_eq!(emptied.next_timeout(), Some(Instant(13)));
    }
}
