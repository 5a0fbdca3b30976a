//! General-purpose containers and the memory budget.

pub mod budget;
pub mod sets;
pub mod tables;
