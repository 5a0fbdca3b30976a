//! Runs the slow part of a request on another thread, for one request at a time.

use std::cell::RefCell;
use std::thread::LocalKey;

use futures_channel::oneshot;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_protocol::message;

use super::syntax;
use crate::node::LargeResponsePermit;

/// Requests that take turns.
#[derive(Default)]
struct WorkQueue {
    permit: LargeResponsePermit,
    // Bounded by the requests in progress.
    waiting: RefCell<Vec<oneshot::Sender<()>>>,
}

thread_local! {
    /// The control executor serves all these requests.
    static PAGES: WorkQueue = WorkQueue::default();
    static UPLOADS: WorkQueue = WorkQueue::default();
}

/// Every write of a config entry may wait here, so polling would limit their rate.
async fn acquire(queue: &'static LocalKey<WorkQueue>) -> LargeResponsePermit {
    loop {
        if let Some(permit) = queue.with(|it| it.permit.take()) {
            return permit;
        }
        let (sender, released) = oneshot::channel();
        queue.with(|queue| {
            let mut waiting = queue.waiting.borrow_mut();
            waiting.retain(|it| !it.is_canceled());
            waiting.push(sender);
        });
        // Dropping the sender is the signal.
        let _ = released.await;
    }
}

/// Wakes all waiting requests, because the first may be canceled before it runs.
fn release(queue: &'static LocalKey<WorkQueue>, permit: LargeResponsePermit) {
    drop((permit, queue.with(|it| it.waiting.take())));
}

pub async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    run_in(&PAGES, work).await
}

/// Like [`run`], for reading uploaded files. That can take long, so only other uploads wait for it.
pub async fn run_upload<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    run_in(&UPLOADS, work).await
}

async fn run_in<T: Send + 'static>(
    queue: &'static LocalKey<WorkQueue>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let busy = || ApiError::Unavailable {
        why: message!("pages_busy", "the node is busy with other pages; try again"),
    };
    let permit = rt::timeout(limits::CONFIG_TURN_WAIT, acquire(queue)).await.ok_or_else(busy)?;
    let (sender, result) = oneshot::channel();
    // The task keeps the permit until the thread ends, even if the browser has left.
    rt::spawn(async move {
        let outcome = rt::on_thread_with(syntax::thread_builder(), work).await;
        release(queue, permit);
        drop(sender.send(outcome));
    });
    result.await.ok().flatten().ok_or_else(busy)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_waiting_request_gets_a_released_permit_without_a_delay() {
        let mut context = Context::from_waker(Waker::noop());
        let held = PAGES.with(|it| it.permit.take()).expect("a free permit");
        let mut next = pin!(acquire(&PAGES));
        assert!(next.as_mut().poll(&mut context).is_pending());

        release(&PAGES, held);

        assert!(next.poll(&mut context).is_ready());
    }
}
