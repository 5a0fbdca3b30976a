//! Process-wide services that every role uses: logging, TLS, host checks and messages between cores.

pub mod admin_client;
pub(crate) mod change_trace;
pub(crate) mod client_move;
pub mod exit;
pub mod host;
pub(crate) mod keys;
pub mod log;
pub(crate) mod memory_shares;
pub(crate) mod messages;
pub(crate) mod node_guard;
pub(crate) mod port_hint;
pub(crate) mod printable;
pub(crate) mod release;
pub mod systemd;
pub(crate) mod tls;
