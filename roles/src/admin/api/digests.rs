//! Digests of the whole cluster, whichever node is asked: what lies on others is asked of them, and is never left out in silence.

use std::rc::Rc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use rollcall_core::cluster::slots::Row;
use rollcall_core::limits;
use rollcall_core::meta::cluster::Node as Listed;
use rollcall_core::model::names::{DataInfoId, NodeId};
use rollcall_core::protocol::dns::Sought;
use rollcall_io::http::Response;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::session::{self, Kinds};
use super::{data, json as shape, services};
use crate::admin::console::{self, Survey};
use crate::admin::node::{Node, Unanswered, label};
use crate::admin::reply::{JSON, Problem, json, typed};

/// How long another node may take.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);

/// What one node asks of another for somebody who asked it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Digest {
    /// Who registered for a service on the connections of that node.
    Registrations(Kinds, DataInfoId),
    /// A service with all its publishers, if it lies there.
    Datum(DataInfoId),
    /// The names of the services that lie there and have publishers, of the group of this one.
    Services(DataInfoId),
    /// What the console shows of it.
    Console(Survey),
    /// What lies there that these names may mean.
    Named(Vec<Sought>),
}

/// What this node alone has to say to it, as JSON; nothing if it cannot tell all of it, or if that is too long for a link.
pub(crate) async fn answer(node: Rc<dyn Node>, digest: Digest) -> Option<Vec<u8>> {
    let told = match digest {
        Digest::Registrations(kinds, id) => {
            session::of_service(&node, kinds, id, Vec::new(), true).await
        }
        Digest::Datum(id) => data::own_datum(&node, &id, true).await,
        Digest::Console(survey) => return console::answer_survey(&*node, &survey).await,
        Digest::Services(of) => {
            let names = services::own(&*node, &of).await.ok()?;
            let json = serde_json::to_vec(&names).ok()?;
            return (json.len() <= limits::HTTP_DIGEST_BYTES_MAX).then_some(json);
        }
        Digest::Named(sought) => {
            let found = services::own_named(&*node, &sought).await.ok()?;
            return serde_json::to_vec(&found).ok();
        }
    };
    let body = Limited::new(told.ok()?.into_body(), limits::HTTP_DIGEST_BYTES_MAX);
    let whole = body.collect().await.ok()?;
    Some(whole.to_bytes().to_vec())
}

/// What each other session node has registered for a service.
pub(in crate::admin) async fn registrations_elsewhere(
    node: &dyn Node,
    kinds: Kinds,
    id: &DataInfoId,
) -> Result<Vec<Value>, Unanswered> {
    let Some(cluster) = node.cluster() else {
        return Ok(Vec::new());
    };
    let others = cluster.nodes.iter();
    let others = others.filter(|it| it.id != cluster.node && it.roles.session);
    // All are asked at once.
    let asked = others.map(|other| {
        let digest = Digest::Registrations(kinds, id.clone());
        (other, node.digest_of(other.id, digest))
    });
    let asked: Vec<_> = asked.collect();
    let mut told = Vec::with_capacity(asked.len());
    for (other, answer) in asked {
        let answer = answer.await;
        let answer = answer.and_then(|json| serde_json::from_slice(&json).ok());
        told.push(answer.ok_or_else(|| silent(other))?);
    }
    Ok(told)
}

/// A datum that lies on other nodes, as the first of them tells it that answers.
pub(in crate::admin) async fn datum_elsewhere(
    node: &dyn Node,
    id: &DataInfoId,
    row: &Row,
    shows_ids: bool,
) -> Result<Response, Problem> {
    for holder in row.holders() {
        let Some(told) = node.digest_of(holder, Digest::Datum(id.clone())).await else {
            continue;
        };
        if shows_ids {
            return Ok(typed(JSON, told));
        }
        if let Ok(mut datum) = serde_json::from_slice(&told) {
            shape::veil(&mut datum);
            return Ok(json(&datum));
        }
    }
    let nodes = node.cluster().map(|cluster| cluster.nodes);
    let nodes = nodes.into_iter().flatten();
    let has_it = nodes.filter(|it| row.holders().any(|holder| holder == it.id));
    let has_it: Vec<_> = has_it.map(|it| label(&it)).collect();
    let why = format!(
        "no node that stores {id} is responding: {}",
        has_it.join(", ")
    );
    Err(Problem::Unavailable { why })
}

fn silent(other: &Listed) -> Unanswered {
    Unanswered {
        core: None,
        why: format!("node {} did not respond; retry", label(other)),
    }
}

/// Whether a node is among those that have a service.
pub(in crate::admin) fn is_here(row: &Row, node: NodeId) -> bool {
    row.holders().any(|holder| holder == node)
}
