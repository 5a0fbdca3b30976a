//! The calls of the fleet at a core with admission control.

use rollcall_cluster::admission::{OVERLOADED, RequestSource, RequestTraits, WorkClass};
use rollcall_core::sdk_answers;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::failure::CallType;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::address_key::AddressKey;

use super::frontend::{FrontendInput, address_of};
use super::{CallKind, Delivery, Fleet, SDKS, Sdk};

impl FrontendInput {
    pub(in crate::world) fn grpc_service(&self) -> Option<&DataInfoId> {
        match self {
            Self::Call { app, service, .. } if SDKS.get(*app)?.is_grpc() => Some(service),
            _ => None,
        }
    }
}

impl Fleet {
    /// Classifies a call as the front ends do. Heartbeats, health checks and queriers bypass admission control.
    pub(in crate::world) fn traits_of(
        &self,
        input: &FrontendInput,
        bytes: usize,
    ) -> Option<RequestTraits> {
        let FrontendInput::Call { ticket, .. } = input else {
            return None;
        };
        let call = self.calls.get(ticket)?;
        let (sdk, is_wanted) = (SDKS[call.app], self.apps[call.app].provider.is_wanted());
        let (class, call_type) = match call.kind {
            CallKind::Heartbeat => return None,
            // A registration over `/v1` looks like a renewal.
            CallKind::Write(_) if is_wanted && matches!(sdk, Sdk::V1(_)) => return None,
            CallKind::Write(_) => (WorkClass::Registration, CallType::Instance),
            CallKind::Subscribe | CallKind::Resubscribe | CallKind::Watch => {
                (WorkClass::Read, CallType::Subscribe)
            }
            CallKind::Refresh | CallKind::Query | CallKind::Verify(_) | CallKind::Poll => {
                (WorkClass::Read, CallType::Query)
            }
        };
        let is_deregistration = class == WorkClass::Registration && !is_wanted;
        let address = RequestSource::Address(AddressKey::exact(address_of(call.app, 0).ip()));
        Some(RequestTraits {
            source: call.connection.map_or(address, RequestSource::Connection),
            class,
            is_deregistration,
            is_refusable: if sdk.is_grpc() {
                sdk_answers::may_shed(sdk.reported(), call_type)
            } else {
                !is_deregistration && call_type != CallType::Query
            },
            bytes,
        })
    }

    /// Responds to a call that admission control has refused.
    pub(in crate::world) fn shed(&mut self, input: &FrontendInput) {
        if let FrontendInput::Call { ticket, .. } = *input {
            let refusal = Refusal::new(RefusalKind::Busy, OVERLOADED);
            self.inbox.push(Delivery::Response(ticket, Err(refusal), DatumVersion::UNKNOWN));
        }
    }
}
