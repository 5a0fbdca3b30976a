//! Counts and reports the virtual connections together with those of Bolt.

use rollcall_core::virtual_connections::ConnectionChange;

use super::ClientHandler;

impl ClientHandler {
    /// Records the start or the end of a connection.
    pub fn on_connection_change(&mut self, change: ConnectionChange) {
        match change {
            ConnectionChange::Opened(id, peer, local) => {
                for listener in &mut self.listeners {
                    listener.connected(id, peer, local);
                }
            }
            ConnectionChange::Closed(id, ended_by) => {
                self.count_closed(ended_by);
                for listener in &mut self.listeners {
                    listener.disconnected(id, ended_by);
                }
            }
        }
    }
}
