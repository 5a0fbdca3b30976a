//! Blocks a thread on a poll function, so that both clients can share one implementation.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Blocks until `poll` is ready, or returns `None` after `time`.
pub(crate) fn wait<T>(
    time: Option<Duration>,
    mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
) -> Option<T> {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    // A timeout too long for the clock never expires.
    let end = time.and_then(|time| Instant::now().checked_add(time));
    loop {
        if let Poll::Ready(ready) = poll(&mut Context::from_waker(&waker)) {
            return Some(ready);
        }
        let Some(end) = end else {
            thread::park();
            continue;
        };
        let left = end.checked_duration_since(Instant::now())?;
        thread::park_timeout(left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_timeout_is_accepted() {
        assert_eq!(wait(Some(Duration::MAX), |_| Poll::Ready(7)), Some(7));
    }
}
