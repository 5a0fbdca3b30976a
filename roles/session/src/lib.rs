//! The session role: the protocol front ends that clients connect to.

pub(crate) mod apis;
pub(crate) mod bolt;
pub mod connections;
pub(crate) mod dns;
pub(crate) mod federation;
pub(crate) mod gateway;
pub(crate) mod http;
mod http_port;
pub(crate) mod nacos;
pub(crate) mod permissions;
