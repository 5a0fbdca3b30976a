//! Unacknowledged pushes, indexed by request id.
//!
//! A request id consists of a table position and a generation. A response that is late, repeated or
//! from the wrong connection therefore matches no push, and is ignored.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::version::DatumVersion;
use slab::Slab;

use super::index::{ConnectionIndex, GroupIndex, PushIndex, TableIndex};
use super::intrusive_list::{IntrusiveList, ListEntry, ListLinks};
use crate::limits;

/// The low bits of a request id hold the position. The others, below the sign bit, hold the
/// generation.
const POSITION_BITS: u32 = 22;
const POSITION_MASK: u32 = (1 << POSITION_BITS) - 1;
const GENERATIONS: u32 = 1 << (31 - POSITION_BITS);

const _: () = assert!(limits::PUSHES_IN_FLIGHT_MAX < 1 << POSITION_BITS);

/// An unacknowledged push.
#[derive(Debug)]
pub(super) struct InFlightPush {
    pub(super) target: PushTarget,
    /// When its last byte was written to the kernel. The response timeout starts then.
    pub(super) sent_at: Option<Instant>,
    /// A newer list for a gRPC client waits behind it.
    pub(super) is_outdated: bool,
    generation: u32,
    /// Its position in the connection's list.
    position_in_connection: u32,
    /// Its links in the group's list.
    link: ListLinks<PushIndex>,
}

/// The receiver and version of a push.
#[derive(Clone, Debug)]
pub(super) struct PushTarget {
    /// The receiving connection.
    pub(super) connection: ConnectionIndex,
    /// The group whose subscribers it addresses.
    pub(super) group: GroupIndex,
    /// The version that it carries.
    pub(super) version: DatumVersion,
    /// Whether it is the group's change push. A group has at most one in flight.
    pub(super) is_change: bool,
    /// When the push became due.
    pub(super) due_since: Instant,
}

/// The request ids of a connection's unacknowledged pushes.
pub(super) type UnacknowledgedIds = Vec<u32>;

/// All unacknowledged pushes of one core.
#[derive(Debug, Default)]
pub(super) struct InFlightPushes {
    slots: Slab<InFlightPush>,
    next_generation: u32,
}

impl ListEntry<PushIndex> for InFlightPush {
    fn link(&mut self) -> &mut ListLinks<PushIndex> {
        &mut self.link
    }
}

