//! Identifies the peers of a node that has not started yet. Each connection ends after its handshake.
//!
//! The process has not selected its runtime at that point, so the caller blocks, and the work runs on
//! a temporary epoll executor.

use std::io;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_cluster::limits;
use rollcall_cluster::link::NodeIdentity;

use super::cluster_id::identify_any;
use super::dial::resolve;
use super::local::LinkEndpoint;
use crate::executor::rt;
use crate::runtime::RuntimeBackend;

/// How often the waiting thread looks for the result or a cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Returns the authenticated nodes that respond in time at these addresses (`host:port`), or `None` as
/// soon as `is_cancelled` returns true.
pub fn identify_peers(
    local: Arc<LinkEndpoint>,
    addresses: Vec<String>,
    mut is_cancelled: impl FnMut() -> bool,
) -> io::Result<Option<Vec<NodeIdentity>>> {
    // A thread keeps the runtime that it has used, so this needs one of its own.
    let dialing = thread::Builder::new().spawn(move || {
        RuntimeBackend::Epoll.run("identify", None, || dial_all(local, addresses))
    })?;
    while !dialing.is_finished() {
        if is_cancelled() {
            return Ok(None);
        }
        thread::sleep(POLL_INTERVAL);
    }
    dialing.join().unwrap_or_else(|panic| resume_unwind(panic)).map(Some)
}

async fn dial_all(local: Arc<LinkEndpoint>, addresses: Vec<String>) -> Vec<NodeIdentity> {
    let mut responses = Vec::new();
    for address in addresses {
        let (responder, response) = oneshot::channel();
        let local = Arc::clone(&local);
        rt::spawn(async move {
            let found = rt::timeout(limits::LINK_HANDSHAKE_TIMEOUT, dial(&local, &address)).await;
            let _ = responder.send(found.flatten());
        });
        responses.push(response);
    }
    let mut peers = Vec::new();
    for response in responses {
        peers.extend(response.await.ok().flatten());
    }
    peers
}

async fn dial(local: &LinkEndpoint, name: &str) -> Option<NodeIdentity> {
    let is_tls_optional = local.tls().is_some_and(|tls| !tls.is_required);
    for address in resolve(name).await.ok()? {
        let found = match identify_any(local, address, true).await {
            Err(error) if error.is_about_tls() && is_tls_optional => {
                identify_any(local, address, false).await
            }
            found => found,
        };
        if let Ok(peer) = found {
            return Some(peer);
        }
    }
    None
}
