//! The admin queries that wait on a core. The core answers one page of one query per turn, so
//! clients never wait for more than that.
//!
//! Short queries go before the next page of a listing, so metrics scrapes, the watchdog and server
//! discovery do not wait behind listings.

use std::collections::VecDeque;

use rollcall_core::limits;
use rollcall_core::query::Query;

use crate::runtime::messages::Ticket;

/// Two FIFO queues. Each page of a listing is queued separately.
#[derive(Debug, Default)]
pub(crate) struct Questions {
    short: VecDeque<(Ticket, Query)>,
    long: VecDeque<(Ticket, Query)>,
}

impl Questions {
    pub(crate) fn put(&mut self, ticket: Ticket, query: Query) {
        let waiting = if query.is_short() {
            &mut self.short
        } else {
            &mut self.long
        };
        if waiting.len() == limits::QUESTIONS_WAITING_MAX {
            // The control executor never has this many pending, so the oldest has timed out.
            waiting.pop_front();
        }
        waiting.push_back((ticket, query));
    }

    /// Takes the query to answer in this turn.
    pub(crate) fn next(&mut self) -> Option<(Ticket, Query)> {
        self.short.pop_front().or_else(|| self.long.pop_front())
    }
}

#[cfg(test)]
mod tests {
    use rollcall_core::query::Cursor;

    use super::*;

    #[test]
    fn a_number_is_told_before_the_next_slice_of_a_list() {
        let mut questions = Questions::default();
        let list = || Query::DataInfoIds {
            after: Cursor::default(),
        };

        for (ticket, query) in [list(), list(), Query::Stats, Query::Counts]
            .into_iter()
            .enumerate()
        {
            questions.put(Ticket(ticket as u64), query);
        }

        let told = std::iter::from_fn(|| questions.next()).map(|(Ticket(ticket), _)| ticket);
        assert_eq!(told.collect::<Vec<_>>(), [2, 3, 0, 1]);
    }

    #[test]
    fn more_than_may_wait_push_out_the_oldest() {
        let mut questions = Questions::default();

        for ticket in 0..limits::QUESTIONS_WAITING_MAX as u64 + 2 {
            questions.put(Ticket(ticket), Query::Counts);
        }

        let left = std::iter::from_fn(|| questions.next()).map(|(Ticket(ticket), _)| ticket);
        let left: Vec<_> = left.collect();
        assert_eq!((left[0], left.len()), (2, limits::QUESTIONS_WAITING_MAX));
    }
}
