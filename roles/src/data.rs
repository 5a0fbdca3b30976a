//! The data role outside its state machine: journal recovery and the clock check at startup.

pub(crate) mod clock;
pub(crate) mod history;
pub(crate) mod recovery;
