//! The pacing of one long list.
//!
//! Clients parse, log and store every list that they get. So a version is *released* to subscribers at most once in
//! an interval. A read in between gets a later version, which is not pushed to the others.
//!
//! A new subscriber needs the latest version too, because it may come from a node that has pushed that one. If a
//! version was just encoded in between, new subscribers wait a moment and share the next encoding.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::CoreId;
use rollcall_protocol::model::version::DatumVersion;

use crate::limits;
use crate::session::core_message::ReadKind;

/// What was released of a long list, and the reads that need more.
#[derive(Debug)]
pub(super) struct Pace {
    pub(super) released: DatumVersion,
    /// No other version is released before this time.
    pub(super) until: Instant,
    /// No version is encoded for new subscribers before this time.
    pub(super) first_list_at: Instant,
    reads: Vec<(WaitingRead, ReadKind)>,
}

/// A read that has passed its barrier.
#[derive(Clone, Copy, Debug)]
pub(in crate::session) struct WaitingRead {
    pub(in crate::session) core: CoreId,
    /// The number of the barrier.
    pub(in crate::session) number: u32,
    /// The lowest version that it may return.
    pub(in crate::session) floor: DatumVersion,
}

impl Pace {
    /// The first version of a list is no change, so the next one need not wait.
    pub(super) fn new(released: DatumVersion) -> Self {
        Self {
            released,
            until: Instant::default(),
            first_list_at: Instant::default(),
            reads: Vec::new(),
        }
    }

    /// Records a read, unless the released version is enough. Returns whether it did.
    pub(super) fn add_read(&mut self, read: WaitingRead, kind: ReadKind) -> bool {
        if read.floor <= self.released {
            return false;
        }
        if self.reads.len() >= limits::PACED_LIST_READS_MAX {
            self.reads.clear();
        }
        self.reads.push((read, kind));
        true
    }

    /// Whether a read that may not wait can take the version `newest`, but not the encoded one.
    pub(super) fn is_wanted(
        &self,
        now: Instant,
        encoded: DatumVersion,
        newest: DatumVersion,
    ) -> bool {
        let is_due = |kind: ReadKind| kind != ReadKind::Subscription || self.first_list_at <= now;
        self.reads
            .iter()
            .any(|&(it, kind)| is_due(kind) && encoded < it.floor && it.floor <= newest)
    }

    pub(super) fn take_reads(
        &mut self,
        is_ready: impl Fn(&WaitingRead) -> bool,
    ) -> impl Iterator<Item = WaitingRead> {
        self.reads.extract_if(.., move |it| is_ready(&it.0)).map(|(read, _)| read)
    }
}
