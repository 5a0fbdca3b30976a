//! The version limit of a shard. It is fsynced before versions below it are issued, so that no
//! later incarnation issues one of them again.

use rollcall_protocol::model::version::{DatumVersion, Reservation};

use super::active_segment::ActiveSegment;
use super::record::JournalEntry;

/// The reserved versions.
#[derive(Debug)]
pub(super) struct VersionLimit {
    reserved: Reservation,
    /// A reservation that is not fsynced yet, and the length of the active segment including its
    /// record.
    pending: Option<(Reservation, u64)>,
}

impl VersionLimit {
    /// Starts with nothing reserved above `floor`.
    pub(super) fn new(floor: DatumVersion) -> Self {
        Self { reserved: Reservation { version_limit: floor, renew_at: floor }, pending: None }
    }

    /// The highest version that may be issued.
    pub(super) fn version(&self) -> DatumVersion {
        self.reserved.version_limit
    }

    /// The version at which more should be reserved.
    pub(super) fn renew_at(&self) -> DatumVersion {
        self.reserved.renew_at
    }

    /// Whether a higher limit waits for an fsync.
    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Appends a reservation to the active segment.
    pub(super) fn raise(&mut self, reservation: Reservation, active: &mut ActiveSegment) {
        let version = reservation.version_limit;
        active.append(&JournalEntry::VersionLimit { version }, active.newest());
        self.pending = Some((reservation, active.len()));
    }

    /// The active segment is fsynced up to offset `end`.
    pub(super) fn on_synced(&mut self, end: u64) {
        if let Some((reservation, _)) = self.pending.take_if(|(_, at)| *at <= end) {
            self.reserved = reservation;
        }
    }

    /// The active segment has failed, so the pending reservation in it is void.
    pub(super) fn on_segment_failed(&mut self) {
        self.pending = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::journal::segment::SegmentHeader;

    const FLOOR: DatumVersion = DatumVersion::new(10);
    const FURTHER: Reservation =
        Reservation { version_limit: DatumVersion::new(30), renew_at: DatumVersion::new(20) };

    fn active_segment() -> ActiveSegment {
        let header = SegmentHeader { cluster: 0, shard: 0, segment: 0, salt: 0, boot_id: [0; 16] };
        ActiveSegment::new(&header, FLOOR)
    }

    #[test]
    fn more_versions_may_be_issued_once_their_limit_is_fsynced() {
        let (mut limit, mut active) = (VersionLimit::new(FLOOR), active_segment());
        let before = active.len();

        limit.raise(FURTHER, &mut active);
        limit.on_synced(before);
        assert_eq!((limit.version(), limit.is_pending()), (FLOOR, true));

        limit.on_synced(active.len());
        assert_eq!(limit.version(), FURTHER.version_limit);
        assert_eq!(limit.renew_at(), FURTHER.renew_at);
        assert!(!limit.is_pending());
    }

    #[test]
    fn a_limit_in_a_failed_segment_is_not_raised() {
        let (mut limit, mut active) = (VersionLimit::new(FLOOR), active_segment());
        limit.raise(FURTHER, &mut active);

        limit.on_segment_failed();
        limit.on_synced(active.len());

        assert_eq!((limit.version(), limit.is_pending()), (FLOOR, false));
    }
}
