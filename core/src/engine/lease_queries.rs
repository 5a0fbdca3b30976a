//! Adds leases to the answers of a session. No session has a lease among its registrations, so the owner of its slot reports it.

use rollcall_protocol::model::names::ConnectId;

use super::{Engine, Observer};
use crate::query::{
    PageBuilder, PageCursor, Query, QueryResult, ResultPage, Selection, SharedPublisher,
};
use crate::session::queries::TransportInfo;

/// Answers a query for the session role. The pages with leases follow those of the session, whose cursors have no position.
pub fn answer_with_leases(
    engine: &Engine<impl Observer>,
    query: &Query,
    transport_info: impl Fn(ConnectId) -> TransportInfo,
) -> Option<QueryResult> {
    let (session, data) = (engine.peek_session(), engine.data());
    let first_lease_page = |has_leases: bool| has_leases.then(|| PageCursor::at(0));
    match query {
        Query::Publishers { selection, after: PageCursor::Position { position, .. } } => {
            return Some(QueryResult::Publishers(held_leases(engine, selection, *position)));
        }
        Query::DataInfoIds { after: after @ PageCursor::Position { .. } } => {
            let page = data.leased_services(after, |it| !session.service_queries().is_in_use(it));
            return Some(QueryResult::DataInfoIds(page));
        }
        _ => {}
    }
    let mut answer = session.query(query, transport_info)?;
    match &mut answer {
        QueryResult::Publishers(page) if page.next.is_none() => {
            let mut held = session.service_queries().held_leases(engine.now(), 0);
            page.next = first_lease_page(held.next().is_some());
        }
        QueryResult::DataInfoIds(page) => {
            for row in &mut page.rows {
                row.publishers += data.served_lease_count_of(&row.data_info_id);
            }
            page.next = page.next.take().or(first_lease_page(data.has_leases()));
        }
        _ => {}
    }
    Some(answer)
}

/// One page of the leases that this node has accepted while it was isolated.
fn held_leases(
    engine: &Engine<impl Observer>,
    of: &Selection,
    start: u64,
) -> ResultPage<SharedPublisher> {
    let held = engine.peek_session().service_queries().held_leases(engine.now(), start as usize);
    let mut page = PageBuilder::default();
    for (position, (service, claim)) in (start..).zip(held) {
        if page.is_full() {
            return page.finish(Some(PageCursor::at(position)));
        }
        page.count_scanned();
        if !matches!(of, Selection::DataInfoId(wanted) if *wanted != service)
            && let Some(claim) = claim
        {
            page.add_selected(of, &service, &claim);
        }
    }
    page.finish(None)
}
