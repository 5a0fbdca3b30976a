//! Lists the publishers and subscribers of one service on one node.

use std::net::SocketAddr;

use rollcall_base::http::params::canonical;
use rollcall_core::limits;
use rollcall_core::model::names::{DataInfoId, Name};
use rollcall_core::query::{PublisherRow, Query, RegistrationRow, Selection, SubscriberRow};
use serde::{Deserialize, Serialize};

use crate::gather::{deadline, find_datum, for_each};
use crate::node::{AdminNode, QueryError};

/// The number of strings shown per publisher.
const STRINGS_MAX: usize = 4;
/// The number of characters shown per string.
const STRING_CHARS_MAX: usize = 300;

/// One node's view of a service.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ServiceDetail {
    pub(crate) version: i64,
    pub(crate) publishers: u64,
    /// The first publishers, up to the display limit.
    pub(crate) listed: Vec<Registrant>,
    pub(crate) subscribers: u64,
    pub(crate) consumers: Vec<Registrant>,
}

/// A publisher or subscriber. The registration id is omitted, because it is enough to cancel the
/// registration.
#[derive(Serialize, Deserialize)]
pub(crate) struct Registrant {
    pub(crate) address: SocketAddr,
    pub(crate) app: Option<Name>,
    pub(crate) zone: Option<Name>,
    pub(crate) since_ms: i64,
    /// The published strings, or the subscription's scope.
    pub(crate) says: Vec<String>,
    pub(crate) unsaid: usize,
    /// The version that a subscriber has acknowledged, and when.
    pub(crate) acknowledged: Option<(i64, u64)>,
}

impl Registrant {
    fn new(row: RegistrationRow, mut values: Vec<String>) -> Self {
        let omitted = values.len().saturating_sub(STRINGS_MAX);
        values.truncate(STRINGS_MAX);
        for text in &mut values {
            if let Some((end, _)) = text.char_indices().nth(STRING_CHARS_MAX) {
                text.truncate(end);
                text.push('…');
            }
        }
        Self {
            address: canonical(row.address),
            app: row.app,
            zone: row.zone,
            since_ms: row.registered_ms,
            says: values,
            unsaid: omitted,
            acknowledged: None,
        }
    }
}

/// The service's publishers stored on this node, and its subscribers connected here.
pub(crate) async fn local_service(
    node: &dyn AdminNode,
    id: &DataInfoId,
) -> Result<ServiceDetail, QueryError> {
    let (until, mut detail) = (deadline(node), ServiceDetail::default());
    let of = || Selection::DataInfoId(id.clone());
    if let Some(datum) = find_datum(node, id).await? {
        (detail.version, detail.publishers) = (datum.version, datum.publishers);
        let query = |after| Query::StoredPublishers { selection: of(), after };
        for_each(node, until, query, async |row: PublisherRow| {
            if detail.listed.len() < limits::CONSOLE_REGISTRATIONS_MAX {
                detail.listed.push(Registrant::new(row.registration, row.boxes));
            }
            Ok(())
        })
        .await?;
    }
    let query = |after| Query::Subscribers { selection: of(), after };
    for_each(node, until, query, async |row: SubscriberRow| {
        detail.subscribers += 1;
        if detail.consumers.len() < limits::CONSOLE_REGISTRATIONS_MAX {
            let scope = vec![row.scope.as_str().to_owned()];
            detail.consumers.push(Registrant {
                acknowledged: row.acknowledged.map(|it| (it.version.wire(), it.at_ms)),
                ..Registrant::new(row.registration, scope)
            });
        }
        Ok(())
    })
    .await?;
    Ok(detail)
}
