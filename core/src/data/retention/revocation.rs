//! Ends the grace period of publishers whose access key no longer allows them. They have no session
//! that could remove them.

use rollcall_cluster::exchange::Removal;
use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::publisher::Publisher;

use crate::access::KeyChange;
use crate::data::ShardWriter;
use crate::data::topology::Topology;

/// Repeats a change for the sessions that were lost since. Only the claims of keys are certain to have
/// ended, and a later one has a later credential.
pub(in crate::data) fn revoke_missed<T: Topology>(
    writer: &mut ShardWriter<'_, T>,
    now: Now,
    change: &KeyChange,
    at_ms: u64,
) {
    revoke(writer, now, change, &|claim| {
        claim.registered.wall_ms() <= at_ms
            && claim.register_id.owner().is_some_and(|it| !it.is_certificate())
    });
}

/// Removes the selected claims that `change` ends and that were restored from a journal, or whose session is
/// down.
pub(in crate::data) fn revoke<T: Topology>(
    writer: &mut ShardWriter<'_, T>,
    now: Now,
    change: &KeyChange,
    is_selected: &dyn Fn(&Publisher) -> bool,
) {
    let (graces, mut ended) = (&writer.state.retention.lost_sessions, Vec::new());
    if writer.state.retention.awaited_count == 0 && !graces.has_grace_periods() {
        return;
    }
    for (service, datum) in writer.state.datums.iter() {
        let slot = writer.topology.slot_of(service);
        for claim in datum.claims() {
            let has_no_session = claim.awaits_client()
                || slot.is_some_and(|slot| graces.contains(slot, claim.holder));
            if has_no_session
                && is_selected(claim)
                && writer.topology.may_remove(service)
                && change.ends_publisher(&claim.register_id, service)
            {
                ended.push((service.clone(), claim.clone()));
            }
        }
    }
    for (service, claim) in ended {
        let id = claim.register_id.clone();
        if claim.awaits_client() {
            writer.restart().remove_all(now, &service, vec![id], Cause::Revoked);
        } else {
            let removal = Removal {
                holder: claim.holder,
                precedence: claim.precedence,
                may_return: false,
                successor: None,
            };
            writer.remove(now, service, id, &removal, Cause::Revoked);
        }
    }
}
