//! Published values that name an instance, for consumers that receive them as text.
//!
//! Such consumers have no field for health or for an operator's changes. So the text is edited,
//! and an instance that must get no calls is left out of the list.

mod address;
mod availability;
mod edits;

pub use address::InstanceAddress;
pub use availability::{Health, available, bytes_without_health, has_unavailable};
pub use edits::Edits;
