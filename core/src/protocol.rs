//! Codecs for the client protocols. They convert between bytes and messages and keep no registry state.

pub mod bolt;
pub mod dns;
pub mod grpc;
pub mod http;
pub mod instance_text;
pub mod json;
pub(crate) mod list_size;
pub mod nacos;
pub mod proxy;
pub mod sofa;
