//! Prepares the text that commands, the console and the log show to people.

pub mod near_matches;
pub mod printable;
