//! Hooks into the traffic between the session and the data shard of an engine.
//!
//! That traffic never leaves the engine. Change tracing reads it, and tests alter or drop it to
//! inject faults.

use rollcall_protocol::machine::Now;

use crate::data::{self, Data};
use crate::session::{self, Session};

/// Sees the events and effects inside an engine. Every method does nothing by default.
pub trait Observer {
    /// Called before the session handles a queued event. Messages from the local shard pass
    /// [`Self::on_data_effect`] instead.
    #[inline]
    fn on_session_event(&mut self, _now: Now, _session: &mut Session, _event: &session::Event) {}

    /// Called before the shard handles an event. Returning `false` drops the event.
    #[inline]
    fn on_data_event(&mut self, _now: Now, _data: &Data, _event: &mut data::Event) -> bool {
        true
    }

    /// Called after the shard has handled an event or its timeouts, before its effects are routed.
    #[inline]
    fn after_data_step(&mut self, _data: &Data) {}

    /// Called before an effect of the shard is routed. Returning `false` drops the effect.
    #[inline]
    fn on_data_effect(&mut self, _now: Now, _effect: &mut data::Effect) -> bool {
        true
    }
}

/// The observer that does nothing and costs nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoObserver;

impl Observer for NoObserver {}
