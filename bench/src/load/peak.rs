//! The result of `peak`: one closed loop for each operation, and the medians of its rounds.

pub(crate) mod display;
pub(crate) mod summary;
