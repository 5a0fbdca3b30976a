//! The thread that ends calls at their deadlines. It runs only while such calls are open.
//!
//! A driver cannot do this: it blocks while it connects, and a tokio runtime may stop.

use std::sync::Arc;
use std::thread::{self, Thread};

use rollcall_client_core::limits;
use rollcall_protocol::machine::Instant;

use crate::Error;
use crate::clock;
use crate::registry::Registry;

#[derive(Default)]
pub(crate) struct Timer {
    thread: Option<Thread>,
    wakes_at: Instant,
}

impl Timer {
    /// Makes sure that the thread runs at `deadline`.
    pub(crate) fn arm(&mut self, registry: &Arc<Registry>, deadline: Instant) -> Result<(), Error> {
        match &self.thread {
            Some(thread) if deadline < self.wakes_at => {
                self.wakes_at = deadline;
                thread.unpark();
            }
            Some(_) => {}
            None => {
                let registry = Arc::clone(registry);
                let thread = thread::Builder::new().name("rollcall timer".to_owned());
                let thread = thread.spawn(move || run(&registry)).map_err(|error| {
                    Error::Overloaded(format!("cannot start the timer thread: {error}"))
                })?;
                self.thread = Some(thread.thread().clone());
            }
        }
        Ok(())
    }
}

fn run(registry: &Registry) {
    let mut was_idle = false;
    loop {
        let has_ended = registry.change(|state| {
            let now = clock::monotonic();
            let next = state.pool.expire_calls(now);
            let latest = now + limits::CLIENT_THREAD_IDLE_MAX;
            state.timer.wakes_at = next.map_or(latest, |next| next.min(latest));
            if std::mem::replace(&mut was_idle, next.is_none()) && next.is_none() {
                state.timer.thread = None;
            }
            state.timer.thread.is_none()
        });
        if has_ended {
            return;
        }
        // Read again, because the hooks of the expired calls have run in between.
        let wakes_at = registry.state().timer.wakes_at;
        thread::park_timeout(wakes_at.since(clock::monotonic()));
    }
}
