//! Overrides of the instances that a failover takes from another data center.
//!
//! No local list has such an address, so an ordinary override would end after a minute. An
//! operator's change therefore becomes a pinned override, which also lasts between failovers.

use rollcall_core::access::Caller;
use rollcall_meta_core::overrides::{self, Override, OverrideChange, OverrideRefusal};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;

use crate::node::AdminNode;
use crate::queries::failovers;

/// The change for an address that the service takes from another data center now, or `None` if the usual rules apply.
pub(super) async fn adapt(
    node: &dyn AdminNode,
    caller: &Caller,
    service: &DataInfoId,
    address: &InstanceAddress,
    change: &OverrideChange,
) -> Result<Option<OverrideChange>, OverrideRefusal> {
    let stored = Override::load(&node.meta(), &overrides::id(service, address));
    let is_decided = change.lift || change.pinned.is_some() || stored.is_pinned();
    if is_decided || !failovers::is_selected(&node.meta(), service) {
        return Ok(None);
    }
    let remote = failovers::of_service(node, service).await;
    if !remote.iter().flat_map(|it| &it.instances).any(|it| it.address == *address) {
        return Ok(None);
    }
    if !caller.is_operator {
        return Err(OverrideRefusal::OtherOwner);
    }
    let has_edits =
        change.enabled == Some(false) || change.weight.is_some() || !change.metadata.is_empty();
    let pinned = has_edits.then_some(true);
    Ok(Some(OverrideChange { pinned, may_precede: true, ..change.clone() }))
}
