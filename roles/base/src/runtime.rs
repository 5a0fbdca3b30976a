//! Process-wide services that every role uses: logging, TLS, host checks and messages between cores.

pub mod admin_client;
pub mod change_trace;
pub mod client_move;
pub mod config_feed;
pub mod exit;
pub mod host;
pub mod keys;
pub mod log;
pub mod memory_shares;
pub mod messages;
mod nacos_tokens;
pub mod near_matches;
pub mod node_guard;
pub mod passwords;
pub mod port_hint;
pub mod printable;
pub mod release;
pub mod systemd;
pub mod tls;
