//! Counts the bytes of all HTTP connections of an executor. The counts outlast its servers.

use std::cell::Cell;

use rollcall_cluster::stats::Stats;

thread_local! {
    static RECEIVED_BYTES: Cell<u64> = const { Cell::new(0) };
    static SENT_BYTES: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn count_received(bytes: usize) {
    RECEIVED_BYTES.set(RECEIVED_BYTES.get() + bytes as u64);
}

pub(super) fn count_sent(bytes: usize) {
    SENT_BYTES.set(SENT_BYTES.get() + bytes as u64);
}

/// Adds the HTTP traffic of the calling executor to `stats`.
pub fn report_traffic(stats: &mut Stats) {
    stats.received_bytes += RECEIVED_BYTES.get();
    stats.sent_bytes += SENT_BYTES.get();
}
