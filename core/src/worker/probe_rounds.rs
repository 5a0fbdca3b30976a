//! Drives the persistent instances of one core: times the rounds of probes, and keeps the policy
//! that says which addresses may be probed.

use std::sync::Arc;

use rollcall_protocol::machine::Instant;

use super::{ClusterTopology, ProbeEvent, WorkerEffect, WorkerHost, turn_time};
use crate::limits;
use crate::persistent::probes::ProbePolicy;

/// The schedule of a core's probes.
#[derive(Default)]
pub(super) struct ProbeRounds {
    next: NextRound,
    /// The policy, and the uptime at which it expires.
    policy: Option<(ProbePolicy, Instant)>,
    /// The members have changed since the policy was requested, so it may allow a port of a new
    /// node.
    is_policy_outdated: bool,
    topology: Option<Arc<ClusterTopology>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum NextRound {
    #[default]
    Unscheduled,
    At(Instant),
    /// The round runs when the host has answered the request for a policy.
    AwaitsPolicy,
}

impl ProbeRounds {
    /// Follows a change of the cluster's members, whose ports the probes must avoid.
    pub(super) fn on_topology(&mut self, topology: Arc<ClusterTopology>) {
        self.is_policy_outdated |= self
            .topology
            .as_ref()
            .is_none_or(|it| it.peers != topology.peers || it.labels != topology.labels);
        self.topology = Some(topology);
    }

    #[inline]
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        match self.next {
            NextRound::At(at) => Some(at),
            NextRound::Unscheduled | NextRound::AwaitsPolicy => None,
        }
    }

    /// Does a slice of the work for persistent instances. Returns false if there was none.
    pub(super) fn poll(&mut self, host: &mut impl WorkerHost) -> bool {
        let events = host.take_probe_events();
        let is_due = self.next_timeout().is_some_and(|at| at <= turn_time(host));
        if events.is_empty() && !is_due && !host.engine().has_persistent_work() {
            return false;
        }
        for event in events {
            self.on_event(host, event);
        }
        if is_due {
            self.on_due(host);
        }
        for effect in host.engine_mut().persistent().poll() {
            host.perform(WorkerEffect::Listing(effect));
        }
        if self.next == NextRound::Unscheduled && host.engine_mut().persistent().needs_rounds() {
            self.next = NextRound::At(host.read_monotonic() + limits::PROBE_ROUND_INTERVAL);
        }
        true
    }

    fn on_event(&mut self, host: &mut impl WorkerHost, event: ProbeEvent) {
        match event {
            ProbeEvent::Finished(probe, result) => {
                host.engine_mut().persistent().on_probed(&probe, result)
            }
            ProbeEvent::Resolved(name, addresses) => {
                host.engine_mut().persistent().on_resolved(&name, addresses)
            }
            ProbeEvent::Policy(policy) => {
                self.policy = policy.map(|it| (it, host.uptime() + limits::NODE_PORTS_TTL));
                self.run_round(host);
            }
        }
    }

    fn on_due(&mut self, host: &mut impl WorkerHost) {
        if self.policy_at(host.uptime()).is_some()
            || !host.engine_mut().persistent().has_probe_targets()
        {
            return self.run_round(host);
        }
        self.next = NextRound::AwaitsPolicy;
        self.policy = None;
        self.is_policy_outdated = false;
        host.perform(WorkerEffect::FetchProbePolicy);
    }

    fn run_round(&mut self, host: &mut impl WorkerHost) {
        self.next = NextRound::Unscheduled;
        let policy = self.policy_at(host.uptime());
        host.engine_mut().persistent().run_round(policy);
    }

    fn policy_at(&self, uptime: Instant) -> Option<&ProbePolicy> {
        let (policy, expires_at) = self.policy.as_ref()?;
        (!self.is_policy_outdated && uptime < *expires_at).then_some(policy)
    }
}
