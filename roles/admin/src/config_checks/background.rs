//! Runs the slow part of a request on another thread, for one request at a time.

use std::time::Duration;

use futures_channel::oneshot;
use rollcall_base::http::reply::ApiError;
use rollcall_io::executor::rt;

use crate::node::LargeResponsePermit;

const PERMIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

thread_local! {
    /// The control executor serves all these requests.
    static PERMIT: LargeResponsePermit = LargeResponsePermit::default();
}

pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let busy =
        || ApiError::Unavailable { why: "the node is busy with other pages; try again".to_owned() };
    let permit =
        wait_for_permit(|| PERMIT.with(LargeResponsePermit::take)).await.ok_or_else(busy)?;
    let (sender, result) = oneshot::channel();
    // The task keeps the permit until the thread ends, even if the browser has left.
    rt::spawn(async move {
        let outcome = rt::on_thread(work).await;
        drop((sender.send(outcome), permit));
    });
    result.await.ok().flatten().ok_or_else(busy)
}

/// Waits a while for a permit that another request may have.
pub(crate) async fn wait_for_permit(
    take: impl Fn() -> Option<LargeResponsePermit>,
) -> Option<LargeResponsePermit> {
    let taken = async {
        loop {
            match take() {
                Some(permit) => return permit,
                None => rt::sleep(PERMIT_POLL_INTERVAL).await,
            }
        }
    };
    rt::timeout(limits::CONFIG_TURN_WAIT, taken).await
}
