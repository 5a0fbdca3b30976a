//! What each client protocol accepts and returns.

mod bad_input;
mod dns;
mod grpc;
mod http;
mod metadata;
mod nacos;
mod nacos_tools;
mod rust_client;
mod sofa_operators;
mod strings;
mod v1_api;
