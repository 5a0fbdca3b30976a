//! The admission control that all front ends of a core share, and the requests that wait in it.
//!
//! Over HTTP, heartbeats, logins, health checks, the server list and the `/v1` PUTs of providers, which may be
//! renewals, bypass the queue. Deregistrations go first in it. They, the list polls of Nacos SDKs and config long
//! polls are refused only if its memory is full. The time for which a write was unread counts toward its deadline,
//! so a node refuses the writes that it would confirm too late.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use futures_channel::oneshot;
use rollcall_cluster::admission::{AdmissionControl, RequestSource, RequestTraits, WorkClass};
use rollcall_io::clock::CoreClock;
use rollcall_io::executor::WakeHandle;
use rollcall_io::http::{HttpRequest, UnreadFor};
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::nacos::failure::CallType;
use rollcall_protocol::support::address_key::AddressKey;

use crate::gateway::GrpcClient;

/// The admission control of one core.
pub type SharedAdmission = Rc<RefCell<AdmissionControl<HeldRequest>>>;

/// A request that waits for admission.
pub enum HeldRequest {
    /// A Bolt frame, with its connection.
    Bolt(ConnectId, Box<[u8]>),
    Grpc(HeldCall),
    /// A task that handles an HTTP request. Dropping the sender refuses it.
    Task(oneshot::Sender<()>),
}

/// How admission control treats an HTTP request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HttpWork {
    /// Its client retries after a refusal.
    Refusable(WorkClass),
    /// A refusal would harm its client more than a late response.
    Unrefusable(WorkClass),
    /// It goes before new work. Its client is about to exit, so it is not refused either.
    Deregistration(WorkClass),
}

/// An undecoded gRPC call.
pub struct HeldCall {
    pub(crate) client: Rc<GrpcClient>,
    /// Its HTTP/2 stream.
    pub(crate) number: u32,
    pub(crate) call_type: CallType,
    pub(crate) may_have_request_id: bool,
    pub(crate) message: Bytes,
}

/// Returns `None` if the request of an HTTP client may start at once. Otherwise it must await the
/// receiver, which fails if it is refused. The HTTP server limits the memory of its body.
pub(crate) fn await_turn(
    requests: &SharedAdmission,
    wake_handle: &WakeHandle,
    request: &HttpRequest,
    work: HttpWork,
) -> Option<oneshot::Receiver<()>> {
    let (HttpWork::Refusable(class)
    | HttpWork::Unrefusable(class)
    | HttpWork::Deregistration(class)) = work;
    let traits = RequestTraits {
        source: RequestSource::Address(AddressKey::exact(request.peer.ip())),
        class,
        is_deregistration: matches!(work, HttpWork::Deregistration(_)),
        is_refusable: matches!(work, HttpWork::Refusable(_)),
        bytes: 0,
    };
    let mut requests = requests.borrow_mut();
    let unread = request
        .head
        .extensions
        .get::<UnreadFor>()
        .map(|it| it.0)
        .filter(|_| class != WorkClass::Read);
    if unread.is_some_and(|it| requests.refuse_if_late(traits, it)) {
        let (_, refused) = oneshot::channel();
        return Some(refused);
    }
    if requests.try_start(class) {
        return None;
    }
    let (sender, started) = oneshot::channel();
    let arrived_at = CoreClock::monotonic() - unread.unwrap_or_default();
    drop(requests.hold(arrived_at, traits, HeldRequest::Task(sender)));
    wake_handle.wake_if_asleep();
    Some(started)
}
