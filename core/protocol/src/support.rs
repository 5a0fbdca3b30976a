//! General-purpose containers, address keys and the memory budget.

pub mod address_key;
pub mod backoff;
pub mod budget;
pub mod listing_memory;
#[cfg(feature = "server")]
pub mod networks;
pub mod sets;
pub mod shared_body;
pub mod tables;
pub mod transfer_memory;
