//! Appends the changes of one core to blocks, which its driver hands to the writer thread.

use std::sync::Arc;

use super::record::{self, ADDED, ListEvent, RECORD_BYTES_MAX, REMOVED, UPDATED, ValueChange};
use super::{Block, BlockPool, Cause, Series};
use crate::limits;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::boxes::OBJECT;
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::publisher::{Holder, Publisher};

/// The history that a core has not handed over yet.
#[derive(Debug)]
pub struct Recorder {
    pool: Arc<BlockPool>,
    /// The blocks being filled: the regular series', then the busy series'.
    open: [Block; 2],
    /// Bounded by the pool.
    full: Vec<Block>,
    /// The changes of each service in this period, by its hash, up to the quota.
    counts: Box<[u8; limits::HISTORY_QUOTA_COUNTERS]>,
    period_ends_at: Instant,
    flush_at: Option<Instant>,
    owners: Arc<dyn SlotOwners>,
}

/// Who serves the leases. Their records name that node, because their clients use any.
pub trait SlotOwners: std::fmt::Debug + Send + Sync {
    /// The owner of the slot of a service.
    fn of(&self, service: &DataInfoId) -> NodeId;
}

/// A single node has all slots.
impl SlotOwners for NodeId {
    fn of(&self, _: &DataInfoId) -> NodeId {
        *self
    }
}

impl Recorder {
    /// Creates a recorder that takes its blocks from `pool`.
    pub fn new(pool: Arc<BlockPool>) -> Self {
        Self {
            pool,
            open: Default::default(),
            full: Vec::new(),
            counts: Box::new([0; limits::HISTORY_QUOTA_COUNTERS]),
            period_ends_at: Instant::default(),
            flush_at: None,
            owners: Arc::new(NodeId(0)),
        }
    }

    /// Sets the nodes that the following records of leases name.
    pub fn set_owners(&mut self, owners: Arc<dyn SlotOwners>) {
        self.owners = owners;
    }

    /// When [`Self::take_blocks`] is due.
    #[inline]
    pub fn flush_at(&self) -> Option<Instant> {
        self.flush_at
    }

    /// Takes everything that is recorded, in order.
    pub fn take_blocks(&mut self) -> impl Iterator<Item = Block> {
        self.flush_at = None;
        let open = std::mem::take(&mut self.open).into_iter();
        self.full.drain(..).chain(open.filter(|it| it.len > 0))
    }

    /// Records that the publisher `new` has replaced `old` in a list. Either may be absent.
    #[inline(always)]
    pub fn record(
        &mut self,
        now: Now,
        event: ListEvent<'_>,
        old: Option<&Publisher>,
        new: Option<&Publisher>,
    ) {
        let (kind, publisher, previous) = match (old, new) {
            (None, None) => return,
            (None, Some(new)) => (ADDED, new, None),
            (Some(old), None) => (REMOVED, old, None),
            (Some(old), Some(new)) => (UPDATED, new, Some(old)),
        };
        if let Some(value) = only_value(publisher)
            && let Some(previous) = previous.map_or(Some(&[][..]), only_value)
            && event.service.packed().0.len() <= limits::NAME_BYTES_MAX
        {
            let change = ValueChange { kind, publisher, value, previous };
            self.append(now, &event, &change);
        } else {
            self.record_each_value(now, event, old, new);
        }
    }

    /// Records a publisher without exactly one value, or a service with overlong names.
    #[cold]
    fn record_each_value(
        &mut self,
        now: Now,
        event: ListEvent<'_>,
        old: Option<&Publisher>,
        new: Option<&Publisher>,
    ) {
        let shortened = shortened(event.service);
        let service = shortened.as_ref().unwrap_or(event.service);
        let (before, after) = (values_of(old), values_of(new));
        for (publisher, values, others, is_new) in
            [(old, &before, &after, false), (new, &after, &before, true)]
        {
            let Some(publisher) = publisher else { continue };
            for (address, value) in values {
                let is_match =
                    |it: &&Value<'_>| it.1 == *value || address.is_some() && it.0 == *address;
                let (kind, cause) = match (is_new, others.iter().find(is_match)) {
                    (true, None) => (ADDED, Cause::Registered),
                    (true, Some((_, other))) if other != value => (UPDATED, event.cause),
                    (false, None) if event.cause == Cause::Registered => (REMOVED, Cause::Replaced),
                    (false, None) => (REMOVED, event.cause),
                    (_, Some(_)) => continue,
                };
                let event = ListEvent { service, cause, ..event };
                let change = ValueChange { kind, publisher, value, previous: &[] };
                self.append(now, &event, &change);
            }
        }
    }

    #[inline(always)]
    fn append(&mut self, now: Now, event: &ListEvent<'_>, change: &ValueChange<'_>) {
        let counter = event.service.ring_hash() as usize % limits::HISTORY_QUOTA_COUNTERS;
        let count = &mut self.counts[counter];
        let series = usize::from(*count == u8::MAX);
        *count += u8::from(series == 0);
        let node = match change.publisher.holder {
            Holder::LEASE => self.owners.of(event.service),
            holder => holder.node,
        };
        loop {
            let block = &mut self.open[series];
            let rest = block.bytes.get_mut(block.len..block.len + RECORD_BYTES_MAX);
            if let Some(room) = rest.and_then(<[u8]>::first_chunk_mut::<RECORD_BYTES_MAX>) {
                block.len += record::encode(room, now.wall_ms, event, change, node);
                return;
            }
            if !self.start_block(now.monotonic, series) {
                return self.pool.count_dropped(1);
            }
        }
    }

    /// Returns false if the pool has no block left.
    #[cold]
    fn start_block(&mut self, now: Instant, series: usize) -> bool {
        if now >= self.period_ends_at {
            self.counts.fill(0);
            self.period_ends_at = now + limits::HISTORY_QUOTA_PERIOD;
        }
        let previous = std::mem::take(&mut self.open[series]);
        if previous.len > 0 {
            self.full.push(previous);
            self.flush_at = Some(now);
        }
        let Some(block) = self.pool.take([Series::Regular, Series::Busy][series]) else {
            return false;
        };
        self.open[series] = block;
        // All cores flush together, so that one wake-up of the writer thread can serve them.
        self.flush_at.get_or_insert(now.next_multiple_of(limits::HISTORY_FLUSH_DELAY));
        true
    }
}

/// A Hessian string and its address.
type Value<'a> = (Option<InstanceAddress>, &'a [u8]);

#[inline(always)]
fn only_value(publisher: &Publisher) -> Option<&[u8]> {
    if publisher.boxes.count() != 1 {
        return None;
    }
    publisher.boxes.bytes().get(OBJECT.len()..)
}

/// The first values of a publisher. One that has none counts as one empty value.
fn values_of(publisher: Option<&Publisher>) -> Vec<Value<'_>> {
    let texts = publisher.iter().flat_map(|it| it.boxes.texts().flatten());
    let mut values: Vec<Value<'_>> = texts
        .take(limits::HISTORY_VALUES_MAX)
        .map(|it| (InstanceAddress::of_text(&it.to_string_lossy()), it.raw()))
        .collect();
    if values.is_empty() && publisher.is_some() {
        values.push((None, &[]));
    }
    values
}

/// The service with its parts cut to the length that a record holds, if any is longer.
fn shortened(service: &DataInfoId) -> Option<DataInfoId> {
    let parts = [service.data_id(), service.instance_id(), service.group()];
    let cut = parts.map(|it| &it[..it.floor_char_boundary(limits::NAME_BYTES_MAX)]);
    (cut != parts).then(|| DataInfoId::new(cut[0], cut[1], cut[2]))
}
