//! What clients ask of leases, and how Nacos instances and `/v1` providers map onto that.

use std::time::Duration;

use rollcall_cluster::lease::{LeaseAction, LeaseCall, LeaseTerms, LeaseTimers};
use rollcall_protocol::json;
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::names::{DataInfoId, Name, RegisterId};
use rollcall_protocol::nacos::timers::HeartbeatTimer;
use rollcall_protocol::nacos::{Instance, placeholder, register_id_at};
use rollcall_protocol::refusal::Refusal;

use crate::access::{Grant, check_name};
use crate::limits;

pub(super) fn instance_timers(instance: &Instance) -> LeaseTimers {
    let timer = |timer: HeartbeatTimer| timer.of(instance).min(limits::NACOS_HEARTBEAT_EXPIRY_MAX);
    LeaseTimers {
        unhealthy_after: Some(timer(HeartbeatTimer::Unhealthy)),
        removed_after: timer(HeartbeatTimer::Removed),
        interval_ms: milliseconds(timer(HeartbeatTimer::Interval)),
    }
}

pub(super) fn provider_timers(ttl: Duration) -> LeaseTimers {
    LeaseTimers { unhealthy_after: None, removed_after: ttl, interval_ms: milliseconds(ttl / 3) }
}

/// The silence after which a lease becomes unhealthy, or else is removed.
pub(crate) fn first_timeout(timers: LeaseTimers, is_healthy: bool) -> Duration {
    let unhealthy_after = timers.unhealthy_after.filter(|_| is_healthy);
    unhealthy_after.map_or(timers.removed_after, |it| it.min(timers.removed_after))
}

fn milliseconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

fn terms_with(value: &str, timers: LeaseTimers, is_healthy: bool) -> LeaseTerms {
    LeaseTerms { boxes: Boxes::from_text(value), zone: Name::default(), timers, is_healthy }
}

pub(super) fn instance_terms(instance: &Instance) -> LeaseTerms {
    terms_with(&instance.to_string(), instance_timers(instance), instance.healthy)
}

/// A client's request about one lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    pub(crate) service: DataInfoId,
    /// The id of the registration before it is scoped to its owner, unless a name in it is too long.
    id: Result<RegisterId, Refusal>,
    action: LeaseAction,
}

impl LeaseRequest {
    /// Registers a `/v1` provider with `value`, or renews it.
    pub fn put_provider(service: DataInfoId, provider: &str, value: &str, ttl: Duration) -> Self {
        let terms = terms_with(value, provider_timers(ttl), true);
        Self::for_provider(service, provider, LeaseAction::Put(terms))
    }

    /// Deregisters a `/v1` provider.
    pub fn end_provider(service: DataInfoId, provider: &str) -> Self {
        Self::for_provider(service, provider, LeaseAction::End)
    }

    /// Registers a Nacos instance. Its metadata can set the timers.
    pub fn put_instance(service: DataInfoId, instance: &Instance) -> Self {
        Self::for_instance(service, instance, LeaseAction::Put(instance_terms(instance)))
    }

    /// The heartbeat of a Nacos instance, in whichever cluster. One that `is_full` describes the
    /// whole instance, and so registers an unknown one.
    pub fn renew_instance(service: DataInfoId, instance: &Instance, is_full: bool) -> Self {
        let terms = is_full.then(|| instance_terms(instance));
        Self::for_instance(service, instance, LeaseAction::Heartbeat(terms))
    }

    /// Gives a Nacos instance the heartbeat timers that the metadata of `update` sets.
    pub fn retime_instance(service: DataInfoId, update: &Instance) -> Self {
        let of = |it: HeartbeatTimer| update.metadata.get(it.key()).map(|_| it.of(update));
        let timers_ms = HeartbeatTimer::ALL.map(|it| of(it).map(milliseconds));
        Self::for_instance(service, update, LeaseAction::Retime(timers_ms))
    }

    /// Deregisters the Nacos instance with this address, in whichever cluster.
    pub fn end_instance(service: DataInfoId, instance: &Instance) -> Self {
        Self::for_instance(service, instance, LeaseAction::End)
    }

    /// The call of a client that has this grant. `zone_of` returns the zone of a registration id.
    pub(crate) fn into_call(
        self,
        grant: &Grant,
        zone_of: impl FnOnce(&RegisterId) -> Name,
    ) -> Result<LeaseCall, Refusal> {
        let (unscoped_id, mut action, caller) = (self.id?, self.action, grant.caller());
        let id = grant.scope(&unscoped_id);
        if let LeaseAction::Put(terms) | LeaseAction::Heartbeat(Some(terms)) = &mut action {
            terms.zone = zone_of(&id);
        }
        let unscoped_id = caller.principal.is_some().then_some(unscoped_id);
        Ok(LeaseCall { service: self.service, id, unscoped_id, caller: caller.clone(), action })
    }

    fn for_provider(service: DataInfoId, provider: &str, action: LeaseAction) -> Self {
        let id = check_name("provider", provider).map(|()| {
            placeholder::register_id(provider).unwrap_or_else(|| json::register_id(provider))
        });
        Self { service, id, action }
    }

    fn for_instance(service: DataInfoId, instance: &Instance, action: LeaseAction) -> Self {
        let Instance { ip, port, cluster, .. } = instance;
        let names = check_name("ip", ip).and_then(|()| check_name("clusterName", cluster));
        Self { service, id: names.map(|()| register_id_at(ip, *port, cluster)), action }
    }
}

/// The result of a request that was not refused. `interval_ms` is how often the client should renew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseReply {
    /// The request's text is published.
    Registered { interval_ms: u32 },
    /// The lease existed, and its timers were restarted.
    Renewed { interval_ms: u32 },
    /// The lease was ended.
    Ended,
    /// The caller has no such lease.
    Unknown,
    /// It is open whether the lease exists. The next heartbeat should describe the instance, so that it can register it.
    FullHeartbeatDue { interval_ms: u32 },
}
