//! The pacing of one long list.
//!
//! Clients parse, log and store every list that they get. So a version is *released* to subscribers at most once in
//! an interval. A read in between gets a later version, which is not pushed to the others.

use crate::limits;
use crate::machine::Instant;
use crate::model::names::CoreId;
use crate::model::version::DatumVersion;

/// What was released of a long list, and the reads that need more.
#[derive(Debug)]
pub(super) struct Pace {
    pub(super) released: DatumVersion,
    /// No other version is released before this time.
    pub(super) until: Instant,
    reads: Vec<WaitingRead>,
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
        Self { released, until: Instant::default(), reads: Vec::new() }
    }

    /// Records a read, unless the released version is enough. Returns whether it did.
    pub(super) fn add_read(&mut self, read: WaitingRead) -> bool {
        if read.floor <= self.released {
            return false;
        }
        if self.reads.len() >= limits::PACED_LIST_READS_MAX {
            self.reads.clear();
        }
        self.reads.push(read);
        true
    }

    /// Whether a read can take the version `newest`, but not the encoded one.
    pub(super) fn is_wanted(&self, encoded: DatumVersion, newest: DatumVersion) -> bool {
        self.reads.iter().any(|it| encoded < it.floor && it.floor <= newest)
    }

    pub(super) fn take_reads(
        &mut self,
        is_ready: impl Fn(&WaitingRead) -> bool,
    ) -> impl Iterator<Item = WaitingRead> {
        self.reads.extract_if(.., move |it| is_ready(it))
    }
}
