//! The admission control that all front ends of a core share, and the requests that wait in it.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;

use bytes::Bytes;
use futures_channel::oneshot;
use rollcall_core::admission::{
    AdmissionControl, OVERLOADED, RequestSource, RequestTraits, WorkClass,
};
use rollcall_core::gateway::{Refusal, RefusalKind};
use rollcall_core::model::names::ConnectId;
use rollcall_core::support::address_key::AddressKey;
use rollcall_io::clock::CoreClock;

use super::{Gateway, GrpcClient};

/// The admission control of one core.
pub type SharedAdmission = Rc<RefCell<AdmissionControl<HeldRequest>>>;

/// A request that waits for admission.
pub enum HeldRequest {
    /// A Bolt frame, with its connection.
    Bolt(ConnectId, Box<[u8]>),
    /// The message of a gRPC call, with its client and stream.
    Grpc(Rc<GrpcClient>, u32, Bytes),
    /// A task that handles an HTTP request. Dropping the sender refuses it.
    Task(oneshot::Sender<()>),
}

impl Gateway {
    /// Waits until the request of an HTTP client may start. The HTTP server limits the memory of its body.
    pub(crate) async fn await_turn(
        &self,
        client: IpAddr,
        class: WorkClass,
        is_deregistration: bool,
        is_refusable: bool,
    ) -> Result<(), Refusal> {
        if self.requests.borrow_mut().try_start(class) {
            return Ok(());
        }
        let traits = RequestTraits {
            source: RequestSource::Address(AddressKey::exact(client)),
            class,
            is_deregistration,
            is_refusable,
            bytes: 0,
        };
        let (sender, started) = oneshot::channel();
        drop(self.requests.borrow_mut().hold(
            CoreClock::monotonic(),
            traits,
            HeldRequest::Task(sender),
        ));
        self.wake_handle.wake_if_asleep();
        started
            .await
            .map_err(|_| Refusal::new(RefusalKind::Busy, OVERLOADED))
    }
}
