//! Sends gRPC clients to other nodes.

use rollcall_core::gateway::answers;
use rollcall_core::limits;
use rollcall_core::model::names::ConnectId;
use rollcall_core::protocol::nacos::response;
use rollcall_core::protocol::nacos::sdk::Sdk;
use rollcall_io::net::{CloseReason, SocketEndedBy};

use super::Nacos;

impl Nacos {
    /// The SDK of a connection, if it is a gRPC connection.
    pub fn sdk_of(&self, id: ConnectId) -> Option<Sdk> {
        self.gateway.grpc_client(id).map(|it| it.sdk.get())
    }

    /// Makes a client reconnect, to `host:port` if that is given. A client that ignores the
    /// redirect is disconnected shortly afterwards.
    pub fn send_away(&self, id: ConnectId, to: Option<&str>) {
        let Some(client) = self.gateway.grpc_client(id) else {
            return;
        };
        let is_notified = answers::notifies_before_move(client.sdk.get())
            && self.gateway.notify_all_config_listens(&client);
        let delay = match to.and_then(|it| it.rsplit_once(':')) {
            Some((host, port)) => {
                client.outbox.send(response::reset(host, port), None);
                limits::NACOS_PROBE_TIMEOUT
            }
            None if is_notified => limits::NACOS_CLOSE_DELAY,
            None => {
                return self.gateway.close(id, SocketEndedBy::Us(CloseReason::Drain));
            }
        };
        self.gateway.update(|table| table.close_after(id, delay));
    }
}
