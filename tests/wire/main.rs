//! Tests the wire formats against recordings of the Java and Node implementations, and against
//! hostile input.
//!
//! The recordings are in `tests/golden`. `ROLLCALL_GOLDEN` selects another directory with the same
//! layout.
#![expect(clippy::unwrap_used, reason = "a test that unwraps nothing has failed, and says where")]

mod allocation;
mod dns;
mod form;
mod formats;
mod frames;
mod golden;
mod hashes;
mod hostile;
mod messages;
mod mutations;
mod properties;
mod values;

#[path = "../fuzz/src/lib.rs"]
#[expect(unreachable_pub, reason = "the file is a library of its own for the fuzz targets")]
mod entry_points;
