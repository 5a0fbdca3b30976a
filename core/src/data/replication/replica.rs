//! Tracks how much of an owner's replication stream this node has received.
//!
//! A snapshot is applied only when all its parts have arrived. Until then the old data stays,
//! because it may be the only data left.

use rollcall_cluster::replication::{
    Position, ReplicationEntry, ReplicationGap, StreamPoint, StreamResume, ToReplica,
};
use rollcall_cluster::slots::{Epoch, TableVersion};
use rollcall_protocol::model::names::NodeId;

/// A replica's progress in the stream of one owner.
#[derive(Debug)]
pub(super) struct ReplicaProgress {
    owner: NodeId,
    pub(super) epoch: Epoch,
    /// The newest table version in which the owner saw this node as a replica. This node may not
    /// have that table yet.
    pub(super) assigned_in: TableVersion,
    attempt: u64,
    /// The position up to which everything has arrived.
    position: Option<Position>,
    /// The point in an earlier stream that the data is at, until this stream has a position.
    earlier: Option<StreamPoint>,
    staged: Vec<ReplicationEntry>,
    parts: u32,
}

/// The result of receiving a replication message.
#[derive(Debug, PartialEq)]
pub(super) enum ReplicaUpdate {
    /// There is nothing to apply: the message is stale, or more parts follow.
    Nothing,
    /// A complete snapshot, which replaces the slot.
    Snapshot(Vec<ReplicationEntry>),
    /// Changes to apply.
    Changes(Vec<ReplicationEntry>),
    /// The replica has everything up to the message's position already.
    Duplicate,
    /// The stream has a gap.
    Gap(ReplicationGap),
}

impl ReplicaProgress {
    /// Starts with nothing received. `earlier` is the point that this node's data is at.
    pub(super) fn new(owner: NodeId, epoch: Epoch, earlier: Option<StreamPoint>) -> Self {
        Self {
            owner,
            epoch,
            assigned_in: TableVersion::default(),
            attempt: 0,
            position: None,
            earlier,
            staged: Vec::new(),
            parts: 0,
        }
    }

    /// Whether this is the stream of this owner and epoch.
    pub(super) fn follows(&self, owner: NodeId, epoch: Epoch) -> bool {
        (self.owner, self.epoch) == (owner, epoch)
    }

    /// The attempt and the position reached, once a snapshot is complete.
    pub(super) fn progress(&self) -> Option<(u64, Position)> {
        Some((self.attempt, self.position?))
    }

    /// The point that this node's data is at, if it is known.
    pub(super) fn point(&self) -> Option<StreamPoint> {
        let epoch = self.epoch;
        let point = self.position.map(|position| StreamPoint { epoch, position });
        point.or(self.earlier)
    }

    /// Continues with the data that this node has, if that is what the owner expects.
    pub(super) fn resume(&mut self, resume: StreamResume) -> ReplicaUpdate {
        let attempt = resume.attempt;
        if attempt <= self.attempt {
            return ReplicaUpdate::Nothing;
        }
        if self.point() != Some(resume.from) {
            return ReplicaUpdate::Gap(ReplicationGap { attempt });
        }
        (self.attempt, self.position) = (attempt, Some(resume.position));
        ReplicaUpdate::Duplicate
    }

    /// Whether everything up to this position has arrived.
    pub(super) fn has_reached(&self, position: Position) -> bool {
        self.position >= Some(position)
    }

