//! The request for one page of a cluster-wide listing.

use rollcall_core::query::PageCursor;
use serde::{Deserialize, Serialize};

/// Asks a node for the next matching rows of one of its tables.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScanRequest {
    pub table: ScanTable,
    pub filter: RowFilter,
    pub from: ScanPosition,
}

/// A table that every core has a part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScanTable {
    /// The services that the node stores.
    Datums,
    /// The number of the node's subscribers of each service.
    Subscribed,
    /// The publishers in the lists that the node stores.
    Listed,
    /// The publishers of the node's clients.
    Publishers,
    Subscribers,
    Watchers,
    Connections,
}

/// Selects rows. An empty field matches everything.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RowFilter {
    /// A case-insensitive substring of the service name.
    pub named: String,
    /// The address of a client, or one that it has published.
    pub address: String,
}

/// Where a page starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanPosition {
    pub core: u16,
    pub after: PageCursor,
}
