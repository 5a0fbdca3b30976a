//! Lists the publishers and subscribers of one service, a page at a time.

use std::net::SocketAddr;
use std::ops::Range;

use rollcall_base::http::params::canonical;
use rollcall_core::limits;
use rollcall_core::query::{
    PublisherRow, Query, RegistrationRow, Selection, SharedPublisher, SubscriberRow,
};
use rollcall_meta_core::RegistrationSide;
use rollcall_protocol::model::names::{DataInfoId, Name};
use serde::{Deserialize, Serialize};

use super::{SurveyResults, survey_cluster};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::Survey;
use crate::queries::gather::{deadline, find_datum, for_each};
use crate::queries::peers::peer_queries;

peer_queries! {
    Detail(of: DataInfoId) -> json(ServiceDetail) = Console(Survey::Service(of));
    DetailFrom(of: DataInfoId, skipped: usize) -> json(ServiceDetail)
        = Console(Survey::ServiceFrom(of, skipped));
}

/// The number of strings shown per publisher.
const STRINGS_MAX: usize = 4;
/// The number of characters shown per string.
const STRING_CHARS_MAX: usize = 300;

/// A service across the cluster. The node with the newest list supplies its publishers, and the
/// subscribers of the nodes follow each other.
pub struct ClusterService<'a> {
    node: &'a dyn AdminNode,
    id: &'a DataInfoId,
    results: SurveyResults<ServiceDetail>,
    /// The index of the result with the newest list.
    newest: Option<usize>,
    pub version: i64,
    pub publishers: u64,
    pub subscribers: u64,
}

impl<'a> ClusterService<'a> {
    /// Asks every node for its counts and its first rows.
    pub async fn find(node: &'a dyn AdminNode, id: &'a DataInfoId) -> Self {
        let results = survey_cluster(node, Detail(id.clone()), local_service(node, id, 0)).await;
        let mut whole =
            Self { node, id, results, newest: None, version: 0, publishers: 0, subscribers: 0 };
        for (index, (_, detail)) in whole.results.by_node.iter().enumerate() {
            if detail.version > whole.version {
                whole.newest = Some(index);
                whole.version = detail.version;
                whole.publishers = detail.publishers;
            }
            whole.subscribers = whole.subscribers.saturating_add(detail.subscribers);
        }
        whole
    }

    /// The nodes whose rows may be missing.
    pub fn unresponsive(&self) -> &[Name] {
        &self.results.unresponsive
    }

    pub fn row_count(&self, side: RegistrationSide) -> usize {
        (0..self.results.by_node.len())
            .map(|index| self.row_count_at(index, side))
            .fold(0, usize::saturating_add)
    }

    /// The rows of one page. A node is asked again only if the page lies beyond its first rows.
    pub async fn rows(
        &mut self,
        side: RegistrationSide,
        mut page: Range<usize>,
    ) -> Vec<Registrant> {
        let mut rows = Vec::new();
        for index in 0..self.results.by_node.len() {
            let count = self.row_count_at(index, side);
            let part = page.start..page.end.min(count);
            page = page.start.saturating_sub(count)..page.end.saturating_sub(count);
            let (_, first) = &self.results.by_node[index];
            if let Some(known) = first.rows(side).get(part.clone()) {
                rows.extend_from_slice(known);
            } else if !part.is_empty() {
                let query = DetailFrom(self.id.clone(), part.start);
                let local = local_service(self.node, self.id, part.start);
                if let Some(later) = self.results.ask_again(self.node, index, query, local).await {
                    rows.extend(later.rows(side).iter().take(part.len()).cloned());
                }
            }
        }
        rows
    }

    /// The number of rows that the node of one result contributes.
    fn row_count_at(&self, index: usize, side: RegistrationSide) -> usize {
        let (_, detail) = &self.results.by_node[index];
        let count = match side {
            RegistrationSide::Publisher if self.newest != Some(index) => return 0,
            RegistrationSide::Publisher => detail.publishers,
            RegistrationSide::Subscriber => detail.subscribers,
        };
        // A list can change between its count and its rows, so a short list counts itself.
        match detail.rows(side).len() {
            all if all < limits::CONSOLE_REGISTRATIONS_MAX => all,
            _ => usize::try_from(count).unwrap_or(usize::MAX),
        }
    }
}

/// One node's view of a service.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ServiceDetail {
    pub version: i64,
    pub publishers: u64,
    /// Up to [`limits::CONSOLE_REGISTRATIONS_MAX`] of the publishers.
    pub listed: Vec<Registrant>,
    pub subscribers: u64,
    pub(crate) consumers: Vec<Registrant>,
}

impl ServiceDetail {
    fn rows(&self, side: RegistrationSide) -> &[Registrant] {
        match side {
            RegistrationSide::Publisher => &self.listed,
            RegistrationSide::Subscriber => &self.consumers,
        }
    }
}

/// A publisher or subscriber. The registration id is omitted, because it is enough to cancel the
/// registration.
#[derive(Clone, Serialize, Deserialize)]
pub struct Registrant {
    pub address: SocketAddr,
    pub app: Option<Name>,
    pub zone: Option<Name>,
    pub since_ms: i64,
    /// The published strings, or the subscription's scope.
    pub says: Vec<String>,
    pub unsaid: usize,
    /// The version that a subscriber has acknowledged, and when.
    pub acknowledged: Option<(i64, u64)>,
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

/// The service's publishers stored on this node, and its subscribers connected here. Both lists
/// start after `skipped` rows.
pub(super) async fn local_service(
    node: &dyn AdminNode,
    id: &DataInfoId,
    skipped: usize,
) -> Result<ServiceDetail, QueryError> {
    let until = deadline(node);
    let wanted = skipped as u64..skipped.saturating_add(limits::CONSOLE_REGISTRATIONS_MAX) as u64;
    let mut detail = ServiceDetail::default();
    let of = || Selection::DataInfoId(id.clone());
    if let Some(datum) = find_datum(node, id).await? {
        (detail.version, detail.publishers) = (datum.version, datum.publishers);
        let query = |after| Query::StoredPublishers { selection: of(), after };
        let mut position = 0;
        for_each(node, until, query, async |shared: SharedPublisher| {
            if wanted.contains(&position) {
                let row = PublisherRow::from(shared);
                detail.listed.push(Registrant::new(row.registration, row.boxes));
            }
            position += 1;
            Ok(())
        })
        .await?;
    }
    let query = |after| Query::Subscribers { selection: of(), after };
    for_each(node, until, query, async |row: SubscriberRow| {
        if wanted.contains(&detail.subscribers) {
            let scope = vec![row.scope.as_str().to_owned()];
            detail.consumers.push(Registrant {
                acknowledged: row.acknowledged.map(|it| (it.version.wire(), it.at_ms)),
                ..Registrant::new(row.registration, scope)
            });
        }
        detail.subscribers += 1;
        Ok(())
    })
    .await?;
    Ok(detail)
}
