//! Admits gRPC connections. A client names its application in a setup request on its stream, and
//! no call is served before that request has passed the application's limit.

use rollcall_cluster::admission::RequestSource;
use rollcall_core::access::Protocol;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::nacos::response;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::Nacos;
use crate::gateway::GrpcClient;

impl Nacos {
    /// Counts a connection toward the limit of its application, or resets it. A connection counts
    /// once, however often it is set up.
    pub(super) fn admit(&self, connection: &GrpcClient, app: &str) -> bool {
        if connection.app_permit.borrow().is_some() {
            return true;
        }
        self.shared.requests.borrow_mut().on_opened(RequestSource::Connection(connection.id()));
        match self.shared.admission.acquire_for_app(app) {
            Ok(permit) => drop(connection.app_permit.replace(Some(permit))),
            Err(reason) => {
                let refusal = Refusal::new(RefusalKind::Busy, reason.to_string());
                self.reset(connection, &refusal);
            }
        }
        is_admitted(connection)
    }

    /// Asks a client to connect to another node, and closes the connection, because some clients
    /// ignore that request.
    pub(super) fn reset(&self, connection: &GrpcClient, refusal: &Refusal) {
        self.shared.auth.refuse(Protocol::NacosGrpc, connection.peer, refusal);
        let outbox = &connection.outbox;
        outbox.send(response::reset("", ""), None);
        outbox.close(SocketEndedBy::Us(CloseReason::Limit));
    }
}

pub(super) fn is_admitted(connection: &GrpcClient) -> bool {
    connection.app_permit.borrow().is_some() && !connection.outbox.is_closed()
}

/// Whether the connection is admitted. A client library may send its setup concurrently with its
/// first call, so a small call waits for that briefly.
///
/// The first refusal ends all waiting on the connection. Python closes it 100 ms later, and a call
/// that is still open then ends the SDK's health checks, config listener or redo for good.
pub(super) async fn await_admission(connection: &GrpcClient, call_bytes: usize) -> bool {
    let until = Clock::monotonic() + limits::NACOS_STREAM_WAIT;
    while !is_admitted(connection) {
        if connection.is_told_to_reconnect.get()
            || connection.outbox.is_closed()
            || call_bytes > limits::NACOS_EARLY_CALL_BYTES_MAX
            || Clock::monotonic() >= until
        {
            connection.is_told_to_reconnect.set(true);
            return false;
        }
        rt::sleep(limits::NACOS_STREAM_WAIT / 10).await;
    }
    true
}
