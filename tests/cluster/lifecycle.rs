//! One process: its start, its load, its data directory and its end.

mod admission;
mod backup_round_trip;
mod drain;
mod io_uring_features;
mod journal;
mod limits;
mod releases;
mod restart;
mod runtime;
mod stalls;
mod start;
