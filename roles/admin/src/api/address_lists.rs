//! Changes a stored list of client addresses without losing a concurrent change.

use std::net::IpAddr;

use rollcall_base::http::reply::ApiError;
use rollcall_core::meta::address_lists::AddressList;
use rollcall_core::meta::{MetaRefusal, MetaState};

use crate::node::AdminNode;
use crate::node::split_refusal;
use crate::settings::{self, UpdateError};

/// Applies `change` to the list, again if another change came first. Writes nothing if the list
/// stays the same.
pub(super) async fn update(
    node: &dyn AdminNode,
    list: AddressList,
    change: impl Fn(&mut Vec<IpAddr>),
) -> Result<Result<(), MetaRefusal>, ApiError> {
    let decide = |state: &MetaState| {
        let mut ips = list.read(state);
        change(&mut ips);
        Ok(list.replace(state, ips).into())
    };
    match settings::update(node, decide).await {
        Ok(decided) => Ok(decided.map(drop)),
        Err(UpdateError::Proposal(error)) => split_refusal(Err(error)),
        Err(error) => Err(ApiError::Unavailable {
            why: error.to_string(),
        }),
    }
}
