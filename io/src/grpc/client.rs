//! One gRPC client: joins its HTTP/2 state to its socket, its send queue and the service.

use std::rc::Rc;

use bytes::Bytes;
use rollcall_protocol::grpc::{GrpcConnection, GrpcEvent, GrpcOutput, Http2Error};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::ConnectId;

use super::GrpcService;
use super::closing::{self, Closing};
use super::proxied::ProxiedGrpc;
use super::send_queue::{GrpcSendQueue, PendingGrpcMessage};
use crate::net::Outgoing;

pub(super) struct GrpcClient<S: GrpcService> {
    pub(super) id: ConnectId,
    pub(super) service: Rc<S>,
    pub(super) queue: Rc<GrpcSendQueue>,
    pub(super) connection: Rc<S::Connection>,
    pub(super) proxied: Option<Box<ProxiedGrpc>>,
    pub(super) http2: GrpcConnection,
}

impl<S: GrpcService> GrpcClient<S> {
    /// Passes input or a timeout to the HTTP/2 state, and schedules the output that follows.
    pub(super) fn handle(
        &mut self,
        out: &mut Outgoing,
        step: impl FnOnce(&mut GrpcConnection, &mut ClientOutput<'_, S>) -> Result<(), Http2Error>,
    ) -> Result<(), Closing> {
        let had_output = self.http2.has_output();
        let (http2, mut out) = self.split(out);
        step(http2, &mut out).map_err(Closing::Error)?;
        if self.proxied.as_ref().is_some_and(|it| it.is_refused) {
            return Err(Closing::Ended(SocketEndedBy::Us(CloseReason::Limit)));
        }
        // A reset can drop queued messages, which makes room and ends a stall.
        if had_output || self.http2.has_output() {
            self.queue.schedule_flush();
        }
        self.check_open()
    }

    /// Moves the queued messages into the HTTP/2 state, and writes what flow control allows.
    pub(super) fn flush(&mut self, now: Instant, out: &mut Outgoing) -> Result<(), Closing> {
        let (http2, mut out) = self.split(out);
        for message in out.queue.take() {
            match message {
                PendingGrpcMessage::Stream(message, number) => {
                    http2.push(now, message, number).map_err(Closing::Error)?;
                }
                PendingGrpcMessage::Response(call, message) => {
                    http2.respond(now, call, message, &mut out);
                }
            }
        }
        let has_written = http2.write(now, &mut out);
        self.queue.update_blocked(self.http2.has_output(), has_written);
        if self.queue.on_written(self.http2.queued_bytes(), self.http2.queued_response_bytes()) {
            self.service.on_writable(&self.connection);
        }
        match self.queue.closed_by() {
            Some(ended_by) => Err(Closing::Ended(ended_by)),
            None => self.check_open(),
        }
    }

    fn check_open(&self) -> Result<(), Closing> {
        if self.http2.is_finished() {
            return Err(Closing::Ended(SocketEndedBy::Peer));
        }
        Ok(())
    }

    /// Appends GOAWAY to `out`, and reports an error to the service. The caller closes the socket.
    pub(super) fn go_away(&mut self, closing: Closing, out: &mut Vec<u8>) -> SocketEndedBy {
        if let Closing::Error(error) = closing {
            tracing::debug!(target: "rollcall_io::grpc", connection = %self.id, fault = %error, "gRPC connection ended");
            let refusal = closing::refusal(error.into());
            self.service.on_refused(&self.connection, &refusal);
        }
        let (code, reason) = closing.code_and_reason();
        self.http2.go_away(code, &reason, out);
        self.queue.close(closing.ended_by());
        closing.ended_by()
    }

    fn split<'a>(
        &'a mut self,
        out: &'a mut Outgoing,
    ) -> (&'a mut GrpcConnection, ClientOutput<'a, S>) {
        let output = ClientOutput {
            out,
            service: &self.service,
            queue: &self.queue,
            connection: &mut self.connection,
            proxied: self.proxied.as_deref_mut(),
        };
        (&mut self.http2, output)
    }
}

/// Passes a client's HTTP/2 output to its socket, and its events to the service.
pub(super) struct ClientOutput<'a, S: GrpcService> {
    out: &'a mut Outgoing,
    service: &'a Rc<S>,
    queue: &'a Rc<GrpcSendQueue>,
    connection: &'a mut Rc<S::Connection>,
    proxied: Option<&'a mut ProxiedGrpc>,
}

impl<S: GrpcService> GrpcOutput for ClientOutput<'_, S> {
    fn has_room(&mut self) -> bool {
        self.out.has_room()
    }

    fn own(&mut self) -> &mut Vec<u8> {
        self.out.bytes()
    }

    fn shared(&mut self, bytes: Bytes) {
        self.out.shared_uncounted(bytes);
    }

    fn mark(&mut self) {
        // Marks are reported in order, so they need no tag.
        self.out.mark(0);
    }

    fn on_header_block(&mut self, block: &[u8]) {
        if let Some(proxied) = &mut self.proxied {
            proxied.on_header_block(block, self.service, self.queue, self.connection);
        }
    }

    fn on_event(&mut self, event: GrpcEvent<'_>) {
        match event {
            GrpcEvent::Request { call, message } => {
                self.service.on_request(self.connection, call, message)
            }
            GrpcEvent::StreamMessage(message) => {
                self.service.on_stream_message(self.connection, message);
            }
            GrpcEvent::Refused(error) => {
                self.service.on_refused(self.connection, &closing::refusal(error));
            }
        }
    }
}
