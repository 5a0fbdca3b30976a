//! What the scenarios share: clients, the server under test, and measurement.

pub(crate) mod clients;
pub(crate) mod crowd;
pub(crate) mod host;
pub(crate) mod interrupt;
pub(crate) mod kind;
pub(crate) mod meter;
pub(crate) mod network;
pub(crate) mod options;
pub(crate) mod peer_server;
pub(crate) mod process;
pub(crate) mod progress;
pub(crate) mod request_load;
pub(crate) mod resends;
pub(crate) mod steal;
pub(crate) mod target;
pub(crate) mod timeline;
pub(crate) mod tls;
pub(crate) mod wire;
