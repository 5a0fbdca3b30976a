//! Looks up service names across the cluster.
//!
//! A lookup fails unless every data node responds, because a missing name would read as a service
//! that does not exist. An isolated node answers from what it knows instead.

use std::collections::BTreeSet;
use std::rc::Rc;

use rollcall_core::auth::{AccessKeys, Permission};
use rollcall_core::gateway::Guard;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::model::version::DatumVersion;
use rollcall_core::protocol::dns::search::{NameMatch, NameMatcher, NameSearch};
use rollcall_core::query::{DataInfoIdRow, DatumRow, Query};

use crate::gather::{deadline, for_each};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::PeerError;
use crate::peers::{ask_all, peer_queries};

peer_queries! {
    ServiceNames(of: DataInfoId) -> json(Vec<String>) = Services(of);
    Resolve(sought: Vec<NameSearch>) -> json(Vec<NameMatch>) = Named(sought);
}

/// The sorted names of all services with publishers in the tenant and group of `of`.
pub(crate) async fn names(node: Rc<dyn AdminNode>, of: DataInfoId) -> Option<Vec<String>> {
    let pending = ask_all(&*node, |it| it.roles.data, ServiceNames(of.clone()));
    let mut names: BTreeSet<String> = local_names(&*node, &of).await.ok()?.into_iter().collect();
    for (_, response) in pending.await {
        names.extend(required(&*node, response)?);
    }
    Some(names.into_iter().collect())
}

/// Resolves DNS names against all services of the cluster that anonymous clients may see.
pub async fn resolve(node: Rc<dyn AdminNode>, sought: Vec<NameSearch>) -> Option<Vec<NameMatch>> {
    let pending = ask_all(&*node, |it| it.roles.data, Resolve(sought.clone()));
    let mut found = resolve_local(&*node, &sought).await.ok()?;
    for (_, response) in pending.await {
        let pairs = found.iter_mut().zip(required(&*node, response)?);
        pairs.for_each(|(found, response)| found.merge(&response));
    }
    Some(found)
}

/// A peer's rows. Only an isolated node does without those of a peer that does not respond.
fn required<T>(node: &dyn AdminNode, response: Result<Vec<T>, PeerError>) -> Option<Vec<T>> {
    match response {
        Ok(rows) => Some(rows),
        Err(PeerError::Undecodable) => None,
        Err(_) => node.facts().is_isolated.then(Vec::new),
    }
}

/// Resolves DNS names against the services stored on this node. Those that anonymous clients may
/// not see are skipped, so they neither reveal themselves nor hide a service with a similar name.
pub(crate) async fn resolve_local(
    node: &dyn AdminNode,
    sought: &[NameSearch],
) -> Result<Vec<NameMatch>, QueryError> {
    let mut keys = AccessKeys::new(None);
    keys.reload(&node.meta());
    let guard = Guard::new(keys);
    let mut matcher = NameMatcher::new(sought);
    for_each_service(node, |id, has_publishers| {
        if guard.allows(None, Permission::Subscribe, id) {
            matcher.compare(id, has_publishers);
        }
    })
    .await?;
    Ok(matcher.finish())
}

/// The names of this node's services with publishers in the tenant and group of `of`.
pub(crate) async fn local_names(
    node: &dyn AdminNode,
    of: &DataInfoId,
) -> Result<Vec<String>, QueryError> {
    let mut names = Vec::new();
    for_each_service(node, |id, has_publishers| {
        if has_publishers && (id.instance_id(), id.group()) == (of.instance_id(), of.group()) {
            names.push(id.data_id().to_owned());
        }
    })
    .await?;
    Ok(names)
}

/// Visits each service that this node stores, possibly twice, and tells whether it has publishers.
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
            visit(&row.data_info_id, row.publishers > 0);
        }
        Ok(())
    })
    .await?;
    if !node.facts().is_isolated {
        return Ok(());
    }
    let in_use = |after| Query::DataInfoIds { after };
    for_each(node, deadline(node), in_use, async |row: DataInfoIdRow| {
        if row.publishers > 0 {
            visit(&row.data_info_id, true);
        }
        Ok(())
    })
    .await
}
