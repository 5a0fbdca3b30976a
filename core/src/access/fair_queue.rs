//! A bounded queue that serves client addresses in turn, so that one client's burst does not delay
//! the others.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use rollcall_protocol::support::address_key::AddressKey;

use crate::limits;

/// Waiting requests, in order for each address.
#[derive(Debug)]
pub struct FairQueue<T> {
    by_address: BTreeMap<AddressKey, VecDeque<T>>,
    /// The addresses with waiting requests, in the order of their next turn.
    turns: VecDeque<AddressKey>,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { by_address: BTreeMap::new(), turns: VecDeque::new(), len: 0 }
    }
}

impl<T> FairQueue<T> {
    /// Queues a request. Returns it if the queue, or the share of its address, is full.
    pub fn push(&mut self, address: IpAddr, request: T) -> Result<(), T> {
        if self.len >= limits::QUEUED_REQUESTS_MAX {
            return Err(request);
        }
        let address = AddressKey::exact(address);
        let waiting = self.by_address.entry(address).or_default();
        if waiting.len() >= limits::QUEUED_REQUESTS_PER_ADDRESS_MAX {
            return Err(request);
        }
        // Bounded by `QUEUED_REQUESTS_MAX`, as are the turns.
        waiting.push_back(request);
        if waiting.len() == 1 {
            self.turns.push_back(address);
        }
        self.len += 1;
        Ok(())
    }

    /// Takes the oldest request of the address whose turn it is.
    pub fn pop(&mut self) -> Option<T> {
        let address = self.turns.pop_front()?;
        let waiting = self.by_address.get_mut(&address)?;
        let request = waiting.pop_front()?;
        if waiting.is_empty() {
            self.by_address.remove(&address);
        } else {
            // Bounded by the previous length: the address was just taken from this queue.
            self.turns.push_back(address);
        }
        self.len -= 1;
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    #[test]
    fn addresses_take_turns() {
        let mut queue = FairQueue::default();
        for (number, request) in [(1, 'a'), (1, 'b'), (1, 'c'), (2, 'x'), (2, 'y')] {
            assert_eq!(queue.push(address(number), request), Ok(()));
        }

        let order: String = std::iter::from_fn(|| queue.pop()).collect();

        assert_eq!(order, "axbyc");
    }

    #[test]
    fn one_address_cannot_fill_the_queue() {
        let mut queue = FairQueue::default();
        let mut fill = |number| {
            let pushes = std::iter::repeat_with(|| queue.push(address(number), ()));
            pushes.take_while(Result::is_ok).count()
        };

        assert_eq!(fill(0), limits::QUEUED_REQUESTS_PER_ADDRESS_MAX);
        let others: usize = (1..20).map(fill).sum();

        let rest = limits::QUEUED_REQUESTS_MAX - limits::QUEUED_REQUESTS_PER_ADDRESS_MAX;
        assert_eq!(others, rest);
    }
}
