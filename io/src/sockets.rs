//! Sockets outside the connection table of a core: UDP, outbound TCP, and connections to other servers.

pub mod datagrams;
pub(crate) mod peer_socket;
pub(crate) mod stream;
pub mod tcp_client;
pub mod udp_server;
