//! Lists the publishers and subscribers of one service on one node.

use std::net::SocketAddr;

use rollcall_core::limits;
use rollcall_core::model::names::{DataInfoId, Name};
use rollcall_core::query::{PublisherRow, Query, RegistrationRow, Selection, SubscriberRow};
use serde::{Deserialize, Serialize};

use crate::admin::gather::{deadline, find_datum, for_each};
use crate::admin::node::{Node, Unanswered};
use crate::admin::params::canonical;

/// The number of strings shown per publisher.
const STRINGS_SHOWN: usize = 4;
/// The number of characters shown per string.
const STRING_SHOWN: usize = 300;

/// One node's view of a service.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::admin) struct Kept {
    pub(in crate::admin) version: i64,
    pub(in crate::admin) publishers: u64,
    /// The first publishers, up to the display limit.
    pub(in crate::admin) listed: Vec<Party>,
    pub(in crate::admin) subscribers: u64,
    pub(in crate::admin) consumers: Vec<Party>,
}

/// A publisher or subscriber. The registration id is omitted, because it is enough to cancel the
/// registration.
#[derive(Serialize, Deserialize)]
pub(in crate::admin) struct Party {
    pub(in crate::admin) address: SocketAddr,
    pub(in crate::admin) app: Option<Name>,
    pub(in crate::admin) zone: Option<Name>,
    pub(in crate::admin) since_ms: i64,
    /// The published strings, or the subscription's scope.
    pub(in crate::admin) says: Vec<String>,
    pub(in crate::admin) unsaid: usize,
}

impl Party {
    fn of(row: RegistrationRow, mut says: Vec<String>) -> Self {
        let unsaid = says.len().saturating_sub(STRINGS_SHOWN);
        says.truncate(STRINGS_SHOWN);
        for text in &mut says {
            if let Some((end, _)) = text.char_indices().nth(STRING_SHOWN) {
                text.truncate(end);
                text.push('…');
            }
        }
        Self {
            address: canonical(row.address),
            app: row.app,
            zone: row.zone,
            since_ms: row.registered_ms,
            says,
            unsaid,
        }
    }
}

/// The service's publishers stored on this node, and its subscribers connected here.
pub(in crate::admin) async fn here(node: &dyn Node, id: &DataInfoId) -> Result<Kept, Unanswered> {
    let (until, mut kept) = (deadline(node), Kept::default());
    let of = || Selection::DataInfoId(id.clone());
    if let Some(datum) = find_datum(node, id).await? {
        (kept.version, kept.publishers) = (datum.version, datum.publishers);
        let query = |after| Query::StoredPublishers { of: of(), after };
        for_each(node, until, query, async |row: PublisherRow| {
            if kept.listed.len() < limits::CONSOLE_PARTIES_MAX {
                kept.listed.push(Party::of(row.registration, row.boxes));
            }
            Ok(())
        })
        .await?;
    }
    let query = |after| Query::Subscribers { of: of(), after };
    for_each(node, until, query, async |row: SubscriberRow| {
        kept.subscribers += 1;
        if kept.consumers.len() < limits::CONSOLE_PARTIES_MAX {
            let scope = vec![row.scope.as_str().to_owned()];
            kept.consumers.push(Party::of(row.registration, scope));
        }
        Ok(())
    })
    .await?;
    Ok(kept)
}
