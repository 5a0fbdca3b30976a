//! The data role outside its state machine: journal recovery and the history files.

pub mod history;
pub mod recovery;
