//! Shows the work of a request whether its client still waits for the response.
//!
//! The server lets every request run to completion, so that no change stops halfway. Work that can end
//! early checks this flag, from any thread.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::transport::HttpTransport;
use crate::executor::rt;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// An extension of the requests that [`super::HttpService::watches_client`] selects.
#[derive(Clone, Debug, Default)]
pub struct ClientPresence {
    has_left: Arc<AtomicBool>,
}

/// Also ends the work if the connection drops the request.
struct LeftOnDrop(ClientPresence);

impl ClientPresence {
    /// Whether the client has given up.
    pub fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Relaxed)
    }

    /// Awaits the response, and watches the connection meanwhile.
    pub(super) async fn watch<T>(
        self,
        transport: &HttpTransport,
        response: impl Future<Output = T>,
    ) -> T {
        let (mut response, guard) = (pin!(response), LeftOnDrop(self));
        while !transport.is_abandoned() {
            if let Some(response) = rt::timeout(CHECK_INTERVAL, response.as_mut()).await {
                return response;
            }
        }
        drop(guard);
        response.await
    }
}

impl Drop for LeftOnDrop {
    fn drop(&mut self) {
        self.0.has_left.store(true, Ordering::Relaxed);
    }
}
