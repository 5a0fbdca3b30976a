//! Adds the leases that a shard serves to the services that its session reports.

use rollcall_protocol::model::names::ConnectId;

use super::{Engine, Observer};
use crate::query::{PageCursor, Query, QueryResult};
use crate::session::queries::TransportInfo;

/// Answers a query for the session role. The pages with leases follow those of the session, whose cursors have no position.
pub fn answer_with_leases(
    engine: &Engine<impl Observer>,
    query: &Query,
    transport_info: impl Fn(ConnectId) -> TransportInfo,
) -> Option<QueryResult> {
    let (session, data) = (engine.peek_session(), engine.data());
    if let Query::DataInfoIds { after: after @ PageCursor::Position { .. } } = query {
        let page = data.leased_services(after, |it| !session.service_queries().is_in_use(it));
        return Some(QueryResult::DataInfoIds(page));
    }
    let mut answer = session.query(query, transport_info)?;
    if let QueryResult::DataInfoIds(page) = &mut answer {
        for row in &mut page.rows {
            row.publishers += data.served_lease_count_of(&row.data_info_id);
        }
        page.next = page.next.take().or(data.has_leases().then(|| PageCursor::at(0)));
    }
    Some(answer)
}
