//! A ramp: finds the highest rate of one operation that a cluster sustains, overloads it, and times its recovery.
//!
//! ```text
//! search ──steps──► pacer ──► clients ──► slices ──outcomes──► summary ──► display
//!    ▲                                                │
//!    └────────────────────────────────────────────────┘
//! ```

pub(super) mod display;
pub(super) mod search;
pub(super) mod slices;
pub(super) mod step;
pub(super) mod summary;
#[cfg(test)]
mod tests;
pub(super) mod topics;
