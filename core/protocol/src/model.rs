//! The domain types: names, versions, publishers and tombstones.
#![warn(missing_docs)]

pub mod boxes;
pub mod caller;
pub mod clients;
pub mod closing;
pub mod disk;
pub mod lifetime;
pub mod listeners;
pub mod memory;
pub mod names;
pub mod probe;
pub mod proof;
pub mod publisher;
pub mod replacement;
pub mod tombstones;
pub mod traffic;
pub mod version;
