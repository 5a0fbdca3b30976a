//! Spaces out the writes of a cluster node's settings file while only config entries change.
//!
//! Those are durable in the Raft log already. A commit of the settings file for each would double the
//! fsyncs of a config write.

use std::cell::Cell;

use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_protocol::machine::Instant;

/// Decides when the next write of the settings file starts.
#[derive(Default)]
pub(super) struct SavePacer {
    /// When the next write may start, unless it is hurried.
    due_at: Cell<Instant>,
    /// Dropped to end the current wait.
    waiting: Cell<Option<oneshot::Sender<()>>>,
}

impl SavePacer {
    /// Lets the next write start at once.
    pub(super) fn hurry(&self) {
        self.due_at.take();
        self.waiting.take();
    }

    /// Waits until a write may start.
    pub(super) async fn wait(&self) {
        let left = self.due_at.get().since(Clock::monotonic());
        if !left.is_zero() {
            let (waiting, hurried) = oneshot::channel();
            self.waiting.set(Some(waiting));
            rt::timeout(left, hurried).await;
        }
        self.due_at.set(Clock::monotonic() + limits::CONFIG_SAVE_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;
    use std::time::Duration;

    use rollcall_io::executor::{WakeHandle, run_control};

    use super::*;

    #[test]
    fn a_write_waits_for_the_interval_after_the_previous_one_unless_it_is_hurried() {
        let wake_handle = WakeHandle::new().expect("a descriptor");

        let ended = run_control(&wake_handle, |_| async {
            let (pacer, started_at) = (Rc::new(SavePacer::default()), Clock::monotonic());
            pacer.wait().await;
            pacer.wait().await;
            assert!(Clock::monotonic().since(started_at) >= limits::CONFIG_SAVE_INTERVAL);

            pacer.due_at.set(Clock::monotonic() + Duration::from_hours(1));
            let hurried = Rc::clone(&pacer);
            rt::spawn(async move { hurried.hurry() });
            assert!(rt::timeout(Duration::from_mins(1), pacer.wait()).await.is_some());
        });

        ended.expect("an executor");
    }
}
