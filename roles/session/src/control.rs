//! Requests from a core to the control executor, which can query other nodes and propose changes.

mod permit;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;

use futures_channel::oneshot;
use rollcall_base::messages::control::{CatchUp, ControlQuery};
use rollcall_base::messages::{ControlRequest, ControlResponse, ToControl};
use rollcall_cluster::admission::WorkProgress;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::{WakeHandle, rt};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::CoreId;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

pub(crate) use permit::{RequestPermit, RequestQueue};

/// The address under which requests wait that name no client.
const NO_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Queues messages for the control executor and matches its responses to the waiting requests.
pub(crate) struct ControlClient {
    core: CoreId,
    wake_handle: WakeHandle,
    /// The requests that await a response, by request number.
    pending: RefCell<BTreeMap<u32, PendingRequest>>,
    /// Messages that the worker has yet to send.
    outgoing: RefCell<Vec<ToControl>>,
    /// Each kind has its own queue, so that writes without a majority hold up nothing else.
    writes: Rc<RequestQueue>,
    reads: Rc<RequestQueue>,
    others: Rc<RequestQueue>,
    barriers: Rc<RequestQueue>,
    write_progress: Rc<Cell<WorkProgress>>,
    /// When the last barrier began that this core has passed.
    caught_up_at: Cell<Instant>,
}

struct PendingRequest {
    response: oneshot::Sender<Option<ControlResponse>>,
    /// Held until the response, because the work goes on if the client disconnects.
    _permit: RequestPermit,
    _write: Option<WriteInProgress>,
}

/// Counts a write as unfinished until it is dropped.
struct WriteInProgress(Rc<Cell<WorkProgress>>);

impl WriteInProgress {
    fn begin(client: &ControlClient) -> Self {
        client.write_progress.update(|it| WorkProgress { started: it.started + 1, ..it });
        Self(Rc::clone(&client.write_progress))
    }
}

impl Drop for WriteInProgress {
    fn drop(&mut self) {
        self.0.update(|it| WorkProgress { finished: it.finished + 1, ..it });
    }
}

