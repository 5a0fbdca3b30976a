//! Lists the publishers and subscribers of one service on one node.

use std::net::SocketAddr;

use rollcall_core::limits;
use rollcall_core::model::names::{DataInfoId, Name};
use rollcall_core::query::{PublisherRow, Query, RegistrationRow, Selection, SubscriberRow};
use serde::{Deserialize, Serialize};

use crate::admin::gather::{deadline, find_datum, for_each};
use crate::admin::node::{AdminNode, QueryError};
use crate::http::params::canonical;

/// The number of strings shown per publisher.
const STRINGS_MAX: usize = 4;
/// The number of characters shown per string.
const STRING_CHARS_MAX: usize = 300;

/// One node's view of a service.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::admin) struct ServiceDetail {
    pub(in crate::admin) version: i64,
    pub(in crate::admin) publishers: u64,
    /// The first publishers, up to the display limit.
    pub(in crate::admin) listed: Vec<Registrant>,
    pub(in crate::admin) subscribers: u64,
    pub(in crate::admin) consumers: Vec<Registrant>,
}

/// A publisher or subscriber. The registration id is omitted, because it is enough to cancel the
/// registration.
#[derive(Serialize, Deserialize)]
pub(in crate::admin) struct Registrant {
    pub(in crate::admin) address: SocketAddr,
    pub(in crate::admin) app: Option<Name>,
    pub(in crate::admin) zone: Option<Name>,
    pub(in crate::admin) since_ms: i64,
    /// The published strings, or the subscription's scope.
    pub(in crate::admin) says: Vec<String>,
    pub(in crate::admin) unsaid: usize,
    /// The version that a subscriber has acknowledged, and when. Older releases omit it.
    #[serde(default)]
    pub(in crate::admin) acknowledged: Option<(i64, u64)>,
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
pub(in crate::admin) async fn local_service(
    node: &dyn AdminNode,
    id: &DataInfoId,
) -> Result<ServiceDetail, QueryError> {
    let (until, mut detail) = (deadline(node), ServiceDetail::default());
    let of = || Selection::DataInfoId(id.clone());
    if let Some(datum) = find_datum(node, id).await? {
        (detail.version, detail.publishers) = (datum.version, datum.publishers);
        let query = |after| Query::StoredPublishers {
            selection: of(),
            after,
        };
        for_each(node, until, query, async |row: PublisherRow| {
            if detail.listed.len() < limits::CONSOLE_REGISTRATIONS_MAX {
                detail
                    .listed
                    .push(Registrant::new(row.registration, row.boxes));
            }
            Ok(())
        })
        .await?;
    }
    let query = |after| Query::Subscribers {
        selection: of(),
        after,
    };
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
