//! What is true: the protocol and the decisions of a service registry, as pure functions of (state, now, event).
//!
//! No socket, no clock, no randomness and no `async` in here. The modules stand in reading order: the shape of a machine and
//! the words it uses, the wire, what is stored and said about it, and the machines themselves.
#![forbid(unsafe_code)]

pub mod budget;
pub mod limits;
pub mod machine;
pub mod names;
pub mod sets;
pub mod slots;
pub mod tables;
pub mod version;

pub mod bolt;
pub mod dns;
pub mod hessian;
pub mod message;
pub mod nacos;
pub mod plain;

pub mod link;

pub mod access;
pub mod centers;
pub mod client;
pub mod clients;
pub mod exchange;
pub mod publisher;

pub mod copy;
pub mod declare;
pub mod digest;
pub mod fence;
pub mod parcel;

mod edit;
mod memory;
mod tombstones;

pub mod data;
pub mod meta;
pub mod session;

pub mod query;
pub mod stats;
