//! A lease as a publisher in a list: its identity, and the conversions between the two.

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::lease::{LeaseCall, LeaseDate, LeaseTerms, LeaseTimers};
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::lifetime::{HeartbeatDigest, Lifetime, Registered};
use rollcall_protocol::model::names::{Name, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher, Publishers};
use rollcall_protocol::nacos::timers::HeartbeatTimer;
use rollcall_protocol::nacos::{Instance, placeholder};

use super::request::{instance_terms, instance_timers, provider_timers};
use crate::limits;

/// Identifies a lease within its service: the registration id without the Nacos cluster, so that changing that is one write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LeaseKey(pub(crate) RegisterId);

impl LeaseKey {
    pub(crate) fn of(id: &RegisterId) -> Self {
        Self(address_in(id).map_or_else(|| id.clone(), RegisterId::new))
    }

    /// Whether an id names this lease, in any cluster.
    pub(crate) fn matches(&self, id: &RegisterId) -> bool {
        match (&self.0, address_in(id)) {
            (RegisterId::Text(key), Some(address)) => **key == *address,
            (key, _) => key == id,
        }
    }

    /// Whether it names a Nacos instance, and not a `/v1` provider.
    pub(crate) fn is_instance(&self) -> bool {
        address_in(&self.0).is_some()
    }
}

/// The start of the id of a Nacos instance, up to its cluster: `host#port#`.
fn address_in(id: &RegisterId) -> Option<&str> {
    let RegisterId::Text(text) = id else {
        return None;
    };
    let (end, _) = text.match_indices('#').nth(1)?;
    placeholder::name_in(id).is_none().then(|| &text[..=end])
}

/// The claim that a write lists. `sent_ms` ranks it among the claims of connections to the same id.
pub(crate) fn claim_for(
    call: &LeaseCall,
    terms: &LeaseTerms,
    previous: Option<&Publisher>,
    date: LeaseDate,
    sent_ms: u64,
) -> Publisher {
    let previous = previous.filter(|it| it.register_id == call.id);
    let renewed = previous.filter(|it| it.boxes == terms.boxes);
    let registered_ms = renewed.map_or(sent_ms, |it| it.registered.wall_ms());
    // Each request may come from another port.
    let address = previous.map(|it| it.address.into());
    let address = address.filter(|it: &std::net::SocketAddr| it.ip() == call.caller.peer.ip());
    Publisher {
        register_id: call.id.clone(),
        holder: Holder::LEASE,
        precedence: Precedence { stamp: date.0, ..Precedence::unversioned_at(sent_ms) },
        address: address.unwrap_or(call.caller.peer).into(),
        registered: Registered::new(registered_ms, lifetime_of(terms.timers)),
        boxes: terms.boxes.clone(),
        zone: Name::clone(previous.map_or(&terms.zone, |it| &it.zone)),
        app: Name::default(),
    }
}

/// How long a lease is awaited after a restart. The restart grace period covers the ordinary timers of Nacos.
fn lifetime_of(timers: LeaseTimers) -> Lifetime {
    let is_ordinary = timers.removed_after <= limits::NACOS_HEARTBEAT_EXPIRY
        && timers.unhealthy_after.is_some_and(|it| it <= limits::NACOS_HEARTBEAT_TIMEOUT);
    if is_ordinary { Lifetime::Default } else { Lifetime::Lease(timers.removed_after.into()) }
}

/// The terms of a lease of which only the claim is left.
pub(crate) fn terms_of(claim: &Publisher) -> LeaseTerms {
    let instance = address_in(&claim.register_id).and_then(|_| instance_in(&claim.boxes));
    let ttl = claim.registered.lifetime().lease_left().unwrap_or(Duration::ZERO);
    LeaseTerms {
        boxes: claim.boxes.clone(),
        zone: Name::clone(&claim.zone),
        timers: instance.as_ref().map_or_else(|| provider_timers(ttl), instance_timers),
        is_healthy: instance.is_none_or(|it| it.healthy),
    }
}

/// The claim of a Nacos instance with another health.
pub(crate) fn with_health(claim: &Publisher, healthy: bool) -> Publisher {
    let text = instance_in(&claim.boxes).map(|it| Instance { healthy, ..it }.to_string());
    claim.with_boxes(text.map_or_else(|| claim.boxes.clone(), |it| Boxes::from_text(&it)))
}

/// The lease that an id names in a list, in any cluster. It may have been restored from a journal, which does not record what
/// was a lease. Unless the id is listed, this reads the whole list.
pub(crate) fn find_claim<'a>(list: &'a Publishers, id: &RegisterId) -> Option<&'a Arc<Publisher>> {
    let key = LeaseKey::of(id);
    let is_lease = |claim: &&Arc<Publisher>| {
        claim.holder == Holder::LEASE
            || claim.awaits_client()
                && !matches!(claim.registered.lifetime(), Lifetime::SlowClient(_))
                && (!key.is_instance() || instance_in(&claim.boxes).is_some_and(|it| it.ephemeral))
    };
    list.find(id).filter(is_lease).or_else(|| {
        let others = key.is_instance().then(|| list.iter())?;
        others.filter(|claim| key.matches(&claim.register_id)).find(is_lease)
    })
}

/// The digest of what a full heartbeat can say about an instance.
pub(crate) fn digest_of(boxes: &Boxes) -> Option<HeartbeatDigest> {
    let Instance { weight, metadata, .. } = instance_in(boxes)?;
    Some(HeartbeatDigest::new(weight, metadata.iter()))
}

/// The terms of a full heartbeat, with what only the claim knows. That of a script often omits the metadata, or also the weight.
pub(crate) fn redescribed(claim: &Publisher, described: &LeaseTerms) -> Option<LeaseTerms> {
    let (listed, mut instance) = (instance_in(&claim.boxes)?, instance_in(&described.boxes)?);
    instance.enabled = listed.enabled;
    if instance.metadata.is_empty() {
        if instance.weight == 1.0 {
            return None;
        }
        instance.metadata = listed.metadata;
    }
    Some(LeaseTerms { zone: Name::clone(&described.zone), ..instance_terms(&instance) })
}

/// The terms of a Nacos instance with other heartbeat timers.
pub(crate) fn retimed(claim: &Publisher, timers_ms: [Option<u32>; 3]) -> Option<LeaseTerms> {
    let mut instance = Instance { healthy: true, ..instance_in(&claim.boxes)? };
    let timers = HeartbeatTimer::ALL.into_iter().zip(timers_ms);
    instance.metadata.extend(timers.filter_map(|(it, ms)| Some((it.key(), ms?.to_string()))));
    Some(instance_terms(&instance))
}

fn instance_in(boxes: &Boxes) -> Option<Instance> {
    Instance::parse(&boxes.texts().flatten().next()?.to_string_lossy())
}
