//! What clients ask of leases, and how Nacos instances and `/v1` providers map onto that.

use std::sync::Arc;
use std::time::Duration;

use rollcall_protocol::model::lifetime::{HeartbeatDigest, Lifetime};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::nacos::Instance;
use rollcall_protocol::nacos::instance::is_marked_unhealthy;
use rollcall_protocol::nacos::timers::HeartbeatTimer;
use serde::{Deserialize, Serialize};

use crate::leases::homes::LeaseSubject;
use crate::limits;

/// What a lease publishes, and how long it lasts without a renewal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTerms {
    pub(crate) text: Arc<str>,
    /// `None` if the registration has no health.
    pub(super) unhealthy_after: Option<Duration>,
    pub(super) removed_after: Duration,
    /// The renewal interval that is reported to the client.
    pub(super) interval_ms: u32,
}

impl LeaseTerms {
    pub(super) fn of_instance(instance: &Instance) -> Self {
        let timer =
            |timer: HeartbeatTimer| timer.of(instance).min(limits::NACOS_HEARTBEAT_EXPIRY_MAX);
        Self {
            text: instance.to_string().into(),
            unhealthy_after: Some(timer(HeartbeatTimer::Unhealthy)),
            removed_after: timer(HeartbeatTimer::Removed),
            interval_ms: milliseconds(timer(HeartbeatTimer::Interval)),
        }
    }

    /// Whether a second node keeps a copy. A Nacos client with ordinary timers needs none: if its
    /// home fails, it registers again before the home's registrations are removed.
    pub(super) fn needs_copy(&self) -> bool {
        self.unhealthy_after.is_none_or(|timeout| timeout > limits::NACOS_HEARTBEAT_TIMEOUT)
    }

    /// Whether these are the terms of a Nacos instance, whose heartbeats need not repeat its text.
    pub(super) fn has_health(&self) -> bool {
        self.unhealthy_after.is_some()
    }

    /// Whether an instance is unhealthy after this time without a heartbeat.
    pub(super) fn is_late(&self, silence: Duration) -> bool {
        self.unhealthy_after.is_some_and(|timeout| silence >= timeout)
    }

    /// How long an owner keeps the lease if no session node has it. The grace periods cover the ordinary timers of Nacos.
    pub(super) fn lifetime(&self) -> Lifetime {
        if self.needs_copy() || self.removed_after > limits::NACOS_HEARTBEAT_EXPIRY {
            Lifetime::Lease(self.removed_after.into())
        } else {
            Lifetime::Default
        }
    }

    /// The digest of a heartbeat that describes this instance.
    pub(super) fn digest(&self) -> Option<HeartbeatDigest> {
        Instance::parse(&self.text).map(|it| HeartbeatDigest::new(it.weight, it.metadata.iter()))
    }

    /// These terms with the weight and the metadata of a full heartbeat. It has no other state, such as `enabled`.
    pub(super) fn updated_by(&self, heartbeat: &Self) -> Option<Self> {
        let Instance { weight, metadata, .. } = Instance::parse(&heartbeat.text)?;
        let own = Instance::parse(&self.text)?;
        // The heartbeats of a script often omit the metadata.
        let metadata = if metadata.is_empty() { own.metadata } else { metadata };
        Some(Self::of_instance(&Instance { weight, metadata, ..own }))
    }

    /// The text to publish while the renewal is overdue.
    pub(super) fn unhealthy_text(&self) -> Arc<str> {
        self.text_with_health(false)
    }

    /// Makes an instance healthy that was registered as unhealthy. Returns whether it was.
    pub(super) fn mark_healthy(&mut self) -> bool {
        let is_unhealthy = self.has_health() && is_marked_unhealthy(&self.text);
        if is_unhealthy {
            self.text = self.text_with_health(true);
        }
        is_unhealthy
    }

    fn text_with_health(&self, healthy: bool) -> Arc<str> {
        match Instance::parse(&self.text) {
            Some(instance) => Instance { healthy, ..instance }.to_string().into(),
            None => Arc::clone(&self.text),
        }
    }
}

fn milliseconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// What a request does to its lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseAction {
    /// Creates the lease, or renews it with these terms.
    Put(LeaseTerms),
    /// Renews the lease and keeps its terms.
    Renew {
        /// Renews the subject's lease in whichever cluster it is.
        in_any_cluster: bool,
        /// The terms with which an unknown lease is created.
        or_put: Option<LeaseTerms>,
    },
    /// Deregisters.
    End,
}

/// A client's request about one lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    pub(super) subject: LeaseSubject,
    pub(super) service: DataInfoId,
    /// The Nacos cluster; empty for a provider.
    pub(super) cluster: Arc<str>,
    pub(crate) action: LeaseAction,
}

