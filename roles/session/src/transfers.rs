//! Threads for requests and responses that are too large for a data core.

use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

/// Runs work on a thread of its own. The caller's reservation or permit bounds their number.
pub(crate) async fn off_core<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    let failed =
        || Refusal::new(RefusalKind::Unavailable, "cannot run a thread for the request; retry");
    Box::pin(rt::on_thread(work)).await.ok_or_else(failed)
}

/// Like [`off_core`], but work on few bytes runs at once.
pub(crate) async fn off_core_if_large<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    if bytes > limits::CONFIG_INLINE_BYTES_MAX { off_core(work).await } else { Ok(work()) }
}
