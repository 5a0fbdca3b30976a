//! Codecs for the client protocols. They convert between bytes and messages and keep no registry state.

pub mod bolt;
pub mod dns;
pub mod grpc;
pub mod http;
pub mod json;
pub mod nacos;
pub mod sofa;
