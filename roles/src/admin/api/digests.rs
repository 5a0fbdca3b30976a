//! Answers the queries of other nodes' admin servers, so that any node can report on the whole
//! cluster.

use std::rc::Rc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use rollcall_core::limits;

use super::{data, services, session};
use crate::admin::node::Node;
use crate::admin::peer_query::Digest;
use crate::admin::survey;

/// How long to wait for another node's answer.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);

/// This node's answer as JSON. Returns `None` if the answer would be incomplete or too large for a
/// peer link.
pub(crate) async fn answer(node: Rc<dyn Node>, digest: Digest) -> Option<Vec<u8>> {
    let told = match digest {
        Digest::Registrations(kinds, id) => {
            session::of_service(&node, kinds, id, Vec::new(), true).await
        }
        Digest::Datum(id) => data::own_datum(&node, &id, true).await,
        Digest::Console(survey) => return survey::answer(&*node, &survey).await,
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