impl ControlClient {
    pub(crate) fn new(core: CoreId, wake_handle: WakeHandle) -> Self {
        Self {
            core,
            wake_handle,
            pending: RefCell::default(),
            outgoing: RefCell::default(),
            writes: RequestQueue::new("writes", limits::NACOS_PERSISTENT_WRITES_MAX),
            reads: RequestQueue::new("queries", limits::NACOS_SERVICE_SCANS_MAX),
            others: RequestQueue::new("requests", limits::NACOS_CONTROL_REQUESTS_MAX),
            barriers: RequestQueue::new("listeners", 1),
            caught_up_at: Cell::default(),
            write_progress: Rc::default(),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.outgoing.borrow().is_empty()
    }

    /// Takes the messages that the worker must send to the control executor.
    pub(crate) fn take_outgoing(&self) -> Vec<ToControl> {
        self.outgoing.take()
    }

    /// Completes request `number` with the control executor's response.
    pub(crate) fn on_response(&self, number: u32, response: Option<ControlResponse>) {
        let waiting = self.pending.borrow_mut().remove(&number);
        if let Some(waiting) = waiting {
            // The caller may have stopped waiting.
            let _ = waiting.response.send(response);
        }
    }

    /// Sends a client's change of the meta state when it is that client's turn.
    pub(crate) async fn write<Q: ControlQuery>(
        &self,
        client: IpAddr,
        request: Q,
    ) -> Result<Q::Response, Refusal> {
        let write = WriteInProgress::begin(self);
        let permit = self.writes.acquire(client).await?;
        self.exchange_counted(permit, Some(write), request).await
    }

    /// Sends a client's query when it is that client's turn.
    pub(crate) async fn read<Q: ControlQuery>(
        &self,
        client: IpAddr,
        request: Q,
    ) -> Result<Q::Response, Refusal> {
        let permit = self.read_permit(client).await?;
        self.exchange(permit, request).await
    }

    /// Sends a request that is cheap, or that its sender limits. Returns `None` if there is no
    /// response or too many requests are waiting.
    pub(crate) async fn request<Q: ControlQuery>(&self, request: Q) -> Option<Q::Response> {
        let permit = self.others.acquire(NO_CLIENT).await.ok()?;
        self.exchange(permit, request).await.ok()
    }

    /// Waits until this core has every setting that any node has acknowledged. Clients that wait at
    /// the same time share a barrier.
    pub(crate) async fn catch_up(&self, client: IpAddr) -> Result<(), Refusal> {
        let asked_at = Clock::monotonic();
        let caught_up = async {
            let _turn = self.barriers.acquire(client).await.ok()?;
            if self.caught_up_at.get() < asked_at {
                let began_at = Clock::monotonic();
                self.request(CatchUp).await?;
                self.caught_up_at.set(began_at);
            }
            Some(())
        };
        rt::timeout(limits::READ_BARRIER_TIMEOUT, caught_up).await.flatten().ok_or_else(no_response)
    }

    /// Waits for a client's turn among the queries.
    pub(crate) async fn read_permit(&self, client: IpAddr) -> Result<RequestPermit, Refusal> {
        self.reads.acquire(client).await
    }

    /// Sends a client's change of config entries. Admission control limits those.
    pub(crate) async fn write_config<Q: ControlQuery>(
        &self,
        request: Q,
    ) -> Result<Q::Response, Refusal> {
        let write = WriteInProgress::begin(self);
        self.exchange_counted(RequestPermit::UNLIMITED, Some(write), request).await
    }

    /// How many writes of clients have begun and ended.
    pub(crate) fn write_progress(&self) -> WorkProgress {
        self.write_progress.get()
    }

    /// Sends a request and awaits the response.
    pub(crate) async fn exchange<Q: ControlQuery>(
        &self,
        permit: RequestPermit,
        request: Q,
    ) -> Result<Q::Response, Refusal> {
        self.exchange_counted(permit, None, request).await
    }

    async fn exchange_counted<Q: ControlQuery>(
        &self,
        permit: RequestPermit,
        write: Option<WriteInProgress>,
        request: Q,
    ) -> Result<Q::Response, Refusal> {
        let (response, receiver) = oneshot::channel();
        self.begin(
            request.into_request(),
            PendingRequest { response, _permit: permit, _write: write },
        );
        receiver.await.ok().flatten().and_then(Q::decode).ok_or_else(no_response)
    }

    fn begin(&self, request: ControlRequest, waiting: PendingRequest) {
        let mut pending = self.pending.borrow_mut();
        // Each request gets exactly one response, and its number is reused only after that.
        let mut number = pending.last_key_value().map_or(0, |(&last, _)| last);
        while pending.contains_key(&number) {
            number = number.wrapping_add(1);
        }
        pending.insert(number, waiting);
        self.send(ToControl::Request(self.core, number, request));
    }

    pub(crate) fn send(&self, message: ToControl) {
        // Bounded by the pending requests, on this node or another.
        self.outgoing.borrow_mut().push(message);
        self.wake_handle.wake_if_asleep();
    }
}

/// The refusal of a request that got no usable response.
pub(crate) fn no_response() -> Refusal {
    Refusal::new(RefusalKind::Unavailable, "a node did not respond; retry")
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_write_whose_client_has_left_is_in_progress_until_its_response() {
        let client = ControlClient::new(CoreId(0), WakeHandle::new().expect("a descriptor"));
        let mut write = Box::pin(client.write_config(CatchUp));
        let mut context = Context::from_waker(Waker::noop());
        assert!(write.as_mut().poll(&mut context).is_pending());

        drop(write);
        assert_eq!(client.write_progress().finished, 0);

        client.on_response(0, None);
        assert_eq!(client.write_progress().finished, 1);
    }
}
