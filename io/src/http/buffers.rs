//! The memory that HTTP connections hold for their clients: unfinished requests and unread responses.
//!
//! The bytes live here and not in a connection's task, so that the server can free them at once when
//! it is over a limit. The task may run only much later.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;

use bytes::Bytes;

/// The totals of one server.
#[derive(Default)]
pub(super) struct BufferTotals {
    unfinished_bytes: Cell<usize>,
    kept_bytes: Cell<usize>,
    unread_bytes: Cell<usize>,
    /// How many connections hold each response, by its address and length.
    holders: RefCell<BTreeMap<(usize, usize), usize>>,
}

impl BufferTotals {
    /// The memory of requests that have not arrived completely.
    pub(super) fn unfinished_bytes(&self) -> usize {
        self.unfinished_bytes.get()
    }

    /// The memory of unfinished requests and of the long bodies that handlers hold.
    pub(super) fn request_bytes(&self) -> usize {
        self.unfinished_bytes.get() + self.kept_bytes.get()
    }

    /// The memory of unread responses. One that several connections share counts once.
    pub(super) fn unread_bytes(&self) -> usize {
        self.unread_bytes.get()
    }

    /// The number of distinct unread responses.
    pub(super) fn unread_count(&self) -> usize {
        self.holders.borrow().len()
    }
}

/// The buffers of one connection.
pub(super) struct ConnectionBuffers {
    totals: Rc<BufferTotals>,
    /// The received part of the head, which hyper holds, and the capacity of `body`.
    unfinished_bytes: Cell<usize>,
    body: RefCell<Vec<u8>>,
    /// The size of the complete body that a handler holds.
    kept_bytes: Cell<usize>,
    response: RefCell<Bytes>,
    /// How much of `response` has been sent.
    sent_bytes: Cell<usize>,
}

impl ConnectionBuffers {
    pub(super) fn new(totals: Rc<BufferTotals>) -> Self {
        Self {
            totals,
            unfinished_bytes: Cell::default(),
            body: RefCell::default(),
            kept_bytes: Cell::default(),
            response: RefCell::default(),
            sent_bytes: Cell::default(),
        }
    }

    pub(super) fn unfinished_bytes(&self) -> usize {
        self.unfinished_bytes.get()
    }

    pub(super) fn add_unfinished(&self, bytes: usize) {
        self.unfinished_bytes.update(|held| held + bytes);
        self.totals.unfinished_bytes.update(|held| held + bytes);
    }

    /// Appends to the request body, unless that would make it longer than `bytes_max`. Memory grows
    /// with the bytes that have arrived, because a declared length costs the client nothing.
    pub(super) fn append_body(&self, piece: &[u8], bytes_max: usize) -> bool {
        let mut body = self.body.borrow_mut();
        let (length, capacity) = (body.len(), body.capacity());
        let needed = length + piece.len();
        if needed > bytes_max {
            return false;
        }
        if needed > capacity {
            body.reserve_exact((2 * capacity).clamp(needed, bytes_max) - length);
            self.add_unfinished(body.capacity() - capacity);
        }
        body.extend_from_slice(piece);
        true
    }

    /// Stops counting the request as unfinished, and returns its body.
    pub(super) fn take_request(&self) -> Bytes {
        let bytes = self.unfinished_bytes.take();
        self.totals.unfinished_bytes.update(|held| held - bytes);
        self.body.take().into()
    }

    /// Counts a complete body while it is handled, unless the server would then hold more than
    /// `bytes_max` of them.
    pub(super) fn keep_body(&self, bytes: usize, bytes_max: usize) -> bool {
        let has_room = self.totals.kept_bytes.get() + bytes <= bytes_max;
        if has_room {
            self.kept_bytes.update(|held| held + bytes);
            self.totals.kept_bytes.update(|held| held + bytes);
        }
        has_room
    }