    /// Handles a message from the owner, and returns what to apply.
    pub(super) fn receive(&mut self, message: ToReplica) -> ReplicaUpdate {
        match message {
            ToReplica::SnapshotPart { attempt, number, entries, through, .. } => {
                if attempt < self.attempt {
                    return ReplicaUpdate::Nothing;
                }
                if number == 0 {
                    self.attempt = attempt;
                    (self.position, self.earlier) = (None, None);
                    self.staged.clear();
                    self.parts = 0;
                }
                if (attempt, number) != (self.attempt, self.parts) {
                    return ReplicaUpdate::Gap(ReplicationGap { attempt });
                }
                self.parts += 1;
                self.staged.extend(entries);
                self.position = through;
                match through {
                    Some(_) => ReplicaUpdate::Snapshot(std::mem::take(&mut self.staged)),
                    None => ReplicaUpdate::Nothing,
                }
            }
            ToReplica::Entries { attempt, after, to, entries, .. } => match self.position {
                _ if attempt < self.attempt => ReplicaUpdate::Nothing,
                Some(position) if attempt == self.attempt && to <= position => {
                    ReplicaUpdate::Duplicate
                }
                Some(position) if attempt == self.attempt && after <= position => {
                    self.position = Some(to);
                    ReplicaUpdate::Changes(entries)
                }
                _ => ReplicaUpdate::Gap(ReplicationGap { attempt }),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_cluster::lease::SlotDates;

    use super::*;

    fn new_replica() -> ReplicaProgress {
        ReplicaProgress::new(NodeId(1), Epoch(1), None)
    }

    fn part(attempt: u64, number: u32, through: Option<u64>) -> ToReplica {
        ToReplica::SnapshotPart {
            attempt,
            number,
            entries: Vec::new(),
            lease_dates: SlotDates::default(),
            through: through.map(Position),
        }
    }

    fn steps(attempt: u64, after: u64, to: u64) -> ToReplica {
        ToReplica::Entries {
            attempt,
            after: Position(after),
            to: Position(to),
            entries: Vec::new(),
            lease_dates: SlotDates::default(),
        }
    }

    #[test]
    fn a_snapshot_applies_once_all_its_parts_have_arrived() {
        let mut replica = new_replica();

        assert_eq!(replica.receive(part(1, 0, None)), ReplicaUpdate::Nothing);
        assert_eq!(replica.progress(), None);
        assert_eq!(replica.receive(part(1, 1, Some(5))), ReplicaUpdate::Snapshot(Vec::new()));

        assert_eq!(replica.progress(), Some((1, Position(5))));
        assert_eq!(replica.receive(steps(1, 5, 6)), ReplicaUpdate::Changes(Vec::new()));
        assert!(replica.has_reached(Position(6)) && !replica.has_reached(Position(7)));
    }

    #[test]
    fn a_stream_resumes_only_from_the_exact_point_of_the_replica() {
        let point =
            |epoch, position| StreamPoint { epoch: Epoch(epoch), position: Position(position) };
        let resume = |attempt, from| StreamResume { attempt, from, position: Position(0) };
        let gap = |attempt| ReplicaUpdate::Gap(ReplicationGap { attempt });
        let mut replica = ReplicaProgress::new(NodeId(1), Epoch(3), Some(point(2, 5)));

        for other in [point(2, 4), point(2, 6), point(1, 5)] {
            assert_eq!(replica.resume(resume(1, other)), gap(1));
        }
        assert_eq!(replica.progress(), None);
        replica.resume(resume(1, point(2, 5)));
        assert_eq!(replica.point(), Some(point(3, 0)));

        replica.receive(part(2, 0, None));
        assert_eq!(replica.resume(resume(3, point(2, 5))), gap(3));
    }

    #[test]
    fn gaps_and_duplicates_are_detected() {
        let mut replica = new_replica();
        let gap = |attempt| ReplicaUpdate::Gap(ReplicationGap { attempt });
        assert_eq!(replica.receive(steps(1, 0, 1)), gap(1));
        assert_eq!(replica.receive(part(1, 1, Some(5))), gap(1));
        replica.receive(part(2, 0, Some(5)));

        assert_eq!(replica.receive(steps(2, 6, 7)), gap(2));
        assert_eq!(replica.receive(steps(2, 4, 5)), ReplicaUpdate::Duplicate);
        assert_eq!(replica.receive(steps(1, 5, 6)), ReplicaUpdate::Nothing);
        assert_eq!(replica.progress(), Some((2, Position(5))));
    }

    #[test]
    fn a_restarted_stream_has_no_progress_until_its_snapshot_is_complete() {
        let mut replica = new_replica();
        replica.receive(part(1, 0, Some(5)));

        replica.receive(part(2, 0, None));

        assert_eq!(replica.progress(), None);
        assert_eq!(replica.receive(part(1, 0, Some(9))), ReplicaUpdate::Nothing);
    }
}
