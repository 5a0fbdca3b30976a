//! Asks clients to move to another node.
//!
//! A client with a connection moves when it is closed. The others have to be refused, so for a while
//! the front ends answer their repeated requests with 503: heartbeats, renewals, and polls for a list
//! that they have. Those requests still count, and first requests are served, so a client that
//! reaches no other node loses nothing.

use std::rc::Rc;

use rollcall_core::gateway::leases::LeaseEvent;
use rollcall_core::gateway::{Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_io::clock::Clock;

use super::Gateway;

impl Gateway {
    /// Starts refusing the repeated requests of connectionless clients.
    pub(crate) fn ask_to_move(self: &Rc<Self>, now: Instant) {
        self.asked_to_move_at.set(Some(now));
        self.on_lease_event(LeaseEvent::AskedToMove);
    }

    /// Refuses a repeated request while clients are asked to move.
    pub(crate) fn refuse_if_moving(&self) -> Result<(), Refusal> {
        let asked_at = self.asked_to_move_at.get();
        if asked_at.is_none_or(|at| Clock::monotonic() >= at + limits::HTTP_MOVE_PERIOD) {
            return Ok(());
        }
        Err(use_another_node())
    }

    /// Records whether the node is isolated while other session nodes may be up.
    pub fn set_cut_off(self: &Rc<Self>, is_cut_off: bool) {
        self.is_cut_off.set(is_cut_off);
        self.on_lease_event(LeaseEvent::CutOff(is_cut_off));
    }

    /// Refuses a renewal that the other nodes would miss. Many clients pick a node for each request,
    /// so this lasts as long as the partition.
    pub(crate) fn refuse_if_cut_off(&self) -> Result<(), Refusal> {
        if self.is_cut_off.get() {
            return Err(use_another_node());
        }
        Ok(())
    }

    /// Like [`Self::refuse_if_moving`], but refuses only the first request after the ask. The
    /// client's previous request came at `previous_at`.
    pub(crate) fn refuse_once_if_moving(&self, previous_at: Instant) -> Result<(), Refusal> {
        match self.asked_to_move_at.get() {
            Some(asked_at) if previous_at < asked_at => self.refuse_if_moving(),
            _ => Ok(()),
        }
    }
}

fn use_another_node() -> Refusal {
    let reason = "this node is not ready; use another node";
    Refusal::new(RefusalKind::Unavailable, reason)
}
