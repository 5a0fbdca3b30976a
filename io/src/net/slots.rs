//! The slots of a core's connections, whose keys are never reused, and their deadlines.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use rollcall_protocol::machine::Instant;

use super::connection::NetConnection;
use super::transport::SocketKey;

/// Connections by slot. A slot is reused only with the next generation, and retired when its
/// generations run out.
#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    slots: Vec<ConnectionSlot>,
    free: Vec<u32>,
    live: usize,
    capacity: usize,
    /// One heap per kind, with at most one entry per slot. An entry is rechecked when it expires,
    /// so traffic never updates a heap.
    deadlines: [BinaryHeap<Reverse<(Instant, u32)>>; Deadline::ALL.len()],
}

#[derive(Debug, Default)]
struct ConnectionSlot {
    generation: u32,
    /// One bit per kind of deadline that is in the heap.
    scheduled: u8,
    connection: Option<Box<NetConnection>>,
}

/// The kinds of timeout of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Deadline {
    /// The client sends nothing.
    Idle,
    /// A frame stays incomplete.
    Frame,
    /// The client reads nothing.
    Write,
    /// Closing takes too long.
    Close,
}

impl ConnectionSlots {
    /// Creates an empty table with a limit on its connections.
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            live: 0,
            capacity,
            deadlines: Default::default(),
        }
    }

    /// How many connections there are, closing ones included.
    pub(crate) fn len(&self) -> usize {
        self.live
    }

    /// Whether no further connection fits.
    pub(crate) fn is_full(&self) -> bool {
        self.live >= self.capacity
    }

    /// Puts a connection in a free slot.
    pub(crate) fn insert(&mut self, connection: NetConnection) -> SocketKey {
        assert!(!self.is_full(), "{} connections reach the limit of {}", self.live, self.capacity);
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(ConnectionSlot::default());
            u32::try_from(self.slots.len() - 1).expect("the slot count fits in u32")
        });
        let entry = &mut self.slots[slot as usize];
        entry.connection = Some(Box::new(connection));
        self.live += 1;
        SocketKey { slot, generation: entry.generation }
    }

    /// Removes a connection and frees its slot.
    pub(crate) fn remove(&mut self, key: SocketKey) -> Option<Box<NetConnection>> {
        let entry = self.slots.get_mut(key.slot as usize)?;
        if entry.generation != key.generation {
            return None;
        }
        let connection = entry.connection.take()?;
        self.live -= 1;
        if let Some(next) = entry.generation.checked_add(1) {
            entry.generation = next;
            self.free.push(key.slot);
        }
        Some(connection)
    }

    /// The connection with this key, if it still exists.
    pub(crate) fn find(&mut self, key: SocketKey) -> Option<&mut NetConnection> {
        let entry = self.slots.get_mut(key.slot as usize)?;
        if entry.generation != key.generation {
            return None;
        }
        entry.connection.as_deref_mut()
    }

    /// Restarts the timers of all connections at `now`.
    pub(crate) fn restart_timers(&mut self, now: Instant) {
        for entry in &mut self.slots {
            if let Some(connection) = entry.connection.as_deref_mut() {
                connection.restart_timers(now);
            }
        }
    }

    /// All connections in the order of their slots.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SocketKey, &NetConnection)> {
        self.slots.iter().enumerate().filter_map(|(slot, entry)| {
            let connection = entry.connection.as_deref()?;
            let slot = u32::try_from(slot).expect("slot numbers fit in u32");
            Some((SocketKey { slot, generation: entry.generation }, connection))
        })
    }

    /// Schedules a check of this slot's `kind` deadline for shortly after `at`, at the latest.
    ///
    /// An existing entry is never later than a new one, because all timeouts of a kind are equal.
    /// Times are rounded up to a 64th of the timeout, so that many idle connections wake the core
    /// about once a second.
    pub(crate) fn schedule(&mut self, slot: u32, kind: Deadline, at: Instant, timeout: Duration) {
        let entry = &mut self.slots[slot as usize];
        if entry.scheduled & kind.bit() != 0 {
            return;
        }
        entry.scheduled |= kind.bit();
        let grain = u64::try_from(timeout.as_nanos() / 64).unwrap_or(u64::MAX).max(1);
        let rounded = Instant(at.0.div_ceil(grain).saturating_mul(grain));
        self.deadlines[kind as usize].push(Reverse((rounded, slot)));
    }

    /// Removes the next expired entry.
    pub(crate) fn next_due(&mut self, now: Instant) -> Option<(Option<SocketKey>, Deadline)> {
        let has_passed = |kind: &Deadline| self.first(*kind).is_some_and(|at| at <= now);
        let kind = Deadline::ALL.into_iter().find(has_passed)?;
        let (_, key) = self.take_first(kind)?;
        Some((key, kind))
    }

    /// Removes the earliest entry of a kind, expired or not, and returns it with the slot's current
    /// connection.
    pub(crate) fn take_first(&mut self, kind: Deadline) -> Option<(Instant, Option<SocketKey>)> {
        let Reverse((at, slot)) = self.deadlines[kind as usize].pop()?;
        let entry = &mut self.slots[slot as usize];
        entry.scheduled &= !kind.bit();
        let key =
            entry.connection.is_some().then_some(SocketKey { slot, generation: entry.generation });
        Some((at, key))
    }

    /// When the next entry expires.
    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        let firsts = Deadline::ALL.into_iter().filter_map(|kind| self.first(kind));
        firsts.min()
    }

    fn first(&self, kind: Deadline) -> Option<Instant> {
        self.deadlines[kind as usize].peek().map(|Reverse((at, _))| *at)
    }
}

impl Deadline {
    pub(crate) const ALL: [Self; 4] = [Self::Idle, Self::Frame, Self::Write, Self::Close];

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection() -> NetConnection {
        NetConnection::new("127.0.0.1:1".parse().expect("an address"), Instant(0))
    }

    #[test]
    fn a_key_of_an_earlier_use_finds_nothing() {
        let mut slots = ConnectionSlots::new(4);
        let first = slots.insert(connection());
        slots.remove(first);

        let second = slots.insert(connection());

        assert_eq!(first.slot, second.slot);
        assert!(slots.find(first).is_none());
        assert!(slots.find(second).is_some());
    }

    #[test]
    fn a_slot_whose_generations_are_used_up_is_retired() {
        let mut slots = ConnectionSlots::new(4);
        let first = slots.insert(connection());
        slots.remove(first);
        slots.slots[0].generation = u32::MAX;
        let last = slots.insert(connection());
        assert_eq!(last, SocketKey { slot: 0, generation: u32::MAX });
        slots.remove(last);

        let next = slots.insert(connection());

        assert_eq!(next.slot, 1);
    }

    #[test]
    fn a_deadline_is_kept_once_per_slot_and_kind() {
        let mut slots = ConnectionSlots::new(4);
        let key = slots.insert(connection());
        let second = Duration::from_secs(1);

        slots.schedule(key.slot, Deadline::Idle, Instant(1_000_000_000), second);
        slots.schedule(key.slot, Deadline::Idle, Instant(2_000_000_000), second);

        assert_eq!(slots.next_due(Instant(1_100_000_000)), Some((Some(key), Deadline::Idle)));
        assert_eq!(slots.next_due(Instant(9_000_000_000)), None);
    }
}
