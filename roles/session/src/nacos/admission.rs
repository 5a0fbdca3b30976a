//! Passes gRPC calls through admission control.

use std::rc::Rc;

use bytes::Bytes;
use rollcall_core::admission::{OVERLOADED, RequestSource, RequestTraits, WorkClass};
use rollcall_core::gateway::{Protocol, RefusalKind, answers};
use rollcall_core::limits;
use rollcall_core::protocol::nacos::preview::CallPreview;
use rollcall_io::clock::CoreClock;

use crate::gateway::{GrpcClient, HeldRequest};

use super::Nacos;
use super::setup::is_admitted;

impl Nacos {
    /// Starts a call that has arrived, or lets it wait.
    pub(super) fn admit_call(self: &Rc<Self>, client: &Rc<GrpcClient>, call: u32, message: Bytes) {
        // A call without a stream must make its client reconnect, which a refusal would not.
        let class = WorkClass::of_call(CallPreview::of(&message)).filter(|_| is_admitted(client));
        match class.filter(|&it| !self.gateway.requests.borrow_mut().try_start(it)) {
            Some(class) => self.hold_call(client, call, message, class),
            None => self.start_call(client, call, &message),
        }
    }

    #[inline(never)]
    fn hold_call(&self, client: &Rc<GrpcClient>, call: u32, message: Bytes, class: WorkClass) {
        let now = CoreClock::now();
        self.gateway
            .update_at(now, |table| table.mark_active(client.id()));
        let preview = CallPreview::of(&message);
        let traits = RequestTraits {
            source: RequestSource::Connection(client.id()),
            class,
            is_deregistration: preview.is_deregistration(),
            is_refusable: answers::may_shed(client.sdk.get(), preview.call_type),
            // The gRPC server limits the memory of longer messages, which arrive in pieces.
            bytes: message.len().min(limits::GRPC_WINDOW_BYTES as usize),
        };
        let request = HeldRequest::Grpc(Rc::clone(client), call, message);
        let held = self
            .gateway
            .requests
            .borrow_mut()
            .hold(now.monotonic, traits, request);
        if let Err(HeldRequest::Grpc(_, _, message)) = held {
            self.shed_call(client, call, &message);
        }
    }

    pub(crate) fn start_call(self: &Rc<Self>, client: &Rc<GrpcClient>, call: u32, message: &[u8]) {
        self.gateway.update(|table| table.mark_active(client.id()));
        self.on_call(client, call, message);
    }

    pub(crate) fn shed_call(&self, client: &GrpcClient, call: u32, message: &[u8]) {
        let preview = CallPreview::of(message);
        let failure = answers::refused(client.sdk.get(), preview.call_type, RefusalKind::Busy);
        self.gateway.count_shed(Protocol::NacosGrpc);
        client.outbox.respond(
            call,
            failure.encode(preview.call_type, &preview.request_id(), OVERLOADED),
        );
    }

    /// Drops the waiting calls of a client that has disconnected, except for its deregistrations.
    pub(super) fn end_held_calls(self: &Rc<Self>, client: &GrpcClient) {
        let source = RequestSource::Connection(client.id());
        let deregistrations = self.gateway.requests.borrow_mut().on_closed(source);
        for request in deregistrations {
            if let HeldRequest::Grpc(client, call, message) = request {
                self.start_call(&client, call, &message);
            }
        }
    }
}
