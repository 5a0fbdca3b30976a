//! The questions that wait at a core: it answers one slice of one of them in a turn, so that however many ask, clients wait for one.
//!
//! A number is answered before the next slice of a list: a scrape, a watchdog and a client that looks for a server stand behind no listing.

use std::collections::VecDeque;

use rollcall_core::limits;
use rollcall_core::query::Query;

use crate::runtime::messages::Ticket;

/// Each kind in the order in which they came: who asks for slice after slice stands in line for each.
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
            // The control executor never has so many under way: it has given up on this one.
            waiting.pop_front();
        }
        waiting.push_back((ticket, query));
    }

    /// The one to answer in this turn.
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
