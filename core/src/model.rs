//! The domain types: names, versions, publishers and tombstones.

pub mod boxes;
pub mod clients;
pub mod closing;
pub mod lifetime;
pub mod listeners;
pub(crate) mod memory;
pub mod names;
pub mod publisher;
pub(crate) mod replacement;
pub(crate) mod tombstones;
pub mod traffic;
pub mod version;
