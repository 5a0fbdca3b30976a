//! Reads the registry across the cluster. The console, the admin API, the Nacos catalog and the
//! service lists of clients are views of these rows.
//!
//! `ClusterScan` requests the rows in pages, so no message grows with the registry. A view chooses
//! the query, and what a silent node means:
//!
//! | View | Reads | If a node is silent |
//! |---|---|---|
//! | `search_rows` | Every node | Names it, and returns the other rows. Operators need them most during an outage |
//! | `ServiceScan`, [`paged_publishers`] | One whole copy of each slot | Reads another copy, or fails. A client takes a missing service for a removed one |
//! | `NameScan`, [`totals`] | The sorted index or the counters of such a copy | Reads another copy, or falls back to a `ServiceScan` |

mod budget;
mod cluster;
pub(crate) mod directory;
pub mod name_changes;
mod names;
mod page;
pub mod registration;
pub mod rows;
mod search;
mod services;
pub mod stored;
pub mod totals;

pub use budget::ResultBudget;
pub(crate) use budget::{Pacer, core_failure, unavailable};
pub(crate) use cluster::ClusterScan;
pub(crate) use names::{NameScan, ServiceKind};
pub(crate) use rows::ScanRow;
pub(crate) use search::search_rows;
pub(crate) use services::{ServiceScan, has_all_slots};
pub use services::{listed, paged_publishers};

#[cfg(test)]
mod tests;
