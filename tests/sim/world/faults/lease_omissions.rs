//! Omits the rules of leases, by changing the messages that a shard receives.

use rollcall_cluster::exchange::ToData;
use rollcall_cluster::lease::{LeaseDate, Standing};
use rollcall_cluster::peer_message::PeerPayload;
use rollcall_cluster::replication::ToReplica;
use rollcall_cluster::resync::Resync;
use rollcall_cluster::slots::Epoch;
use rollcall_core::data::Event;

use super::omissions::OmittedRule;

const NEW: Standing = Standing::Waiting { ticket: LeaseDate(u64::MAX) };

/// Returns whether the shard gets the event.
pub(super) fn passes(rule: OmittedRule, event: &mut Event) -> bool {
    match event {
        Event::FromSession { message: ToData::Lease { sent, .. }, .. } => {
            return keeps(rule, &mut sent.standing, Epoch(0));
        }
        Event::Resync { resync, .. } => omit_from_resync(rule, resync, Epoch(0)),
        Event::FromNode { message, .. } => match &mut message.content {
            PeerPayload::ToData(ToData::Lease { sent, .. }) => {
                return keeps(rule, &mut sent.standing, message.epoch);
            }
            PeerPayload::Resync(resync) => omit_from_resync(rule, resync, message.epoch),
            PeerPayload::ToReplica(update) => omit_from_replication(rule, update),
            _ => {}
        },
        _ => {}
    }
    true
}

fn omit_from_resync(rule: OmittedRule, resync: &mut Resync, epoch: Epoch) {
    resync.leases.retain_mut(|write| keeps(rule, &mut write.standing, epoch));
}

fn keeps(rule: OmittedRule, standing: &mut Standing, epoch: Epoch) -> bool {
    match (rule, &mut *standing) {
        (OmittedRule::ConfirmedWritesKept, Standing::Confirmed { .. })
        | (OmittedRule::HeldWritesSent, Standing::Held { .. }) => return false,
        (OmittedRule::LeaseTickets, Standing::Waiting { .. })
        | (
            OmittedRule::StoredWritesKeepTickets,
            Standing::Held { .. } | Standing::Confirmed { .. },
        ) => {
            *standing = NEW;
        }
        (
            OmittedRule::TicketsFromOwner,
            Standing::Waiting { ticket } | Standing::Held { ticket, .. },
        ) => {
            *ticket = LeaseDate::start_of(epoch).max(*ticket);
        }
        _ => {}
    }
    true
}

fn omit_from_replication(rule: OmittedRule, update: &mut ToReplica) {
    let (ToReplica::SnapshotPart { entries, lease_dates, .. }
    | ToReplica::Entries { entries, lease_dates, .. }) = update;
    if rule == OmittedRule::LeaseFloor {
        lease_dates.ended = LeaseDate::LOWEST;
    } else if rule == OmittedRule::GraceAfterFailover {
        // Only a healthy lease gets the grace period.
        let leases = entries.iter_mut().filter_map(|it| it.registration.as_mut()?.lease.as_mut());
        leases.for_each(|lease| lease.is_healthy = false);
    }
}
