//! The names of services, wherever in the cluster they lie.

use std::collections::BTreeSet;
use std::rc::Rc;

use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::dns::sought::{Found, Sought, look};
use rollcall_core::query::{DatumRow, Query};

use crate::admin::gather::{deadline, for_each};
use crate::admin::node::{Node, Pending, Unanswered};
use crate::admin::peer_query::Digest;

/// Those of the whole cluster that have publishers, in the order of their names; nothing unless every node tells its own.
pub(crate) async fn names(node: Rc<dyn Node>, of: DataInfoId) -> Option<Vec<String>> {
    let asked = ask_others(&*node, &Digest::Services(of.clone()));
    let mut names: BTreeSet<String> = own(&*node, &of).await.ok()?.into_iter().collect();
    for told in asked {
        let told: Vec<String> = serde_json::from_slice(&told.await?).ok()?;
        names.extend(told);
    }
    Some(names.into_iter().collect())
}

/// What each of these names means, among all services of the cluster that have publishers; nothing unless every node says so.
pub(crate) async fn named(node: Rc<dyn Node>, sought: Vec<Sought>) -> Option<Vec<Found>> {
    let asked = ask_others(&*node, &Digest::Named(sought.clone()));
    let mut found = own_named(&*node, &sought).await.ok()?;
    for told in asked {
        let told: Vec<Found> = serde_json::from_slice(&told.await?).ok()?;
        let pairs = found.iter_mut().zip(told);
        pairs.for_each(|(found, told)| found.add(&told));
    }
    Some(found)
}

/// Asks all other nodes that have services, at once.
fn ask_others(node: &dyn Node, digest: &Digest) -> Vec<Pending<Option<Vec<u8>>>> {
    let cluster = node.cluster();
    let nodes = cluster.iter().flat_map(|cluster| {
        let others = cluster.nodes.iter();
        others.filter(|it| it.id != cluster.node && it.roles.data)
    });
    let asked = nodes.map(|other| node.digest_of(other.id, digest.clone()));
    asked.collect()
}

/// What these names mean among those that lie on this node.
pub(in crate::admin) async fn own_named(
    node: &dyn Node,
    sought: &[Sought],
) -> Result<Vec<Found>, Unanswered> {
    let mut found = vec![Found::default(); sought.len()];
    let query = |after| Query::Datums { after };
    for_each(node, deadline(node), query, async |datum: DatumRow| {
        if datum.publishers > 0 {
            look(&mut found, sought, &datum.data_info_id);
        }
        Ok(())
    })
    .await?;
    Ok(found)
}

/// Those that lie on this node.
pub(in crate::admin) async fn own(
    node: &dyn Node,
    of: &DataInfoId,
) -> Result<Vec<String>, Unanswered> {
    let mut names = Vec::new();
    let query = |after| Query::Datums { after };
    for_each(node, deadline(node), query, async |datum: DatumRow| {
        let id = datum.data_info_id;
        let is_meant = (id.instance_id(), id.group()) == (of.instance_id(), of.group());
        if datum.publishers > 0 && is_meant {
            names.push(id.data_id().to_owned());
        }
        Ok(())
    })
    .await?;
    Ok(names)
}
