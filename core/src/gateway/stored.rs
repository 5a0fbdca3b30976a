//! Persistent instances and service settings, which stay until a client removes them.
//!
//! ```text
//! request ──► any core ──► StoredWriter ──► meta state ──► StoredListing ──► publish, probe
//!                          (control executor)  (every node)   (the instance's home node)
//! ```
//!
//! Each value records its [`Author`] in JSON fields that older releases ignore.

mod author;
mod homes;
mod instances;
mod listing;
mod settings;
mod writer;

pub use author::Author;
pub use homes::{StoredHomeCandidate, StoredHomes};
pub use listing::{ListingEffect, Probe, StoredListing};
pub use writer::{StoredChange, StoredWrite, StoredWriter, WriteStep};

#[cfg(test)]
mod tests;
