//! Applies a gRPC batch whole or not at all.
//!
//! The limits apply to the list as it is after the batch, so its instances may use the room of those
//! that it drops. All its changes go into one notice, and into one message to each replica.
//!
//! A batch omits its unchanged instances. Repeating one would make it the newest registration of its
//! address. Only the owner knows whether that matters, so its response has a digest of what it lists.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_cluster::digest::ClaimDigest;
use rollcall_cluster::exchange::{Batch, BatchVerdict, Denial, OwnerLimit, Removal};
use rollcall_protocol::list_size::ListScale;
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Publisher};

use super::capacity::ShardCapacity;
use super::datum::Datum;
use super::topology::Topology;
use super::{Effect, ShardState, ShardWriter, memory};
use crate::limits;

#[cold]
pub(super) fn on_batch<T: Topology>(
    writer: &mut ShardWriter<'_, T>,
    now: Now,
    service: &DataInfoId,
    batch: Batch,
    out: &mut Vec<Effect>,
) -> BatchVerdict {
    if let Err(limit) = check_room(writer, service, &batch) {
        return BatchVerdict::Refused(limit);
    }
    let (mut hidden, mut has_changed) = (Vec::new(), false);
    for instance in batch.stored {
        if writer.state.is_listed(service, &instance) {
            continue;
        }
        has_changed = true;
        let id = instance.register_id.clone();
        if let Some(Denial::Removed(by)) = writer.put_admitted(now, service.clone(), instance, out)
        {
            hidden.push((id, by));
        }
    }
    let holder = batch.holder;
    for (id, cause) in batch.dropped {
        let datum = writer.state.datums.get(service);
        if let Some(claim) = datum.and_then(|datum| claim_of(datum, holder, &id)) {
            let precedence = claim.precedence;
            let removal = Removal { holder, precedence, may_return: false, successor: None };
            writer.remove(now, service.clone(), id, &removal, cause);
            has_changed = true;
        }
    }
    let listed = match writer.state.datums.get(service) {
        Some(datum) if batch.keeps_others || !has_changed => uncontested_claims(datum, holder),
        _ => None,
    };
    BatchVerdict::Accepted { hidden, listed }
}

/// The digest of a connection's claims, if nothing can be hiding one of them.
fn uncontested_claims(datum: &Datum, holder: Holder) -> Option<ClaimDigest> {
    let mut digest = ClaimDigest::default();
    for claim in datum.claims().filter(|claim| claim.holder == holder) {
        if datum.is_contested(&claim.register_id) {
            return None;
        }
        digest += &**claim;
    }
    Some(digest)
}

fn claim_of<'a>(datum: &'a Datum, holder: Holder, id: &RegisterId) -> Option<&'a Publisher> {
    datum.claims_to(id).map(Arc::as_ref).find(|claim| claim.holder == holder)
}

/// The claim of the same session, whose place an instance takes.
fn replaced_by<'a>(datum: &'a Datum, instance: &Publisher) -> Option<&'a Publisher> {
    let mut claims = datum.claims_to(&instance.register_id).map(Arc::as_ref);
    claims.find(|claim| claim.holder.is_same_session(instance.holder))
}

fn instances(batch: &Batch) -> impl Iterator<Item = &Publisher> {
    batch.stored.iter().chain(&batch.reserved).map(Arc::as_ref)
}

fn dropped_claims<'a>(datum: &'a Datum, batch: &'a Batch) -> impl Iterator<Item = &'a Publisher> {
    batch.dropped.iter().filter_map(|(id, _)| claim_of(datum, batch.holder, id))
}

