//! The admin queries that wait on a core. The core answers one page of one query per turn, so
//! clients never wait for more than that.
//!
//! Short queries go before the next page of a listing, so metrics scrapes, the watchdog and server
//! discovery do not wait behind listings.

use std::collections::VecDeque;

use super::Ticket;
use crate::limits;
use crate::query::Query;

/// Two FIFO queues. Each page of a listing is queued separately.
#[derive(Debug, Default)]
pub(super) struct QueryQueue {
    short: VecDeque<(Ticket, Query)>,
    long: VecDeque<(Ticket, Query)>,
}

impl QueryQueue {
    pub(super) fn push(&mut self, ticket: Ticket, query: Query) {
        let waiting = if query.is_cheap() { &mut self.short } else { &mut self.long };
        if waiting.len() == limits::QUERIES_QUEUED_MAX {
            // The control executor never has this many pending, so the oldest has timed out.
            waiting.pop_front();
        }
        waiting.push_back((ticket, query));
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.short.is_empty() && self.long.is_empty()
    }

    /// Takes the query to answer in this turn.
    #[inline]
    pub(super) fn pop(&mut self) -> Option<(Ticket, Query)> {
        self.short.pop_front().or_else(|| self.long.pop_front())
    }
}

#[cfg(test)]
mod tests {
    use crate::query::PageCursor;

    use super::*;

    #[test]
    fn short_queries_go_before_listings() {
        let mut queue = QueryQueue::default();
        let list = || Query::DataInfoIds { after: PageCursor::default() };

        for (ticket, query) in [list(), list(), Query::Stats, Query::Counts].into_iter().enumerate()
        {
            queue.push(Ticket(ticket as u64), query);
        }

        let answered = std::iter::from_fn(|| queue.pop()).map(|(Ticket(ticket), _)| ticket);
        assert_eq!(answered.collect::<Vec<_>>(), [2, 3, 0, 1]);
    }

    #[test]
    fn a_full_queue_drops_the_oldest_query() {
        let mut queue = QueryQueue::default();

        for ticket in 0..limits::QUERIES_QUEUED_MAX as u64 + 2 {
            queue.push(Ticket(ticket), Query::Counts);
        }

        let left = std::iter::from_fn(|| queue.pop()).map(|(Ticket(ticket), _)| ticket);
        let left: Vec<_> = left.collect();
        assert_eq!((left[0], left.len()), (2, limits::QUERIES_QUEUED_MAX));
    }
}