impl LeaseRequest {
    /// Registers a `/v1` provider with `value`, or renews it.
    pub fn put_provider(service: DataInfoId, provider: &str, value: &str, ttl: Duration) -> Self {
        let terms = LeaseTerms {
            text: value.into(),
            unhealthy_after: None,
            removed_after: ttl,
            interval_ms: milliseconds(ttl / 3),
        };
        Self::for_provider(service, provider, LeaseAction::Put(terms))
    }

    /// Deregisters a `/v1` provider.
    pub fn end_provider(service: DataInfoId, provider: &str) -> Self {
        Self::for_provider(service, provider, LeaseAction::End)
    }

    /// Registers a Nacos instance. Its metadata can set the timers.
    pub fn put_instance(service: DataInfoId, instance: &Instance) -> Self {
        let terms = LeaseTerms::of_instance(instance);
        Self::for_instance(service, instance, LeaseAction::Put(terms))
    }

    /// The heartbeat of a Nacos instance, in whichever cluster. One that `is_full` describes the
    /// whole instance, and so registers an unknown one.
    pub fn renew_instance(service: DataInfoId, instance: &Instance, is_full: bool) -> Self {
        let action = LeaseAction::Renew {
            in_any_cluster: true,
            or_put: is_full.then(|| LeaseTerms::of_instance(instance)),
        };
        Self::for_instance(service, instance, action)
    }

    /// Deregisters the Nacos instance with this address, in whichever cluster.
    pub fn end_instance(service: DataInfoId, instance: &Instance) -> Self {
        Self::for_instance(service, instance, LeaseAction::End)
    }

    /// The service, on which the caller needs the permission to publish.
    pub fn service(&self) -> &DataInfoId {
        &self.service
    }

    /// The names that the client chose besides the service's, each with its parameter.
    pub fn names(&self) -> [(&'static str, &str); 2] {
        let name = match &self.subject {
            LeaseSubject::Instance { ip, .. } => ("ip", &**ip),
            LeaseSubject::Provider { name, .. } => ("provider", &**name),
        };
        [name, ("clusterName", &self.cluster)]
    }

    /// The names and the value in the request, and the body of the response that accepts it. The
    /// home of a lease sees no more of an exchange, which may have taken place at another node.
    pub(super) fn traffic(&self, terms: &LeaseTerms) -> ClientTraffic {
        let digits = |number: u64| number.max(1).ilog10() as usize + 1;
        let response_bytes = match (&self.subject, &self.action) {
            (LeaseSubject::Provider { .. }, _) => {
                r#"{"success":true,"ttl":}"#.len() + digits(terms.removed_after.as_secs())
            }
            (_, LeaseAction::Renew { .. }) => {
                r#"{"clientBeatInterval":,"code":10200,"lightBeatEnabled":true}"#.len()
                    + digits(terms.interval_ms.into())
            }
            _ => "ok".len(),
        };
        let value_bytes = match &self.action {
            LeaseAction::Put(it) | LeaseAction::Renew { or_put: Some(it), .. } => it.text.len(),
            _ => 0,
        };
        let name_bytes: usize = self.names().iter().map(|(_, it)| it.len()).sum();
        ClientTraffic::received(self.service.len() + name_bytes + value_bytes)
            + ClientTraffic::sent(response_bytes)
    }

    fn for_provider(service: DataInfoId, provider: &str, action: LeaseAction) -> Self {
        Self {
            subject: LeaseSubject::Provider { service: service.clone(), name: provider.into() },
            service,
            cluster: Arc::default(),
            action,
        }
    }

    fn for_instance(service: DataInfoId, instance: &Instance, action: LeaseAction) -> Self {
        Self {
            subject: LeaseSubject::Instance {
                ip: instance.ip.as_str().into(),
                port: instance.port,
            },
            service,
            cluster: instance.cluster.as_str().into(),
            action,
        }
    }
}

/// The result of a request that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseReply {
    /// The request's text is published.
    Registered {
        /// How often the client should renew.
        interval_ms: u32,
    },
    /// The lease existed, and its timers were restarted.
    Renewed {
        /// How often the client should renew.
        interval_ms: u32,
    },
    /// The lease was ended, or will be by a node that has not responded yet.
    Ended,
    /// The caller has no such lease.
    Unknown,
    /// Like `Renewed`, and the next heartbeat should describe the instance. A link carries it as `Renewed` and a flag.
    #[serde(skip)]
    FullHeartbeatDue {
        /// How often the client should renew.
        interval_ms: u32,
    },
}
