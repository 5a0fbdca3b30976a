//! A limit on the concurrent requests of one core. Requests beyond it wait for their turn.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;

use futures_channel::oneshot;
use rollcall_core::access::FairQueue;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

/// Hands out a fixed number of permits, to the waiting client addresses in turn.
pub(crate) struct RequestQueue {
    /// The kind of request, in the plural, for error messages.
    name: &'static str,
    free: Cell<usize>,
    waiting: RefCell<FairQueue<oneshot::Sender<RequestPermit>>>,
}

/// The right to run one request. It passes to the next request on drop.
pub(crate) struct RequestPermit(Option<Rc<RequestQueue>>);

impl RequestQueue {
    pub(crate) fn new(name: &'static str, permits: usize) -> Rc<Self> {
        Rc::new(Self { name, free: Cell::new(permits), waiting: RefCell::default() })
    }

    /// Waits for a permit. Fails at once if the queue is full, or else after a timeout.
    pub(crate) async fn acquire(self: &Rc<Self>, client: IpAddr) -> Result<RequestPermit, Refusal> {
        if let Some(free) = self.free.get().checked_sub(1) {
            self.free.set(free);
            return Ok(RequestPermit(Some(Rc::clone(self))));
        }
        let (sender, receiver) = oneshot::channel();
        let queued = self.waiting.borrow_mut().push(client, sender);
        queued.map_err(|_| self.busy())?;
        let permit = rt::timeout(limits::QUEUED_REQUEST_TIMEOUT, receiver).await;
        permit.and_then(Result::ok).ok_or_else(|| self.busy())
    }

    /// The refusal of a request that cannot wait.
    pub(super) fn busy(&self) -> Refusal {
        let message = format!("too many {} are waiting; retry", self.name);
        Refusal::new(RefusalKind::Busy, message)
    }

    fn release(self: Rc<Self>) {
        loop {
            let Some(next) = self.waiting.borrow_mut().pop() else {
                return self.free.update(|free| free + 1);
            };
            match next.send(RequestPermit(Some(Rc::clone(&self)))) {
                Ok(()) => return,
                // That request has stopped waiting. Dropping a live permit here would recurse.
                Err(mut unused) => unused.0 = None,
            }
        }
    }
}

impl RequestPermit {
    /// For a request that has its limit elsewhere.
    pub(super) const UNLIMITED: Self = Self(None);
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        if let Some(queue) = self.0.take() {
            queue.release();
        }
    }
}
