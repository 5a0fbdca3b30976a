//! Changes a stored list of client addresses without losing a concurrent change.

use std::net::IpAddr;

use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::address_lists::AddressList;
use rollcall_protocol::message::Message;

use crate::node::AdminNode;
use crate::operations::settings;

/// Applies `change` to the list, again if another change came first. Writes nothing if the list
/// stays the same.
pub(super) async fn update(
    node: &dyn AdminNode,
    list: AddressList,
    change: impl Fn(&mut Vec<IpAddr>),
) -> Result<Result<(), Message>, ApiError> {
    let decide = |state: &MetaState| {
        let mut ips = list.read(state);
        change(&mut ips);
        Ok(Ok(list.replace(state, ips)))
    };
    settings::change(node, decide).await
}
