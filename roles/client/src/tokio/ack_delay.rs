//! Delays a push's acknowledgement, so that the subscribers run first, as do other clients on this
//! thread that receive the same change. Sending the acknowledgement takes longer than handling the
//! push.
//!
//! The first client yields until no more clients join it, and the others wait for that.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use ::tokio::sync::watch;
use ::tokio::task::yield_now;
use ::tokio::time::{Instant, timeout};
use rollcall_client_core::limits;

/// How often the first client yields, plus once per waiting client. On an idle runtime this takes
/// microseconds.
const YIELDS_MIN: usize = 10;

thread_local! {
    /// The current round. It ends when the first client stops yielding.
    static ROUND: RefCell<Weak<watch::Sender<()>>> = const { RefCell::new(Weak::new()) };
}

/// Returns when it is time to acknowledge.
pub(super) async fn delay_ack() {
    match ROUND.with_borrow(|round| Some(round.upgrade()?.subscribe())) {
        // The timeout is needed because the first client may be on another runtime that is not
        // being driven.
        Some(mut round) => drop(timeout(limits::CLIENT_ACK_DELAY_MAX, round.changed()).await),
        None => lead_round().await,
    }
}

async fn lead_round() {
    let round = Arc::new(watch::Sender::new(()));
    ROUND.set(Arc::downgrade(&round));
    let end = Instant::now() + limits::CLIENT_ACK_DELAY_MAX;
    let (mut waiting, mut quiet_turns) = (0, 0);
    while quiet_turns < YIELDS_MIN + waiting {
        yield_now().await;
        // Checked after the yield, so that the subscribers run first even if the thread was preempted.
        if Instant::now() >= end {
            return;
        }
        let before = std::mem::replace(&mut waiting, round.receiver_count());
        quiet_turns = if waiting > before { 0 } else { quiet_turns + 1 };
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use ::tokio::runtime::{Builder, Runtime};

    use super::*;

    fn runtime() -> Runtime {
        let runtime = Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime")
    }

    #[test]
    fn a_joining_client_acknowledges_with_the_first() {
        let runtime = runtime();
        let _inside = runtime.enter();
        let context = &mut Context::from_waker(Waker::noop());
        let (mut first, mut second) = (pin!(delay_ack()), pin!(delay_ack()));

        assert!(first.as_mut().poll(context).is_pending());
        assert!((0..100).all(|_| second.as_mut().poll(context).is_pending()));

        assert!((0..100).any(|_| first.as_mut().poll(context).is_ready()));
        assert!(second.poll(context).is_ready());
    }

    #[test]
    fn waiting_for_a_stalled_first_client_times_out() {
        let context = &mut Context::from_waker(Waker::noop());
        let mut first = pin!(delay_ack());
        assert!(first.as_mut().poll(context).is_pending());

        let second = async { timeout(limits::PUSH_TIMEOUT, delay_ack()).await };

        assert!(runtime().block_on(second).is_ok());
    }
}
