//! Identifies the peers of a node that has not started yet. Each connection ends after its handshake.
//!
//! The process has not selected its runtime at that point, so these functions block, and use a
//! temporary epoll executor.

use std::io;
use std::net::TcpListener;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;

use futures_channel::oneshot;
use rollcall_core::cluster::link::NodeIdentity;
use rollcall_core::limits;

use super::acceptor::accept_handshake;
use super::cluster_id::identify_any;
use super::dial::resolve;
use super::local::LinkEndpoint;
use crate::executor::rt;
use crate::peer_socket::PeerSocket;
use crate::runtime::{self, RuntimeBackend};

/// Returns the authenticated nodes that respond in time at these addresses (`host:port`).
pub fn identify_peers(
    local: Arc<LinkEndpoint>,
    addresses: Vec<String>,
) -> io::Result<Vec<NodeIdentity>> {
    block_on(move || async move {
        let mut responses = Vec::new();
        for address in addresses {
            let (responder, response) = oneshot::channel();
            let local = Arc::clone(&local);
            rt::spawn(async move {
                let found =
                    rt::timeout(limits::LINK_IDENTIFY_TIMEOUT, dial(&local, &address)).await;
                let _ = responder.send(found.flatten());
            });
            responses.push(response);
        }
        let mut peers = Vec::new();
        for response in responses {
            peers.extend(response.await.ok().flatten());
        }
        peers
    })
}

/// Returns the first authenticated node that connects to `listener` in time.
pub fn identify_dialer(
    local: Arc<LinkEndpoint>,
    listener: TcpListener,
) -> io::Result<Option<NodeIdentity>> {
    block_on(move || async move {
        rt::timeout(limits::LINK_IDENTIFY_TIMEOUT, accept(&local, listener)).await.transpose()
    })?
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

async fn accept(local: &LinkEndpoint, listener: TcpListener) -> io::Result<NodeIdentity> {
    let listener = runtime::TcpListener::from_std(listener)?;
    loop {
        let stream = listener.accept().await?;
        if let Ok(from) = stream.peer_addr()
            && let Ok((peer, _)) = accept_handshake(local, &PeerSocket::new(stream), from).await
        {
            return Ok(peer.hello.identity);
        }
    }
}

/// Runs `main` on a thread of its own, because a thread keeps the runtime that it has used.
fn block_on<T>(main: impl FnOnce() -> T + Send + 'static) -> io::Result<T::Output>
where
    T: Future + 'static,
    T::Output: Send,
{
    thread::Builder::new()
        .spawn(move || RuntimeBackend::Epoll.run("identify", None, main))?
        .join()
        .unwrap_or_else(|panic| resume_unwind(panic))
}
