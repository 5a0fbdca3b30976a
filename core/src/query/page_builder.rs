//! Builds one page of a query result, and limits both its size and the work of finding its rows.

use std::sync::Arc;

use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;

use super::{
    ConfiguratorRow, ConnectionRow, DataInfoIdRow, DatumRow, PageCursor, RegistrationRow,
    ResultPage, Selection, SharedPublisher, SubscribedRow, SubscriberRow,
};
use crate::limits;

/// A page under construction.
///
/// The caller checks `is_full` before each entry, and makes that entry the start of the next page
/// if so. Every page therefore advances by at least one entry, however large it is.
#[derive(Debug)]
pub(crate) struct PageBuilder<T> {
    rows: Vec<T>,
    bytes: usize,
    scanned: usize,
}

impl<T> Default for PageBuilder<T> {
    fn default() -> Self {
        Self { rows: Vec::new(), bytes: 0, scanned: 0 }
    }
}

impl<T: RowSize> PageBuilder<T> {
    pub(crate) fn is_full(&self) -> bool {
        self.rows.len() >= T::ROWS_MAX
            || self.bytes >= limits::QUERY_SLICE_BYTES_MAX
            || self.scanned >= limits::QUERY_SCAN_ENTRIES_MAX
    }

    /// Counts one scanned position, occupied or not.
    pub(crate) fn count_scanned(&mut self) {
        self.scanned += 1;
    }

    pub(crate) fn add(&mut self, row: T) {
        self.bytes += row.bytes();
        self.rows.push(row);
    }

    /// Finishes the page. The following page starts at `next`.
    pub(crate) fn finish(self, next: Option<PageCursor>) -> ResultPage<T> {
        let Self { rows, .. } = self;
        ResultPage { rows, next }
    }
}

impl PageBuilder<SharedPublisher> {
    /// Adds a publisher if the selection admits it.
    pub(crate) fn add_selected(
        &mut self,
        of: &Selection,
        id: &DataInfoId,
        publisher: &Arc<Publisher>,
    ) {
        let is_selected = match of {
            Selection::Address(search) => {
                // Values that are only searched take time too.
                self.bytes += publisher.boxes.bytes().len();
                search.matches_publisher(publisher)
            }
            _ => of.includes_peer(publisher.address.into()),
        };
        if is_selected {
            self.add(SharedPublisher {
                data_info_id: id.clone(),
                publisher: Arc::clone(publisher),
            });
        }
    }
}

/// The size of a row, for the byte limit of a page.
pub(crate) trait RowSize {
    /// The rows of one page. For a row of an id and a few numbers, the other limits of a page suffice.
    const ROWS_MAX: usize = limits::QUERY_ROWS_MAX;

    /// The approximate number of bytes of text.
    fn bytes(&self) -> usize;
}

impl RowSize for SharedPublisher {
    fn bytes(&self) -> usize {
        let texts = self.publisher.boxes.bytes().len();
        self.data_info_id.len() + texts + self.publisher.zone.len() + self.publisher.app.len()
    }
}

impl RowSize for RegistrationRow {
    fn bytes(&self) -> usize {
        let names = [&self.zone, &self.app, &self.process_id];
        let names = names.into_iter().flatten().map(|name| name.len());
        self.data_info_id.len() + names.sum::<usize>()
    }
}

impl RowSize for SubscriberRow {
    fn bytes(&self) -> usize {
        self.registration.bytes()
    }
}

impl RowSize for SubscribedRow {
    const ROWS_MAX: usize = limits::QUERY_SCAN_ENTRIES_MAX;

    fn bytes(&self) -> usize {
        self.data_info_id.len()
    }
}

impl RowSize for ConfiguratorRow {
    fn bytes(&self) -> usize {
        self.registration.bytes()
    }
}

impl RowSize for DataInfoIdRow {
    fn bytes(&self) -> usize {
        self.data_info_id.len()
    }
}

impl RowSize for DatumRow {
    const ROWS_MAX: usize = limits::QUERY_SCAN_ENTRIES_MAX;

    fn bytes(&self) -> usize {
        self.data_info_id.len()
    }
}

impl RowSize for ConnectionRow {
    fn bytes(&self) -> usize {
        let labels = self.client_info.labels.iter();
        let labels: usize = labels.map(|(name, value)| name.len() + value.len()).sum();
        self.app.as_ref().map_or(0, |app| app.len()) + labels
    }
}
