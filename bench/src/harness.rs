//! What the scenarios share: clients, the server under test, and measurement.

pub(crate) mod clients;
pub(crate) mod endpoint;
pub(crate) mod host;
pub(crate) mod instructions;
pub(crate) mod interrupt;
pub(crate) mod kind;
pub(crate) mod link_proxy;
pub(crate) mod meter;
pub(crate) mod netns;
pub(crate) mod options;
pub(crate) mod passive_clients;
pub(crate) mod peer_server;
pub(crate) mod process;
pub(crate) mod progress;
pub(crate) mod request_load;
pub(crate) mod retries;
pub(crate) mod steal_time;
pub(crate) mod target;
pub(crate) mod timeline;
pub(crate) mod tls;
pub(crate) mod wire;
