//! The codecs of the client protocols, and the types and encodings under them. A codec converts
//! between bytes and messages, and keeps no registry state.
//!
//! This is the lowest crate. It may use no other Rollcall crate, and no socket, clock or randomness.
//! Without the feature `server`, it has only the codecs that a Bolt client needs.
#![forbid(unsafe_code)]

// The codecs of clients and servers.
pub mod bolt;
pub mod http;
pub mod sofa;

// The codecs of servers.
#[cfg(feature = "server")]
pub mod dns;
#[cfg(feature = "server")]
pub mod grpc;
#[cfg(feature = "server")]
pub mod instance_text;
#[cfg(feature = "server")]
pub mod json;
#[cfg(feature = "server")]
pub mod list_size;
#[cfg(feature = "server")]
pub mod nacos;
#[cfg(feature = "server")]
pub mod proxy;
#[cfg(feature = "server")]
pub mod refusal;

// What the codecs and all higher crates share.
pub mod encoding;
pub mod limits;
pub mod machine;
pub mod message;
pub mod model;
pub mod support;
