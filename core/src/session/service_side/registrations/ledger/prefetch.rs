//! Loads the memory of several registrations at once, so that their cache misses overlap.

use std::hint::black_box;
use std::sync::Arc;

use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::Publisher;

use super::ClaimLedger;
use crate::limits::PREFETCH_BATCH;

/// Prefetches these bytes, up to a few cache lines.
fn prefetch_bytes(bytes: &[u8]) {
    const LINE_BYTES: usize = 64;
    const LINES_MAX: usize = 8;
    let (mut all, mut offset) = (bytes.last().copied().unwrap_or(0), 0);
    while offset < bytes.len().min(LINES_MAX * LINE_BYTES) {
        all |= bytes[offset];
        offset += LINE_BYTES;
    }
    black_box(all);
}

/// A registration that is about to be handled.
#[derive(Clone, Copy)]
pub(in crate::session) struct PrefetchTarget<'a> {
    pub(in crate::session) data_info_id: &'a DataInfoId,
    pub(in crate::session) register_id: &'a RegisterId,
    /// The record, if another core built it. In that case none of it is in this core's cache.
    pub(in crate::session) from_core: Option<&'a Publisher>,
}

impl ClaimLedger {
    /// Prefetches what [`Self::claim`] and the owner will need, in passes: the records from other
    /// cores, then the table entries, then the stored records.
    pub(in super::super) fn prefetch(
        &self,
        publishes: [Option<PrefetchTarget<'_>>; PREFETCH_BATCH],
    ) {
        for publish in publishes.iter().flatten() {
            black_box(publish.register_id.is_uuid());
            if let Some(publisher) = publish.from_core {
                black_box(publisher.holder.incarnation);
                prefetch_bytes(publisher.boxes.bytes());
            }
        }
        let stored = publishes.map(|publish| {
            let publish = publish?;
            let service = self.services.get(publish.data_info_id)?;
            service.find_by_hash(&self.hasher, publish.register_id)
        });
        for publisher in stored.iter().flatten() {
            // Touch each field, because the compiler chooses the layout.
            let Publisher { holder, precedence, boxes, register_id, .. } = &***publisher;
            black_box((holder.connect_id.slot, precedence.version, boxes.count()));
            black_box((register_id.is_uuid(), Arc::strong_count(publisher)));
        }
        for publisher in stored.iter().flatten() {
            // The next published data will reuse this memory.
            prefetch_bytes(publisher.boxes.bytes());
        }
    }
}
