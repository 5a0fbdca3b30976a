//! Callbacks for client connects and disconnects.
//!
//! A listener lives on one core and is called there between two frames. It must not block, and it
//! must pass data to other threads by message. The connection log is one listener; a program that
//! embeds the node can add its own.

use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::{ConnectId, CoreId};

/// Observes the client connections of one core: once when each opens, once when it ends.
pub trait ConnectionListener {
    /// A client connected to this node's address `local`.
    fn connected(&mut self, connect_id: ConnectId, peer: SocketAddr, local: SocketAddr);

    /// The connection ended, and all its requests have been handled.
    fn disconnected(&mut self, connect_id: ConnectId, ended_by: SocketEndedBy);
}

/// Creates the listeners of a core, on that core's thread.
pub type MakeListeners = Arc<dyn Fn(CoreId) -> Vec<Box<dyn ConnectionListener>> + Send + Sync>;

/// Logs connections: ordinary opens and closes at `debug`, closes that the server forced at `info`.
#[derive(Debug)]
pub struct ConnectionLog;

impl ConnectionListener for ConnectionLog {
    fn connected(&mut self, connect_id: ConnectId, peer: SocketAddr, local: SocketAddr) {
        tracing::debug!(target: "rollcall::connections", connection = %connect_id, %peer, %local, "client connected");
    }

    fn disconnected(&mut self, connect_id: ConnectId, ended_by: SocketEndedBy) {
        match ended_by {
            // Bad frames are logged per address elsewhere, not per connection.
            SocketEndedBy::Us(reason)
                if !matches!(reason, CloseReason::Drain | CloseReason::BadFrame) =>
            {
                tracing::info!(target: "rollcall::connections", connection = %connect_id, ?reason, "client connection closed by the server");
            }
            ended_by => {
                let ended_by = match ended_by {
                    SocketEndedBy::Peer
                    | SocketEndedBy::Unreachable
                    | SocketEndedBy::PeerDuringStall => "client",
                    SocketEndedBy::Silent => "idle timeout",
                    SocketEndedBy::Operator => "operator",
                    SocketEndedBy::Us(CloseReason::Drain) => "drain",
                    SocketEndedBy::Us(_) => "invalid frame",
                };
                tracing::debug!(target: "rollcall::connections", connection = %connect_id, ended_by, "client disconnected");
            }
        }
    }
}
