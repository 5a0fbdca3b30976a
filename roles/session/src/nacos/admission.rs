//! Passes gRPC calls through admission control.

use std::borrow::Cow;
use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use rollcall_cluster::admission::{OVERLOADED, RequestSource, RequestTraits, WorkClass};
use rollcall_core::access::Protocol;
use rollcall_core::limits;
use rollcall_core::sdk_answers;
use rollcall_protocol::nacos::GrpcMessage;
use rollcall_protocol::nacos::failure::{CallType, Failure};
use rollcall_protocol::nacos::preview::CallPreview;
use rollcall_protocol::nacos::request::NacosCall;
use rollcall_protocol::refusal::RefusalKind;

use super::Nacos;
use super::setup::is_admitted;
use crate::admission::{HeldCall, HeldRequest};
use crate::gateway::GrpcClient;

/// The encoded refusals of calls without a request id, one for each form and type of call.
#[derive(Default)]
pub(super) struct OverloadResponses(RefCell<Vec<((Failure, CallType), GrpcMessage)>>);

impl OverloadResponses {
    fn get(&self, failure: Failure, call_type: CallType) -> GrpcMessage {
        let mut known = self.0.borrow_mut();
        if let Some((_, response)) = known.iter().find(|(key, _)| *key == (failure, call_type)) {
            return response.clone();
        }
        let response = failure.encode(call_type, "", OVERLOADED);
        known.push(((failure, call_type), response.clone()));
        response
    }
}

impl Nacos {
    /// Starts a call that has arrived, or lets it wait.
    pub(super) fn admit_call(
        self: &Rc<Self>,
        client: &Rc<GrpcClient>,
        number: u32,
        message: Cow<'_, [u8]>,
    ) {
        let preview = CallPreview::of(&message);
        // A call without a stream must make its client reconnect, which a refusal would not.
        let class = WorkClass::of_call(preview).filter(|_| is_admitted(client));
        let Some(class) = class.filter(|&it| !self.shared.requests.borrow_mut().try_start(it))
        else {
            return self.start_call(client, number, &message);
        };
        let traits = RequestTraits {
            source: RequestSource::Connection(client.id()),
            class,
            is_deregistration: preview.is_deregistration(),
            is_refusable: sdk_answers::may_shed(client.sdk.get(), preview.call_type),
            // The gRPC server limits the memory of longer messages, which arrive in pieces.
            bytes: message.len().min(limits::GRPC_WINDOW_BYTES as usize),
        };
        let call = HeldCall {
            client: Rc::clone(client),
            number,
            call_type: preview.call_type,
            may_have_request_id: preview.may_have_request_id(),
            message: Bytes::from(message.into_owned()),
        };
        let now = self.shared.requests.borrow().turn_began_at();
        let held = self.shared.requests.borrow_mut().hold(now, traits, HeldRequest::Grpc(call));
        if let Err(HeldRequest::Grpc(call)) = held {
            self.shed_call(&call);
        }
    }

    pub(crate) fn start_call(self: &Rc<Self>, client: &Rc<GrpcClient>, call: u32, message: &[u8]) {
        self.gateway.update(|table| table.mark_active(client.id()));
        self.on_call(client, call, message);
    }

    pub(crate) fn shed_call(&self, call: &HeldCall) {
        let failure =
            sdk_answers::refused(call.client.sdk.get(), call.call_type, RefusalKind::Busy);
        let response = if call.may_have_request_id {
            let (_, request_id) = NacosCall::identify(&call.message);
            failure.encode(call.call_type, &request_id, OVERLOADED)
        } else {
            self.overload_responses.get(failure, call.call_type)
        };
        self.shared.auth.count_shed(Protocol::NacosGrpc);
        call.client.outbox.respond(call.number, response);
    }

    /// Drops the waiting calls of a client that has disconnected, except for its deregistrations.
    pub(super) fn end_held_calls(self: &Rc<Self>, client: &GrpcClient) {
        let source = RequestSource::Connection(client.id());
        let deregistrations = self.shared.requests.borrow_mut().on_closed(source);
        for request in deregistrations {
            if let HeldRequest::Grpc(call) = request {
                self.start_call(&call.client, call.number, &call.message);
            }
        }
    }
}
