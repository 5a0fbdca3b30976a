//! The check of a config entry's syntax, and the thread on which such work runs.

pub mod background;
pub mod syntax;