impl InFlightPushes {
    /// Whether the limit of pushes in flight is reached.
    pub(super) fn is_full(&self) -> bool {
        self.slots.len() >= limits::PUSHES_IN_FLIGHT_MAX
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Adds a push, also to the lists of its connection and group. Returns its request id.
    pub(super) fn insert(
        &mut self,
        target: PushTarget,
        of_connection: &mut UnacknowledgedIds,
        of_group: &mut IntrusiveList<PushIndex>,
    ) -> u32 {
        self.next_generation = (self.next_generation + 1) % GENERATIONS;
        let generation = self.next_generation;
        let position = self.slots.insert(InFlightPush {
            target,
            sent_at: None,
            is_outdated: false,
            generation,
            position_in_connection: narrow(of_connection.len()),
            link: ListLinks::default(),
        });
        of_group.push(&mut self.slots, PushIndex::of(position));
        let request_id = generation << POSITION_BITS | narrow(position);
        of_connection.push(request_id);
        request_id
    }

    /// Finds a push, if it was sent to this connection and is still unacknowledged.
    pub(super) fn find(
        &mut self,
        connection: ConnectionIndex,
        request_id: u32,
    ) -> Option<&mut InFlightPush> {
        let push = self.slots.get_mut((request_id & POSITION_MASK) as usize)?;
        let is_match =
            push.generation == request_id >> POSITION_BITS && push.target.connection == connection;
        is_match.then_some(push)
    }

    /// Whether a push can have had this request id.
    pub(super) fn may_have_issued(&self, request_id: u32) -> bool {
        request_id >> POSITION_BITS < GENERATIONS
            && ((request_id & POSITION_MASK) as usize) < self.slots.capacity()
    }

    /// The version of a group's first push.
    pub(super) fn first_version_of(
        &self,
        of_group: &IntrusiveList<PushIndex>,
    ) -> Option<DatumVersion> {
        Some(self.slots[of_group.first()?.position()].target.version)
    }

    /// Removes a push that is in flight, also from the lists of its connection and group.
    #[inline(always)]
    pub(super) fn remove(
        &mut self,
        request_id: u32,
        of_connection: &mut UnacknowledgedIds,
        of_group: &mut IntrusiveList<PushIndex>,
    ) -> InFlightPush {
        let position = (request_id & POSITION_MASK) as usize;
        of_group.remove(&mut self.slots, PushIndex::of(position));
        let push = self.slots.remove(position);
        of_connection.swap_remove(push.position_in_connection as usize);
        if let Some(moved) = of_connection.get(push.position_in_connection as usize) {
            self.slots[(moved & POSITION_MASK) as usize].position_in_connection =
                push.position_in_connection;
        }
        push
    }

    /// Removes a push without updating the lists, because its connection and group are being
    /// removed.
    pub(super) fn take(
        &mut self,
        connection: ConnectionIndex,
        request_id: u32,
    ) -> Option<InFlightPush> {
        self.find(connection, request_id)?;
        Some(self.slots.remove((request_id & POSITION_MASK) as usize))
    }

    /// The request id of a group's first push.
    pub(super) fn first_of(&self, of_group: &IntrusiveList<PushIndex>) -> Option<u32> {
        let position = of_group.first()?.position();
        Some(self.slots[position].generation << POSITION_BITS | narrow(position))
    }
}

fn narrow(position: usize) -> u32 {
    u32::try_from(position).expect("is_full bounds the table")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to(connection: ConnectionIndex) -> PushTarget {
        PushTarget {
            connection,
            group: GroupIndex::of(0),
            version: DatumVersion::UNKNOWN,
            is_change: true,
            due_since: Instant(0),
        }
    }

    #[test]
    fn a_response_counts_once_and_only_from_the_receiving_connection() {
        let [receiver, other] = [7, 8].map(ConnectionIndex::of);
        let (mut of_connection, mut of_group) = (Vec::new(), IntrusiveList::default());
        let mut in_flight = InFlightPushes::default();
        let request_id = in_flight.insert(to(receiver), &mut of_connection, &mut of_group);

        assert!(in_flight.find(other, request_id).is_none());
        assert!(in_flight.find(receiver, request_id).is_some());
        in_flight.remove(request_id, &mut of_connection, &mut of_group);
        assert!(in_flight.find(receiver, request_id).is_none());
    }

    #[test]
    fn a_late_response_does_not_acknowledge_a_push_that_reuses_the_position() {
        let receiver = ConnectionIndex::of(7);
        let (mut of_connection, mut of_group) = (Vec::new(), IntrusiveList::default());
        let mut in_flight = InFlightPushes::default();
        let first = in_flight.insert(to(receiver), &mut of_connection, &mut of_group);
        in_flight.remove(first, &mut of_connection, &mut of_group);

        let second = in_flight.insert(to(receiver), &mut of_connection, &mut of_group);

        assert_ne!(first, second);
        assert!(in_flight.find(receiver, first).is_none());
    }

    #[test]
    fn responses_in_any_order_remove_only_their_own_push() {
        let receiver = ConnectionIndex::of(7);
        let (mut of_connection, mut of_group) = (Vec::new(), IntrusiveList::default());
        let mut in_flight = InFlightPushes::default();
        let mut ids: Vec<_> = (0..5)
            .map(|_| in_flight.insert(to(receiver), &mut of_connection, &mut of_group))
            .collect();

        for taken in [3, 0, 2, 0, 0] {
            let request_id = ids.remove(taken);
            in_flight.remove(request_id, &mut of_connection, &mut of_group);
            let mut left = of_connection.clone();
            left.sort_unstable();
            assert_eq!(left, ids);
        }
        assert!(of_group.is_empty());
    }
}
