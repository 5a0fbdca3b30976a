//! Data links with little bandwidth, and the invariants of their send queues.
//!
//! A slow link loses nothing and keeps its heartbeats, so no node may be removed for it.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_cluster::exchange::ToSession;
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::slots::Epoch;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, Incarnation};
use rollcall_protocol::model::version::DatumVersion;

use crate::world::links::LinkId;
use crate::world::nodes::SimWorld;
use crate::world::processes::CORES;

/// The longest time for which a path is slow.
const SLOW_MS_MAX: u64 = 6_000;
/// A few copies of all that a world's nodes hold, with the small messages of every slot.
const BACKLOG_BYTES_MAX: usize = 64 << 10;

/// The data links from one node to another have little bandwidth.
#[derive(Clone, Copy)]
pub(in crate::world) struct SlowPath {
    from: usize,
    to: usize,
    /// Of each link.
    bytes_per_second: u64,
    until: Instant,
}

impl SlowPath {
    pub(in crate::world) fn carries(&self, (from, _, to): LinkId) -> bool {
        (self.from, self.to) == (from, to)
    }

    /// How long a message takes to write. It is done when the bandwidth returns.
    pub(in crate::world) fn duration_of(&self, now: Instant, bytes: u64) -> Duration {
        let duration = Duration::from_micros(bytes * 1_000_000 / self.bytes_per_second);
        duration.min(self.until.since(now))
    }
}

/// The newest version of each list that was queued on a link since its queue was last empty.
#[derive(Default)]
pub(in crate::world) struct QueuedLists(BTreeMap<DataInfoId, Option<QueuedList>>);

/// `None` in its place if the messages about a list cannot all be merged.
type QueuedList = (Epoch, Incarnation, DatumVersion);

impl QueuedLists {
    pub(in crate::world) fn on_queued(&mut self, message: &PeerMessage) {
        let PeerPayload::ToSession(content) = &message.content else {
            return;
        };
        let Some(id) = content.data_info_id() else {
            return;
        };
        let at = |version| (message.epoch, message.incarnation, version);
        let newest = match (self.0.get(id), content) {
            (None, _) => version_of(content),
            (Some(last), ToSession::Notice { from, to, .. }) if *last == Some(at(*from)) => {
                Some(*to)
            }
            (Some(Some(last)), ToSession::Snapshot { version, .. })
                if *last == at(last.2) && last.2 <= *version =>
            {
                Some(*version)
            }
            _ => None,
        };
        self.0.insert(id.clone(), newest.map(at));
    }

    /// Checks that a link with a backlog sends no list that has a newer version in its queue.
    pub(in crate::world) fn on_sent(
        &mut self,
        message: &PeerMessage,
        is_merging: bool,
        is_last: bool,
    ) -> Result<(), String> {
        let mut checked = Ok(());
        if let PeerPayload::ToSession(content) = &message.content
            && let Some((id, version)) = content.data_info_id().zip(version_of(content))
            && let Some(Some((.., newest))) = self.0.get(id).filter(|_| is_merging)
            && version != *newest
        {
            checked = Err(format!("{version:?} of {id} is sent while {newest:?} waits"));
        }
        if is_last {
            self.0.clear();
        }
        checked
    }
}

/// The version of the list that a message carries.
fn version_of(message: &ToSession) -> Option<DatumVersion> {
    match message {
        ToSession::Notice { to: version, .. } | ToSession::Snapshot { version, .. } => {
            Some(*version)
        }
        _ => None,
    }
}

impl SimWorld {
    /// Limits the bandwidth from a node to another one for a while.
    pub(in crate::world) fn slow_down(&mut self, from: usize) {
        let to = self.random.index(self.processes.len());
        if from == to || self.links.slow_path.is_some() || self.outage.is_underway() {
            return;
        }
        let (bytes_per_second, until) = (50 << self.random.below(6), self.later(SLOW_MS_MAX));
        self.log(|| {
            let (from, to, until_ms) = (from + 1, to + 1, until.0 / 1_000_000);
            format!("n{from} sends {bytes_per_second} B/s to n{to} until {until_ms} ms")
        });
        self.mark_unstable(until);
        // A takeover may stop waiting for a resync that is still queued.
        self.note_silence(self.now.monotonic..until);
        self.links.slow_path = Some(SlowPath { from, to, bytes_per_second, until });
    }

    /// Sends what the slow links have room for, and checks the bounds of their queues.
    pub(in crate::world) fn run_slow_path(&mut self) {
        let (now, calm) = (self.now.monotonic, self.calm);
        let Some(SlowPath { from, to, .. }) = self.links.slow_path else {
            return;
        };
        self.links.slow_path.take_if(|it| calm || it.until <= now);
        for core in CORES {
            let link = self.links.connection((from, core, to));
            match link.map(|link| link.queue.check(now, link.sent_bytes)) {
                Some(Ok(backlog)) if backlog.bytes > BACKLOG_BYTES_MAX => {
                    self.report(format!("n{} has {backlog:?} for n{}", from + 1, to + 1));
                }
                Some(Err(why)) => self.report(format!("a link that makes progress is cut: {why}")),
                _ => {}
            }
            self.write_queued((from, core, to));
        }
    }
}
