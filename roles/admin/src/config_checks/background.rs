//! Runs the slow part of a request on another thread, for one request at a time.

use std::cell::RefCell;

use futures_channel::oneshot;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::executor::rt;

use super::syntax;
use crate::node::LargeResponsePermit;

thread_local! {
    /// The control executor serves all these requests.
    static PERMIT: LargeResponsePermit = LargeResponsePermit::default();
    // Bounded by the requests in progress.
    static WAITING: RefCell<Vec<oneshot::Sender<()>>> = const { RefCell::new(Vec::new()) };
}

/// Every write of a config entry may wait here, so polling would limit their rate.
async fn acquire() -> LargeResponsePermit {
    loop {
        if let Some(permit) = PERMIT.with(LargeResponsePermit::take) {
            return permit;
        }
        let (sender, released) = oneshot::channel();
        WAITING.with_borrow_mut(|waiting| {
            waiting.retain(|it| !it.is_canceled());
            waiting.push(sender);
        });
        // Dropping the sender is the signal.
        let _ = released.await;
    }
}

/// Wakes all waiting requests, because the first may be canceled before it runs.
fn release(permit: LargeResponsePermit) {
    drop((permit, WAITING.take()));
}

pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let busy =
        || ApiError::Unavailable { why: "the node is busy with other pages; try again".to_owned() };
    let permit = rt::timeout(limits::CONFIG_TURN_WAIT, acquire()).await.ok_or_else(busy)?;
    let (sender, result) = oneshot::channel();
    // The task keeps the permit until the thread ends, even if the browser has left.
    rt::spawn(async move {
        let outcome = rt::on_thread_with(syntax::thread_builder(), work).await;
        release(permit);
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
        let held = PERMIT.with(LargeResponsePermit::take).expect("a free permit");
        let mut next = pin!(acquire());
        assert!(next.as_mut().poll(&mut context).is_pending());

        release(held);

        assert!(next.poll(&mut context).is_ready());
    }
}
