//! The history of changes: which instance joined or left a list, when, and why.
//!
//! An owner records each change that it makes, and a replica each change that it applies, so no
//! history travels between nodes or with a slot. A query merges what all nodes hold.
//!
//! ```text
//! Recorder ──► Block ──► frame in a file ──► Search ──► merge
//! data core              writer thread       query      any node
//! ```
//!
//! An owner records a change only once its first replica has it, except for updates over Bolt. Later entries wait
//! in memory behind such a change, up to 8 MiB per core. The lists of an isolated node are not recorded.

mod block;
mod cause;
mod entry;
mod frame;
mod hints;
mod record;
mod recorder;
mod search;

pub use block::{Block, BlockPool, Series};
pub use cause::Cause;
pub use entry::{AddressFilter, Change, HistoryEntry, HistoryFilter, Note, OperatorCommand};
pub use frame::{frame_header, frame_payloads};
pub use hints::CauseHint;
pub use hints::{CauseHints, HintKind};
pub use record::ListEvent;
pub use record::entries_in;
pub use recorder::{Recorder, SlotOwners};
pub use search::{HistoryPage, Search, ServiceSelector};

#[cfg(test)]
mod tests;