    /// Releases all that is held for the request.
    pub(super) fn release_request(&self) {
        self.take_request();
        let bytes = self.kept_bytes.take();
        self.totals.kept_bytes.update(|held| held - bytes);
    }

    /// Holds a response, or the next piece of one, until it has been sent.
    pub(super) fn hold_response(&self, response: Bytes) {
        self.release_response();
        if response.is_empty() {
            return;
        }
        let mut holders = self.totals.holders.borrow_mut();
        let holders = holders.entry(identity(&response)).or_default();
        if *holders == 0 {
            let total = &self.totals.unread_bytes;
            total.update(|held| held + response.len());
        }
        *holders += 1;
        self.response.replace(response);
    }

    /// The part of the response that has not been sent.
    pub(super) fn unsent(&self) -> Bytes {
        self.response.borrow().slice(self.sent_bytes.get()..)
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.response.borrow().len() - self.sent_bytes.get()
    }

    pub(super) fn on_sent(&self, bytes: usize) {
        self.sent_bytes.update(|sent| sent + bytes);
        if self.unsent_bytes() == 0 {
            self.release_response();
        }
    }

    /// The size of the response, divided among the connections that hold it.
    pub(super) fn response_share(&self) -> usize {
        let response = self.response.borrow();
        let holders = self.totals.holders.borrow();
        let holders = holders.get(&identity(&response));
        holders.map_or(0, |&holders| response.len().div_ceil(holders))
    }

    pub(super) fn release_response(&self) {
        let response = self.response.take();
        self.sent_bytes.set(0);
        let mut holders = self.totals.holders.borrow_mut();
        if let Entry::Occupied(mut holders) = holders.entry(identity(&response)) {
            *holders.get_mut() -= 1;
            if *holders.get() == 0 {
                holders.remove();
                let total = &self.totals.unread_bytes;
                total.update(|held| held - response.len());
            }
        }
    }
}

impl Drop for ConnectionBuffers {
    fn drop(&mut self) {
        self.release_request();
        self.release_response();
    }
}

/// Address and length identify a shared buffer, because its holders keep it alive.
fn identity(bytes: &Bytes) -> (usize, usize) {
    (bytes.as_ptr().addr(), bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_connections() -> (Rc<BufferTotals>, [ConnectionBuffers; 2]) {
        let totals = Rc::<BufferTotals>::default();
        let connections = [(); 2].map(|()| ConnectionBuffers::new(Rc::clone(&totals)));
        (totals, connections)
    }

    #[test]
    fn a_shared_response_counts_once_until_its_last_holder_has_sent_it() {
        let (totals, [first, second]) = two_connections();
        let list = Bytes::from(vec![7; 100]);

        first.hold_response(list.clone());
        second.hold_response(list);
        assert_eq!((totals.unread_bytes(), first.response_share()), (100, 50));

        drop(first);
        second.on_sent(60);
        assert_eq!((totals.unread_bytes(), second.unsent().len()), (100, 40));
        second.on_sent(40);
        assert_eq!((totals.unread_bytes(), totals.unread_count()), (0, 0));
    }

    #[test]
    fn a_body_counts_with_its_capacity_which_never_exceeds_its_limit() {
        let (totals, [connection, _]) = two_connections();

        assert!(connection.append_body(&[1; 60], 100));
        assert_eq!(totals.unfinished_bytes(), 60);
        assert!(connection.append_body(&[2; 10], 100));
        assert_eq!(totals.unfinished_bytes(), 100);
        assert!(!connection.append_body(&[3; 31], 100));

        assert_eq!(connection.take_request().len(), 70);
        assert_eq!(totals.unfinished_bytes(), 0);
    }

    #[test]
    fn complete_bodies_share_a_limit_until_they_are_released() {
        let (_, [first, second]) = two_connections();

        assert!(first.keep_body(60, 100) && !second.keep_body(60, 100));
        first.release_request();
        assert!(second.keep_body(60, 100));
    }
}
