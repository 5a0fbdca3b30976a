//! The version limit of a shard. It is fsynced before versions below it are issued, so that no
//! later incarnation issues one of them again.

use crate::model::version::{DatumVersion, Reservation};

use super::live::Live;
use super::record::Entry;

/// The reserved versions.
#[derive(Debug)]
pub(super) struct Ceiling {
    reserved: Reservation,
    /// A reservation that is not fsynced yet, and the length of the active segment including its
    /// record.
    rising: Option<(Reservation, u64)>,
}

impl Ceiling {
    /// Starts with nothing reserved above `floor`.
    pub(super) fn new(floor: DatumVersion) -> Self {
        Self {
            reserved: Reservation {
                ceiling: floor,
                renew_at: floor,
            },
            rising: None,
        }
    }

    /// The highest version that may be issued.
    pub(super) fn version(&self) -> DatumVersion {
        self.reserved.ceiling
    }

    /// The version at which more should be reserved.
    pub(super) fn renew_at(&self) -> DatumVersion {
        self.reserved.renew_at
    }

    /// Whether a higher limit waits for an fsync.
    pub(super) fn is_rising(&self) -> bool {
        self.rising.is_some()
    }

    /// Appends a reservation to the active segment.
    pub(super) fn raise(&mut self, reservation: Reservation, live: &mut Live) {
        let version = reservation.ceiling;
        live.append(&Entry::Ceiling { version }, live.newest());
        self.rising = Some((reservation, live.len()));
    }

    /// The active segment is fsynced up to offset `end`.
    pub(super) fn on_synced(&mut self, end: u64) {
        if let Some((reservation, _)) = self.rising.take_if(|(_, at)| *at <= end) {
            self.reserved = reservation;
        }
    }

    /// The active segment has failed, so the pending reservation in it is void.
    pub(super) fn on_live_lost(&mut self) {
        self.rising = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::journal::segment::Header;

    const FLOOR: DatumVersion = DatumVersion::new(10);
    const FURTHER: Reservation = Reservation {
        ceiling: DatumVersion::new(30),
        renew_at: DatumVersion::new(20),
    };

    fn live() -> Live {
        let header = Header {
            cluster: 0,
            shard: 0,
            segment: 0,
            salt: 0,
            boot_id: [0; 16],
        };
        Live::new(&header, FLOOR)
    }

    #[test]
    fn further_versions_may_be_given_once_their_ceiling_is_on_the_medium() {
        let (mut ceiling, mut live) = (Ceiling::new(FLOOR), live());
        let before = live.len();

        ceiling.raise(FURTHER, &mut live);
        ceiling.on_synced(before);
        assert_eq!((ceiling.version(), ceiling.is_rising()), (FLOOR, true));

        ceiling.on_synced(live.len());
        assert_eq!(ceiling.version(), FURTHER.ceiling);
        assert_eq!(ceiling.renew_at(), FURTHER.renew_at);
        assert!(!ceiling.is_rising());
    }

    #[test]
    fn a_ceiling_in_a_segment_that_is_lost_was_never_raised() {
        let (mut ceiling, mut live) = (Ceiling::new(FLOOR), live());
        ceiling.raise(FURTHER, &mut live);

        ceiling.on_live_lost();
        ceiling.on_synced(live.len());

        assert_eq!((ceiling.version(), ceiling.is_rising()), (FLOOR, false));
    }
}
