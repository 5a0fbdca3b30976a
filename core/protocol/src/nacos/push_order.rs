//! Matches acknowledgements without `requestId` to their pushes, as the Node SDK needs.
//!
//! A stream keeps its order, so such a response belongs to the oldest unanswered push of its kind.
//! Nothing is recorded for a client that has once sent an id.

use std::collections::VecDeque;

use crate::limits;

/// What a server request on a client's stream announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushKind {
    /// An instance list.
    List,
    /// The change of a config entry.
    Config,
}

/// The unanswered pushes of one connection.
#[derive(Debug, Default)]
pub struct PushOrder {
    /// The kinds for which the client has sent an id.
    has_ids: [bool; 2],
    queues: [Option<Box<UnansweredPushes>>; 2],
}

#[derive(Debug, Default)]
struct UnansweredPushes {
    /// How many older ones did not fit. They time out, and are sent again.
    dropped: u64,
    numbers: VecDeque<u64>,
}

impl PushKind {
    /// The kind that a response of this type acknowledges.
    pub(super) fn of_response(response_type: &str) -> Option<Self> {
        match response_type {
            "NotifySubscriberResponse" => Some(Self::List),
            "ConfigChangeNotifyResponse" => Some(Self::Config),
            _ => None,
        }
    }
}

impl PushOrder {
    /// Records a push that was queued for the stream.
    #[inline]
    pub fn on_push(&mut self, kind: PushKind, number: u64) {
        if self.has_ids[kind as usize] {
            return;
        }
        let queue = self.queues[kind as usize].get_or_insert_default();
        if queue.numbers.len() >= limits::NACOS_ORDERED_PUSHES_MAX {
            queue.numbers.pop_front();
            queue.dropped += 1;
        }
        // Bounded by the check above.
        queue.numbers.push_back(number);
    }

    /// Records that the client names the pushes that it acknowledges.
    #[inline]
    pub fn on_response_with_id(&mut self, kind: PushKind) {
        (self.has_ids[kind as usize], self.queues[kind as usize]) = (true, None);
    }

    /// The number of the push that a response without an id acknowledges.
    pub fn on_response_without_id(&mut self, kind: PushKind) -> Option<u64> {
        let queue = self.queues[kind as usize].as_mut()?;
        if queue.dropped > 0 {
            queue.dropped -= 1;
            return None;
        }
        queue.numbers.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::PushKind::{Config, List};
    use super::*;

    #[test]
    fn a_response_acknowledges_the_oldest_push_of_its_kind() {
        let mut order = PushOrder::default();
        for (kind, number) in [(List, 7), (Config, 8), (List, 3)] {
            order.on_push(kind, number);
        }

        let numbers = [Config, Config, List, List].map(|it| order.on_response_without_id(it));

        assert_eq!(numbers, [Some(8), None, Some(7), Some(3)]);
    }

    #[test]
    fn a_slow_reader_acknowledges_no_push_that_it_has_not_read() {
        let mut order = PushOrder::default();
        (0..limits::NACOS_ORDERED_PUSHES_MAX as u64 + 2).for_each(|it| order.on_push(List, it));

        assert_eq!([List; 3].map(|it| order.on_response_without_id(it)), [None, None, Some(2)]);
    }

    #[test]
    fn nothing_is_recorded_for_a_client_that_sends_ids() {
        let mut order = PushOrder::default();
        order.on_push(List, 1);
        order.on_response_with_id(List);
        order.on_push(List, 2);

        assert_eq!(order.on_response_without_id(List), None);
    }
}
