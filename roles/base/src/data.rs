//! The data role outside its state machine: journal recovery and the history files.

pub(crate) mod history;
pub(crate) mod recovery;
