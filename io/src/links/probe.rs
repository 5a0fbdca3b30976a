//! Tests whether a port refuses connections. That alone does not show that its process is down: see
//! [`super::exit_watch`].

use rollcall_cluster::limits;

use super::dial::{DialError, connect, resolve};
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
