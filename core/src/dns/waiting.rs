//! The questions that wait for a list or a search. Each client has a share of the queue, and the
//! clients with the fewest questions are searched for first.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, SocketAddr};

use rollcall_protocol::dns::response::ResponseRoom;
use rollcall_protocol::dns::search::NameSearch;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::address_key::AddressKey;

use super::resolver::Awaited;
use crate::limits;

/// The origin of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DnsClient {
    /// The client's address.
    pub peer: SocketAddr,
    /// The address to which the client sent the query.
    pub server: IpAddr,
    /// Whether the query came over TCP.
    pub is_tcp: bool,
}

/// How a query arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) at: Instant,
    pub(super) client: DnsClient,
    pub(super) room: ResponseRoom,
}

/// A query that could not be answered at once.
#[derive(Debug)]
pub(super) struct WaitingQuery<R> {
    pub(super) arrival: Arrival,
    pub(super) bytes: Box<[u8]>,
    pub(super) reply_to: R,
}

/// How many questions of the same socket and of the same host were waiting before a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Backlog {
    of_socket: usize,
    of_host: usize,
}

/// The waiting questions of one core.
#[derive(Debug)]
pub(super) struct WaitingQueries<R> {
    by_cause: BTreeMap<Awaited, Vec<(Backlog, WaitingQuery<R>)>>,
    by_socket: BTreeMap<SocketAddr, usize>,
    by_host: BTreeMap<AddressKey, usize>,
    len: usize,
}

impl<R> WaitingQueries<R> {
    pub(super) fn new() -> Self {
        Self {
            by_cause: BTreeMap::new(),
            by_socket: BTreeMap::new(),
            by_host: BTreeMap::new(),
            len: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether another question of this client may wait. Half of the queue is reserved for hosts
    /// with few questions.
    pub(super) fn has_room_for(&self, peer: SocketAddr) -> bool {
        let host_limit = match self.len {
            limits::DNS_WAITING_MAX.. => 0,
            len if len >= limits::DNS_WAITING_MAX / 2 => limits::DNS_WAITING_RESERVED,
            _ => limits::DNS_WAITING_PER_ADDRESS_MAX,
        };
        let backlog = self.backlog_of(peer);
        backlog.of_socket < limits::DNS_WAITING_PER_SOCKET_MAX && backlog.of_host < host_limit
    }

    fn backlog_of(&self, peer: SocketAddr) -> Backlog {
        Backlog {
            of_socket: self.by_socket.get(&peer).map_or(0, |count| *count),
            of_host: self.by_host.get(&AddressKey::grouped(peer.ip())).map_or(0, |count| *count),
        }
    }

    /// Queues a question that has room, or that was just taken from the queue.
    pub(super) fn push(&mut self, cause: Awaited, query: WaitingQuery<R>) {
        let peer = query.arrival.client.peer;
        let backlog = self.backlog_of(peer);
        *self.by_socket.entry(peer).or_default() += 1;
        *self.by_host.entry(AddressKey::grouped(peer.ip())).or_default() += 1;
        self.len += 1;
        self.by_cause.entry(cause).or_default().push((backlog, query));
    }

    /// Removes the questions that wait for `cause`.
    pub(super) fn take(&mut self, cause: &Awaited) -> Vec<WaitingQuery<R>> {
        let taken = self.by_cause.remove(cause).unwrap_or_default();
        self.release(taken)
    }

    /// Removes the questions that `is_selected` accepts.
    pub(super) fn take_if(
        &mut self,
        is_selected: impl Fn(&Arrival) -> bool,
    ) -> Vec<WaitingQuery<R>> {
        let mut taken = Vec::new();
        self.by_cause.retain(|_, queries| {
            taken.extend(queries.extract_if(.., |(_, query)| is_selected(&query.arrival)));
            !queries.is_empty()
        });
        self.release(taken)
    }

    fn release(&mut self, taken: Vec<(Backlog, WaitingQuery<R>)>) -> Vec<WaitingQuery<R>> {
        self.len -= taken.len();
        for (_, query) in &taken {
            let peer = query.arrival.client.peer;
            count_down(self.by_socket.entry(peer));
            count_down(self.by_host.entry(AddressKey::grouped(peer.ip())));
        }
        taken.into_iter().map(|(_, query)| query).collect()
    }

    /// Whether a question waits for a search.
    pub(super) fn has_searches(&self) -> bool {
        // Searches sort after lists, so the last key shows whether any search is awaited.
        matches!(self.by_cause.last_key_value(), Some((Awaited::Search(_), _)))
    }

    /// The searches that questions wait for, the most urgent first.
    pub(super) fn searches(&self) -> impl Iterator<Item = &NameSearch> {
        let searches = self.by_cause.iter().filter_map(|(cause, queries)| match cause {
            Awaited::Search(search) => Some((queries.iter().map(|it| it.0).min(), search)),
            Awaited::List(_) => None,
        });
        let mut searches: Vec<_> = searches.collect();
        searches.sort_by_key(|(backlog, _)| *backlog);
        searches.into_iter().map(|(_, search)| search)
    }
}

fn count_down<K: Ord>(count: Entry<'_, K, usize>) {
    if let Entry::Occupied(mut count) = count {
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
    }
}