fn check_room<T: Topology>(
    writer: &mut ShardWriter<'_, T>,
    service: &DataInfoId,
    batch: &Batch,
) -> Result<(), OwnerLimit> {
    let (state, mut unknown) = (&mut *writer.state, Datum::default());
    let datum = state.datums.get_mut(service).unwrap_or(&mut unknown);
    check_zones(datum, batch)?;
    check_list_size(datum, service, batch, &state.capacity)?;

    let added: usize = instances(batch).map(Publisher::weight).sum();
    let replaced = instances(batch).filter_map(|instance| replaced_by(datum, instance));
    let freed: usize = replaced.chain(dropped_claims(datum, batch)).map(Publisher::weight).sum();
    let takes_reserved_memory = state.capacity.is_memory_reserved()
        && !instances(batch).all(|instance| datum.replaces_a_claim(instance));
    let client = batch.holder.node;
    // This node's own session has taken the growth from the same budget.
    let growth = if writer.topology.is_this_node(client) { 0 } else { added.saturating_sub(freed) };
    let exceeded = match writer.topology.exceeded_memory_limit(
        service,
        client,
        growth,
        state.stored_bytes(),
    ) {
        Some(limit) => OwnerLimit::Memory { limit },
        None if takes_reserved_memory => state.capacity.memory_bound(),
        None => return Ok(()),
    };
    if needs_no_memory(state, service, batch) { Ok(()) } else { Err(exceeded) }
}

fn check_zones(datum: &Datum, batch: &Batch) -> Result<(), OwnerLimit> {
    let listed = datum.publishers();
    let zones = instances(batch).map(|instance| &instance.zone);
    let added = BTreeSet::from_iter(zones.filter(|zone| listed.zone(zone).is_none()));
    if !added.is_empty() && listed.zones().len() + added.len() > limits::ZONES_PER_DATUM_MAX {
        return Err(OwnerLimit::Zones);
    }
    Ok(())
}

/// As a single publisher does, an instance needs room only for what it adds to the claims on its id.
fn check_list_size(
    datum: &mut Datum,
    service: &DataInfoId,
    batch: &Batch,
    capacity: &ShardCapacity,
) -> Result<(), OwnerLimit> {
    let scale = ListScale::new(service);
    let mut freed: usize = dropped_claims(datum, batch).map(|claim| scale.size(claim)).sum();
    let mut added = 0;
    for instance in instances(batch) {
        // This also brings the datum's count up to date. The other limits concern the whole batch.
        if let Err(limit @ OwnerLimit::SinglePublisher { .. }) =
            datum.check_capacity(service, instance, capacity)
        {
            return Err(limit);
        }
        let size = scale.size(instance);
        added += size;
        let own = replaced_by(datum, instance).map_or(0, |claim| scale.size(claim));
        let any = datum.claims_to(&instance.register_id).map(|claim| scale.size(claim)).max();
        freed += match any {
            Some(any) => own.max(any.min(size)),
            None if datum.replaces_a_claim(instance) => size,
            None => 0,
        };
    }
    let bytes_max = capacity.list_bytes_max;
    if added <= freed || datum.has_room(service, added - freed, capacity.available_in_list(service))
    {
        Ok(())
    } else {
        Err(OwnerLimit::List { bytes_max })
    }
}

/// Whether each instance renews a claim of about its size, or gets its memory from the others.
fn needs_no_memory(state: &mut ShardState, service: &DataInfoId, batch: &Batch) -> bool {
    let datum = state.datums.get(service).into_iter();
    let mut freed: usize =
        datum.flat_map(|datum| dropped_claims(datum, batch)).map(Publisher::weight).sum();
    let mut taken = 0;
    for instance in instances(batch) {
        let datum = state.datums.get(service);
        let own = datum.and_then(|datum| replaced_by(datum, instance)).map_or(0, Publisher::weight);
        if own > instance.weight() || !memory::admit_renewal(state, service, instance) {
            (taken, freed) = (taken + instance.weight(), freed + own);
        }
    }
    // Unlike a margin, rounding does not add up over a series of batches.
    taken <= freed.next_multiple_of(limits::GROWTH_WHEN_FULL_BYTES_MAX)
}
