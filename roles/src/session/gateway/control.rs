//! Requests from a core to the control executor, which can query other nodes and propose changes.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::model::names::CoreId;
use rollcall_io::executor::Ringer;

use crate::runtime::messages::{Ask, AskResponse, ToControl};

/// Queues messages for the control executor and matches its responses to the waiting requests.
pub(crate) struct ControlClient {
    core: CoreId,
    ringer: Ringer,
    /// The requests that await a response, by request number.
    asked: RefCell<BTreeMap<u32, oneshot::Sender<Option<AskResponse>>>>,
    /// Messages that the worker has yet to send.
    for_control: RefCell<Vec<ToControl>>,
}

impl ControlClient {
    pub(super) fn new(core: CoreId, ringer: Ringer) -> Self {
        Self {
            core,
            ringer,
            asked: RefCell::default(),
            for_control: RefCell::default(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.for_control.borrow().is_empty()
    }

    /// Takes the messages that the worker must send to the control executor.
    pub(crate) fn take_for_control(&self) -> Vec<ToControl> {
        self.for_control.take()
    }

    /// Completes request `number` with the control executor's response.
    pub(crate) fn told(&self, number: u32, answer: Option<AskResponse>) {
        if let Some(waiting) = self.asked.borrow_mut().remove(&number) {
            // The caller may have stopped waiting.
            let _ = waiting.send(answer);
        }
    }

    /// Sends a request and awaits the response. Returns `None` if there is no response or too many
    /// requests are pending.
    pub(crate) async fn ask_control(&self, ask: Ask) -> Option<AskResponse> {
        let (tell, told) = oneshot::channel();
        {
            let mut asked = self.asked.borrow_mut();
            if asked.len() >= limits::NACOS_ASKS_MAX {
                return None;
            }
            // Each request gets exactly one response, and its number is reused only after that.
            let last = asked.last_key_value();
            let number = last.map_or(0, |(&last, _)| last.wrapping_add(1));
            asked.insert(number, tell);
            self.tell_control(ToControl::Asked(self.core, number, ask));
        }
        told.await.ok().flatten()
    }

    pub(crate) fn tell_control(&self, message: ToControl) {
        // Bounded by the pending requests, on this node or another.
        self.for_control.borrow_mut().push(message);
        self.ringer.ring_if_asleep();
    }
}
