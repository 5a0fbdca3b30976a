//! Requests from a core to the control executor, which can query other nodes and propose changes.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::model::names::CoreId;
use rollcall_io::executor::WakeHandle;

use crate::runtime::messages::{ControlRequest, ControlResponse, ToControl};

/// Queues messages for the control executor and matches its responses to the waiting requests.
pub(crate) struct ControlClient {
    core: CoreId,
    wake_handle: WakeHandle,
    /// The requests that await a response, by request number.
    pending: RefCell<BTreeMap<u32, oneshot::Sender<Option<ControlResponse>>>>,
    /// Messages that the worker has yet to send.
    outgoing: RefCell<Vec<ToControl>>,
}

impl ControlClient {
    pub(super) fn new(core: CoreId, wake_handle: WakeHandle) -> Self {
        Self {
            core,
            wake_handle,
            pending: RefCell::default(),
            outgoing: RefCell::default(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.outgoing.borrow().is_empty()
    }

    /// Takes the messages that the worker must send to the control executor.
    pub(crate) fn take_outgoing(&self) -> Vec<ToControl> {
        self.outgoing.take()
    }

    /// Completes request `number` with the control executor's response.
    pub(crate) fn on_response(&self, number: u32, response: Option<ControlResponse>) {
        if let Some(waiting) = self.pending.borrow_mut().remove(&number) {
            // The caller may have stopped waiting.
            let _ = waiting.send(response);
        }
    }

    /// Sends a request and awaits the response. Returns `None` if there is no response or too many
    /// requests are pending.
    pub(crate) async fn request(&self, request: ControlRequest) -> Option<ControlResponse> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut pending = self.pending.borrow_mut();
            if pending.len() >= limits::NACOS_CONTROL_REQUESTS_MAX {
                return None;
            }
            // Each request gets exactly one response, and its number is reused only after that.
            let last = pending.last_key_value();
            let number = last.map_or(0, |(&last, _)| last.wrapping_add(1));
            pending.insert(number, sender);
            self.send(ToControl::Request(self.core, number, request));
        }
        receiver.await.ok().flatten()
    }

    pub(crate) fn send(&self, message: ToControl) {
        // Bounded by the pending requests, on this node or another.
        self.outgoing.borrow_mut().push(message);
        self.wake_handle.wake_if_asleep();
    }
}
