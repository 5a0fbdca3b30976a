//! General-purpose containers, address keys and the memory budget.

pub mod address_key;
pub mod budget;
pub mod listing_memory;
pub mod networks;
pub mod sets;
pub mod tables;
pub mod transfer_memory;
