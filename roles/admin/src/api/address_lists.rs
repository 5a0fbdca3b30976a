//! Changes a stored list of client addresses without losing a concurrent change.

use std::net::IpAddr;

use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_core::meta::MetaRefusal;
use rollcall_core::meta::address_lists::AddressList;

use crate::node::AdminNode;
use crate::node::split_refusal;

/// Applies `change` to the list, again if another change came first. Writes nothing if the list
/// stays the same.
pub(super) async fn update(
    node: &dyn AdminNode,
    list: AddressList,
    change: impl Fn(&mut Vec<IpAddr>),
) -> Result<Result<(), MetaRefusal>, ApiError> {
    for _ in 0..limits::ADDRESS_LIST_ATTEMPTS_MAX {
        let mut ips = list.read(&node.meta());
        change(&mut ips);
        let Some(command) = list.replace(&node.meta(), ips) else {
            return Ok(Ok(()));
        };
        match split_refusal(node.propose(command).await)? {
            Err(MetaRefusal::NotNewer { .. }) => {}
            outcome => return Ok(outcome.map(drop)),
        }
    }
    Err(ApiError::Unavailable {
        why: "too many concurrent requests change this list; retry".into(),
    })
}
