//! Builds one page of a query result, and limits both its size and the work of finding its rows.

use super::{
    ConfiguratorRow, ConnectionRow, Cursor, DataInfoIdRow, DatumRow, HeldPublisher,
    RegistrationRow, Slice, SubscribedRow, SubscriberRow,
};
use crate::limits;

/// A page under construction.
///
/// The caller checks `is_full` before each entry, and makes that entry the start of the next page
/// if so. Every page therefore advances by at least one entry, however large it is.
#[derive(Debug)]
pub(crate) struct Gathered<T> {
    rows: Vec<T>,
    bytes: usize,
    looked_at: usize,
}

impl<T> Default for Gathered<T> {
    fn default() -> Self {
        Self {
            rows: Vec::new(),
            bytes: 0,
            looked_at: 0,
        }
    }
}

impl<T: Weigh> Gathered<T> {
    pub(crate) fn is_full(&self) -> bool {
        self.rows.len() >= limits::QUERY_ROWS_MAX
            || self.bytes >= limits::QUERY_SLICE_BYTES_MAX
            || self.looked_at >= limits::QUERY_LOOKS_MAX
    }

    /// Counts one scanned position, occupied or not.
    pub(crate) fn look(&mut self) {
        self.looked_at += 1;
    }

    pub(crate) fn add(&mut self, row: T) {
        self.bytes += row.bytes();
        self.rows.push(row);
    }

    /// Finishes the page. The following page starts at `next`.
    pub(crate) fn until(self, next: Option<Cursor>) -> Slice<T> {
        let Self { rows, .. } = self;
        Slice { rows, next }
    }
}

/// The size of a row, for the byte limit of a page.
pub(crate) trait Weigh {
    /// The approximate number of bytes of text.
    fn bytes(&self) -> usize;
}

impl Weigh for HeldPublisher {
    fn bytes(&self) -> usize {
        let texts = self.publisher.boxes.bytes().len();
        self.data_info_id.len() + texts + self.publisher.zone.len() + self.publisher.app.len()
    }
}

impl Weigh for RegistrationRow {
    fn bytes(&self) -> usize {
        let names = [&self.zone, &self.app, &self.process_id];
        let names = names.into_iter().flatten().map(|name| name.len());
        self.data_info_id.len() + names.sum::<usize>()
    }
}

impl Weigh for SubscriberRow {
    fn bytes(&self) -> usize {
        self.registration.bytes()
    }
}

impl Weigh for SubscribedRow {
    fn bytes(&self) -> usize {
        self.data_info_id.len()
    }
}

impl Weigh for ConfiguratorRow {
    fn bytes(&self) -> usize {
        self.registration.bytes()
    }
}

impl Weigh for DataInfoIdRow {
    fn bytes(&self) -> usize {
        self.data_info_id.len()
    }
}

impl Weigh for DatumRow {
    fn bytes(&self) -> usize {
        self.data_info_id.len()
    }
}

impl Weigh for ConnectionRow {
    fn bytes(&self) -> usize {
        let labels = self.told.labels.iter();
        let labels: usize = labels.map(|(name, value)| name.len() + value.len()).sum();
        self.app.as_ref().map_or(0, |app| app.len()) + labels
    }
}
