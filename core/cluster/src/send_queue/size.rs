//! Estimates the encoded size of a queued message without encoding it.

use std::iter::Sum;
use std::ops::{Add, AddAssign, SubAssign};
use std::sync::Arc;

use crate::exchange::{DatumChange, ToData, ToSession};
use crate::lease::LeaseCall;
use crate::peer_message::{PeerMessage, PeerPayload};
use crate::replication::{ReplicatedRegistration, ToReplica};
use crate::resync::VisibleList;
use rollcall_protocol::model::names::RegisterId;
use rollcall_protocol::model::publisher::Publisher;

/// The fixed fields of a message or of a replication entry.
const HEADER: Size = Size::current(32);
/// The fields of a publisher besides its id and its strings.
const PUBLISHER_BYTES: usize = 80;
/// The fields of a removal besides its id.
const REMOVAL_BYTES: usize = 64;

/// The size of a message or of a part of one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) bytes: usize,
    /// The part of `bytes` that a new link would not carry.
    pub(super) obsolete: usize,
}

impl Size {
    const fn current(bytes: usize) -> Self {
        Self { bytes, obsolete: 0 }
    }

    pub(super) fn as_obsolete(self) -> Self {
        Self { obsolete: self.bytes, ..self }
    }

    pub(super) fn of_message(message: &PeerMessage) -> Self {
        let content = match &message.content {
            PeerPayload::ToData(ToData::Put { publisher, .. }) => Self::of_publisher(publisher),
            PeerPayload::ToData(ToData::Remove { register_id, removal, .. }) => {
                let successor = removal.successor.iter().map(Self::of_publisher);
                Self::of_removal(register_id) + successor.sum()
            }
            PeerPayload::ToData(ToData::Batch { batch, .. }) => {
                let instances = batch.stored.iter().chain(&batch.reserved).map(Self::of_publisher);
                instances.chain(batch.dropped.iter().map(|(id, _)| Self::of_removal(id))).sum()
            }
            PeerPayload::ToSession(ToSession::Notice { changes, .. }) => {
                changes.iter().map(Self::of_change).sum()
            }
            PeerPayload::ToSession(ToSession::Snapshot { publishers, .. }) => {
                publishers.iter().map(Self::of_publisher).sum()
            }
            PeerPayload::ToReplica(ToReplica::Entries { entries, .. }) => {
                let registrations = entries.iter().map(|it| it.registration.as_ref());
                registrations.map(Self::of_entry).sum()
            }
            PeerPayload::ToReplica(ToReplica::SnapshotPart { entries, .. }) => {
                let registrations = entries.iter().map(|it| it.registration.as_ref());
                Self::current(registrations.map(|it| Self::of_entry(it).bytes).sum())
            }
            PeerPayload::Resync(resync) => {
                let claims = resync.claims.iter().map(|it| Self::of_publisher(&it.1));
                let removed = resync.removed.iter().map(|it| Self::of_removal(&it.1));
                let leases = resync.leases.iter().map(|it| Self::of_call(&it.call));
                Self::of_lists(&resync.visible) + claims.chain(removed).chain(leases).sum()
            }
            PeerPayload::RecoveryResponse(lists, _) => Self::of_lists(lists),
            PeerPayload::CopyResponse(list) => Self::of_lists(std::slice::from_ref(list)),
            PeerPayload::ToData(ToData::Lease { sent, .. }) => Self::of_call(&sent.call),
            PeerPayload::ToSession(ToSession::LeaseDone { response, .. }) => {
                response.held.as_ref().map(|it| Self::of_call(&it.call)).unwrap_or_default()
            }
            PeerPayload::LeaseDates(dates) => Self::current(size_of_val(dates.as_slice())),
            _ => Self::default(),
        };
        HEADER + content
    }

    pub(super) fn of_change(change: &DatumChange) -> Self {
        match change {
            DatumChange::Put(publisher) => Self::of_publisher(publisher),
            DatumChange::Removed(id) => Self::of_removal(id).as_obsolete(),
        }
    }

    pub(super) fn of_entry(registration: Option<&ReplicatedRegistration>) -> Self {
        match registration {
            None => HEADER,
            Some(it) if it.claims.is_empty() => Self::of_removal(&it.register_id).as_obsolete(),
            Some(it) => {
                let claims = it.claims.iter().map(|it| Self::of_publisher(&it.publisher));
                HEADER + claims.sum()
            }
        }
    }

    fn of_lists(lists: &[VisibleList]) -> Self {
        let publishers = lists.iter().flat_map(|it| &it.publishers);
        publishers.map(Self::of_publisher).sum()
    }

    fn of_publisher(publisher: &Arc<Publisher>) -> Self {
        let id_bytes = publisher.register_id.text_bytes();
        Self::current(PUBLISHER_BYTES + id_bytes + publisher.pushed_bytes())
    }

    fn of_call(call: &LeaseCall) -> Self {
        Self::current(PUBLISHER_BYTES + call.text_bytes())
    }

    fn of_removal(id: &RegisterId) -> Self {
        Self::current(REMOVAL_BYTES + id.text_bytes())
    }
}

impl Add for Size {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { bytes: self.bytes + other.bytes, obsolete: self.obsolete + other.obsolete }
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl SubAssign for Size {
    fn sub_assign(&mut self, other: Self) {
        self.bytes = self.bytes.saturating_sub(other.bytes);
        self.obsolete = self.obsolete.saturating_sub(other.obsolete);
    }
}

impl Sum for Size {
    fn sum<I: Iterator<Item = Self>>(sizes: I) -> Self {
        sizes.fold(Self::default(), Add::add)
    }
}
