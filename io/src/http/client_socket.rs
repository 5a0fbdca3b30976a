//! Tells a client that has given up on a change from one that has only closed its write side.
//!
//! The first may have made later changes at another node, which this one would undo. The second still awaits its response.

use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::time::Duration;

use rollcall_cluster::limits;

use crate::sys;

/// A client that closes this long after its request has waited for the response.
const WAIT_MIN: Duration = Duration::from_millis(50);

/// The connection of a request. It is valid until [`super::HttpService::answer`] returns. The default is always open.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClientSocket {
    fd: Option<RawFd>,
    is_tls: bool,
}

impl ClientSocket {
    pub(super) fn new(fd: BorrowedFd<'_>, is_tls: bool) -> Self {
        Self { fd: Some(fd.as_raw_fd()), is_tls }
    }

    /// Asks the kernel, which has seen the close even if this core has not run since.
    pub fn has_given_up(self) -> bool {
        self.fd.and_then(sys::closed_peer).is_some_and(|peer| {
            // The close of TLS is data, which hides when the request has arrived.
            let waited = if self.is_tls { peer.silence } else { peer.open_for };
            // A client that pipelines has its request wait behind the earlier ones.
            waited >= WAIT_MIN && !peer.has_response || peer.silence >= limits::STALL_THRESHOLD
        })
    }
}
