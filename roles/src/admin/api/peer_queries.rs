//! Answers the queries of other nodes' admin servers, so that any node can report on the whole
//! cluster.

use std::rc::Rc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use rollcall_core::limits;

use super::{data, services, session};
use crate::admin::node::AdminNode;
use crate::admin::peer_query::AdminPeerQuery;
use crate::admin::{overrides, survey};

/// How long to wait for another node's answer.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// This node's answer as JSON. Returns `None` if the answer would be incomplete or too large for a
/// peer link.
pub(crate) async fn answer(node: Rc<dyn AdminNode>, query: AdminPeerQuery) -> Option<Vec<u8>> {
    let response = match query {
        AdminPeerQuery::Registrations(kinds, id) => {
            session::of_service(&node, kinds, id, Vec::new(), true).await
        }
        AdminPeerQuery::Datum(id) => data::local_datum(&node, &id, true).await,
        AdminPeerQuery::Console(survey) => return survey::answer(&*node, &survey).await,
        AdminPeerQuery::Overrides(query) => return Some(overrides::answer(&*node, query).await),
        AdminPeerQuery::Services(of) => {
            let names = services::local_names(&*node, &of).await.ok()?;
            let json = serde_json::to_vec(&names).ok()?;
            return (json.len() <= limits::HTTP_DIGEST_BYTES_MAX).then_some(json);
        }
        AdminPeerQuery::Named(sought) => {
            let found = services::resolve_local(&*node, &sought).await.ok()?;
            return serde_json::to_vec(&found).ok();
        }
    };
    let body = Limited::new(response.ok()?.into_body(), limits::HTTP_DIGEST_BYTES_MAX);
    let collected = body.collect().await.ok()?;
    Some(collected.to_bytes().to_vec())
}
