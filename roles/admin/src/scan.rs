//! Reads the registry across the cluster. The console, the admin API, the Nacos catalog and the
//! service lists of clients are views of these rows.
//!
//! A node returns its rows in pages, so no message grows with the registry. A caller chooses what a
//! silent node means:
//!
//! | Scan | Reads | If a node is silent |
//! |---|---|---|
//! | [`NodeScan`] | Every node | Names it, and returns the other rows. Operators need them most during an outage |
//! | [`ServiceScan`] | One whole copy of each slot | Reads another copy, or fails. A client takes a missing service for a removed one |
//!
//! [`NameScan`] gives the names that a [`ServiceScan`] would find, from a sorted index if it can.

mod address;
mod budget;
pub(crate) mod directory;
mod names;
mod page;
pub(crate) mod registration;
pub(crate) mod rows;
mod search;
mod services;
pub(crate) mod stored;

pub(crate) use address::AddressSearch;
pub(crate) use budget::{Pacer, ResultBudget, core_failure, unavailable};
pub(crate) use names::{NameScan, ServiceKind, created};
pub(crate) use rows::ScanRow;
pub(crate) use search::NodeScan;
pub(crate) use services::{ServiceScan, has_all_slots, listed, remote_publishers};
