//! A subscriber group: the subscribers of one connection that receive the same bytes.

use smallvec::SmallVec;

use crate::machine::Instant;
use crate::model::names::{Name, RegisterId, Scope};
use crate::model::version::DatumVersion;
use crate::session::connection_side::chain::{Chain, Link, Linked};
use crate::session::connection_side::index::{ConnectionIndex, GroupIndex, PushIndex, TopicIndex};

use super::seats::Seat;
use super::subscriber::Subscriber;

/// The subscribers of one connection that one push can serve: same service, scope and zone.
#[derive(Debug)]
pub(in crate::session) struct Group {
    pub(in crate::session) connection: ConnectionIndex,
    pub(super) topic: TopicIndex,
    /// Its position in the topic's list.
    pub(super) place: u32,
    /// Its position in the connection's list.
    pub(super) place_in_connection: u32,
    pub(in crate::session) scope: Scope,
    pub(in crate::session) zone: Name,
    /// Usually one.
    pub(in crate::session) subscribers: SmallVec<[Subscriber; 1]>,
    pub(super) change_in_flight: bool,
    /// Its unacknowledged pushes.
    pub(super) pushes: Chain<PushIndex>,
    pub(super) failures: u8,
    /// No push is sent before this time.
    pub(super) retry_at: Instant,
    /// Its links in the topic's `ready` list.
    pub(super) link: Link<GroupIndex>,
    /// The next group of the same connection and service.
    pub(super) sibling: Option<GroupIndex>,
}

impl Linked<GroupIndex> for Group {
    fn link(&mut self) -> &mut Link<GroupIndex> {
        &mut self.link
    }
}

impl Group {
    pub(super) fn new(seat: &Seat, topic: TopicIndex) -> Self {
        Self {
            connection: seat.connection,
            topic,
            place: 0,
            place_in_connection: 0,
            scope: seat.scope,
            zone: Name::clone(&seat.zone),
            subscribers: SmallVec::new(),
            change_in_flight: false,
            pushes: Chain::default(),
            failures: 0,
            retry_at: Instant::default(),
            link: Link::default(),
            sibling: None,
        }
    }

    /// The position of a registration among the subscribers.
    pub(super) fn position(&self, register_id: &RegisterId) -> Option<usize> {
        let mut subscribers = self.subscribers.iter();
        subscribers.position(|known| known.register_id == *register_id)
    }

    /// Whether a push of version `newest` is due: `Some(true)` for a change push to all
    /// subscribers, `Some(false)` for the first push to a new one.
    pub(super) fn due(&self, newest: DatumVersion) -> Option<bool> {
        let is_behind =
            |subscriber: &Subscriber| subscriber.delivered().is_some_and(|held| held < newest);
        if !self.change_in_flight && self.subscribers.iter().any(is_behind) {
            return Some(true);
        }
        let is_fresh = |subscriber: &Subscriber| subscriber.is_fresh();
        self.subscribers.iter().any(is_fresh).then_some(false)
    }

    /// Assigns a push to all subscribers if it is a change push, or else to one new subscriber.
    pub(super) fn carry(&mut self, request_id: u32, is_change: bool) {
        self.change_in_flight |= is_change;
        if is_change {
            for subscriber in &mut self.subscribers {
                subscriber.carried_by = Some(request_id);
            }
        } else if let Some(fresh) = self
            .subscribers
            .iter_mut()
            .find(|subscriber| subscriber.is_fresh())
        {
            // Each new subscriber gets its own first push, as in SOFARegistry.
            fresh.carried_by = Some(request_id);
        }
    }

    /// Ends a push. If it was delivered, its subscribers have that version.
    pub(super) fn put_down(
        &mut self,
        request_id: u32,
        is_change: bool,
        delivered: Option<DatumVersion>,
    ) {
        if is_change {
            self.change_in_flight = false;
        }
        for subscriber in &mut self.subscribers {
            if subscriber.carried_by == Some(request_id) {
                subscriber.carried_by = None;
                delivered.into_iter().for_each(|it| subscriber.has(it));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tens_of_millions_of_them_fit_into_a_machine() {
        assert_eq!(size_of::<Subscriber>(), 72);
        assert_eq!(size_of::<Group>(), 144);
    }
}
