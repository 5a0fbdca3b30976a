//! Finds the services that DNS names stand for, across the cluster.
//!
//! A lookup fails unless the nodes that respond have a copy of every slot, because a missing name would
//! read as a service that does not exist. An isolated node answers from what it knows instead.
//!
//! A name without local publishers is then sought among the services that may fail over.

use std::rc::Rc;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::query::{DatumRow, Query, Selection};
use rollcall_io::executor::rt;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::centers::Center;
use rollcall_protocol::dns::search::{NameMatch, NameMatcher, NameSearch};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::version::DatumVersion;

use super::remote_names::RemoteNames;
use crate::node::{AdminNode, QueryError};
use crate::queries::copies::OwnPublishers;
use crate::queries::gather::{deadline, for_each};
use crate::queries::keys::current_guard;
use crate::queries::peers::{ask, peer_queries};
use crate::queries::scan::{Pacer, has_all_slots};

peer_queries! {
    Resolve(sought: Vec<NameSearch>) -> json(Vec<NameMatch>) = Named(sought);
}

/// Resolves DNS names against all services that anonymous clients may see.
pub async fn resolve(
    node: Rc<dyn AdminNode>,
    remote: &RemoteNames,
    sought: Vec<NameSearch>,
) -> Option<Vec<NameMatch>> {
    let mut found = resolve_in_cluster(&*node, &sought).await?;
    if found.iter().all(NameMatch::has_publishers) {
        return Some(found);
    }
    let known = remote.look_up(&node).await;
    if known.is_pending {
        return None;
    }
    found
        .iter_mut()
        .zip(&sought)
        .for_each(|(it, search)| it.is_incomplete = known.may_lack(search));
    let mut services = known.iter().peekable();
    if services.peek().is_none() {
        return Some(found);
    }
    let (guard, mut matcher) = (current_guard(&node.meta(), false), NameMatcher::new(&sought));
    let pacer = Pacer::new(&*node);
    for service in services {
        if guard.allows(None, Permission::Subscribe, service) {
            matcher.compare(service, true);
        }
        pacer.pace().await.ok()?;
    }
    let pairs = found.iter_mut().zip(matcher.finish());
    pairs.filter(|(own, _)| !own.has_publishers()).for_each(|(own, remote)| own.merge(&remote));
    Some(found)
}

async fn resolve_in_cluster(node: &dyn AdminNode, sought: &[NameSearch]) -> Option<Vec<NameMatch>> {
    let Some(cluster) = node.cluster() else {
        return resolve_local(node, sought).await.ok();
    };
    let mut pending: Vec<_> = cluster
        .nodes
        .iter()
        .filter(|it| it.roles.data && it.id != cluster.node)
        .map(|it| (it.id, ask(node, it.id, Resolve(sought.to_vec()))))
        .collect();
    let peer_count = pending.len();
    let mut found = resolve_local(node, sought).await.ok()?;
    let mut responded = Vec::new();
    for timeout in limits::READ_ATTEMPT_TIMEOUTS {
        let deadline = node.monotonic() + timeout;
        for (peer, mut response) in std::mem::take(&mut pending) {
            let now = node.monotonic();
            let is_skipped = timeout == limits::READ_ATTEMPT_TIMEOUTS[0]
                && node.late_peers().late_at(now, peer).is_some();
            let left = if is_skipped { Duration::ZERO } else { deadline.since(now) };
            match rt::timeout(left, &mut response).await {
                Some(Ok(matches)) => {
                    found
                        .iter_mut()
                        .zip(matches)
                        .for_each(|(found, of_peer)| found.merge(&of_peer));
                    responded.push(peer);
                }
                Some(Err(_)) => {}
                None => {
                    if !is_skipped {
                        node.late_peers().insert(node.monotonic(), peer);
                    }
                    pending.push((peer, response));
                }
            }
        }
        if responded.len() == peer_count
            || node.facts().is_isolated
            || has_all_slots(node, &responded).await
        {
            return Some(found);
        }
    }
    None
}

/// Resolves DNS names against the services stored on this node. Those that anonymous clients may
/// not see are skipped, so they neither reveal themselves nor hide a service with a similar name.
pub(crate) async fn resolve_local(
    node: &dyn AdminNode,
    sought: &[NameSearch],
) -> Result<Vec<NameMatch>, QueryError> {
    let (guard, centers) = (current_guard(&node.meta(), false), Center::for_failover(&node.meta()));
    let mut matcher = NameMatcher::new(sought);
    for_each_service(node, |id, has_publishers| {
        if !guard.allows(None, Permission::Subscribe, id) {
            return;
        }
        if !has_publishers && centers.iter().any(|it| it.is_failover_for(id)) {
            matcher.compare_selected(id);
        } else {
            matcher.compare(id, has_publishers);
        }
    })
    .await?;
    Ok(matcher.finish())
}

/// Visits each service that this node stores, possibly twice, and tells whether DNS clients get publishers.
/// On an isolated node that includes the services of its own clients, which may have reached no
/// owner.
async fn for_each_service(
    node: &dyn AdminNode,
    mut visit: impl FnMut(&DataInfoId, bool),
) -> Result<(), QueryError> {
    let stored = |after| Query::Datums { after };
    for_each(node, deadline(node), stored, async |row: DatumRow| {
        // A service that was only ever subscribed to has no version.
        if row.publishers > 0 || row.version > DatumVersion::UNKNOWN.wire() {
            visit(&row.data_info_id, row.is_listed_at_stop.unwrap_or(row.publishers > 0));
        }
        Ok(())
    })
    .await?;
    OwnPublishers::read(node, Selection::All).await?.services().for_each(|it| visit(it, true));
    Ok(())
}
