//! Persistent instances and service settings, which stay until a client removes them.
//!
//! ```text
//! request ──► any core ──► PersistentEditor ──► meta state ──► PersistentListing ──► list, probe
//!                       (control executor)  (every node)  (every home core)  (the slot's owner)
//! ```
//!
//! Each value records its [`Author`].

mod author;
mod change;
mod instances;
mod listing;
pub mod probes;
mod settings;
mod writer;

pub use author::Author;
pub(crate) use change::{InstanceChange, InstanceKey, RegisteredInstance};
pub use instances::unlisted_by;
pub(crate) use listing::{ListingCore, PersistentListing};
pub use listing::{ListingEffect, ListingOptions, Probe};
pub use writer::{PersistentEditor, PersistentUpdate, PersistentWrite, WriteStep};

#[cfg(test)]
mod tests;
