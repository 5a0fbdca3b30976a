//! Tests what is at a port, without a link. A refused connection alone does not show that its process is
//! down: see [`super::exit_watch`].

use rollcall_cluster::limits;
use rollcall_cluster::link::{HandshakeError, NodeIdentity};

use super::dial::{DialError, connect, identify, resolve};
use super::local::LinkEndpoint;
use crate::executor::rt;

/// Whether every socket address of `host:port` actively refuses a connection, within a second.
pub async fn refuses_connections(address: &str) -> bool {
    let all_refuse = async {
        let addresses = resolve(address).await.unwrap_or_default();
        for &address in &addresses {
            if !matches!(connect(address).await, Err(DialError::Closed(_))) {
                return false;
            }
        }
        !addresses.is_empty()
    };
    rt::timeout(limits::LINK_REFUSAL_TIMEOUT, all_refuse).await == Some(true)
}

/// The node at `host:port`, or why its handshake was refused. `None` if no node responds there.
pub async fn identify_node(
    local: &LinkEndpoint,
    address: &str,
) -> Option<Result<NodeIdentity, HandshakeError>> {
    let mut refusal = None;
    for address in resolve(address).await.unwrap_or_default() {
        let mut next = Some(local.security().preferred());
        while let Some(security) = next {
            let failure = match identify(local, address, security).await {
                Ok(identity) => return Some(Ok(identity)),
                Err(failure) => failure,
            };
            next = local.security().fallback(security).filter(|_| failure.is_about_tls());
            if let DialError::Refused(failed) = failure {
                refusal = Some(Err(failed));
            }
        }
    }
    refusal
}
