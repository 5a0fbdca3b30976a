//! The runtime that openraft runs on: [`Runtime`], with longer timeouts.
//!
//! openraft 0.9 abandons an append after one heartbeat interval and a vote request after the minimum election timeout. Neither allows for a
//! slow link or disk, and raising them would delay every failover. Here they outlast the timeouts of the `network` module, which apply instead.

use std::future::Future;
use std::time::Duration;

use openraft::AsyncRuntime;

use super::timings::RPC_TIMEOUT_MAX;
use super::types::Runtime;

/// Adds [`RPC_TIMEOUT_MAX`] to every timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PatientRuntime;

impl AsyncRuntime for PatientRuntime {
    type JoinError = <Runtime as AsyncRuntime>::JoinError;
    type JoinHandle<T: 'static> = <Runtime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Runtime as AsyncRuntime>::Sleep;
    type Instant = <Runtime as AsyncRuntime>::Instant;
    type TimeoutError = <Runtime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R>> = <Runtime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <Runtime as AsyncRuntime>::ThreadLocalRng;
    type OneshotSender<T> = <Runtime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiver<T> = <Runtime as AsyncRuntime>::OneshotReceiver<T>;
    type OneshotReceiverError = <Runtime as AsyncRuntime>::OneshotReceiverError;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + 'static,
        T::Output: 'static,
    {
        Runtime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Runtime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Runtime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R>>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        Runtime::timeout(duration + RPC_TIMEOUT_MAX, future)
    }

    fn timeout_at<R, F: Future<Output = R>>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Runtime::timeout_at(deadline + RPC_TIMEOUT_MAX, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Runtime::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Runtime::thread_rng()
    }

    fn oneshot<T>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        Runtime::oneshot()
    }
}
