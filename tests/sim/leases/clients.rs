//! Clients that register, renew for a while, and then deregister or fall silent. Each knows what
//! the lists must show of it.

use std::time::Duration;

use rollcall_core::gateway::Refusal;
use rollcall_core::gateway::leases::{LeaseReply, LeaseRequest};
use rollcall_core::history::{Cause, Change, HistoryEntry};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{DataInfoId, NodeId, RegisterId};
use rollcall_core::protocol::json;
use rollcall_core::protocol::nacos::{self, Instance};

use super::faults::FaultHistory;
use crate::random::Random;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(4);
/// The time within which a change reaches the list, even if a few messages are lost.
const SETTLE_TIME: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Registering,
    Renewing,
    Deregistering,
    Deregistered(Instant),
    Silent,
}

#[derive(Debug)]
pub(super) struct SimLeaseClient {
    pub(super) service: DataInfoId,
    pub(super) register_id: RegisterId,
    instance: Instance,
    /// The TTL of a `/v1` provider; `None` for a Nacos instance.
    ttl: Option<Duration>,
    phase: Phase,
    next_request_at: Instant,
    /// The node that has the client's open request.
    pub(super) waits_for: Option<NodeId>,
    sent_at: Instant,
    /// When its last registration was confirmed. A lease's timers wait for that.
    registered_at: Instant,
    /// Until when the client must be listed by its latest response, and by the one before.
    listed_until: [Instant; 2],
    /// Whether the history says that the client is listed.
    is_in_history: bool,
}

impl SimLeaseClient {
    pub(super) fn new(number: usize) -> Self {
        let address = format!("10.0.0.{}:{}", number / 2, 80 + number % 2);
        let ttl = [None, Some(20), Some(90)][number % 3];
        let instance = Instance::parse(&address).expect("an address");
        Self {
            service: DataInfoId::new(&format!("service {}", number % 4), "", ""),
            register_id: match ttl {
                Some(_) => json::register_id(&address),
                None => nacos::register_id(&instance),
            },
            instance,
            ttl: ttl.map(Duration::from_secs),
            phase: Phase::Registering,
            next_request_at: Instant::default(),
            waits_for: None,
            sent_at: Instant::default(),
            registered_at: Instant::default(),
            listed_until: Default::default(),
            is_in_history: false,
        }
    }

    /// The client's next request, if one is due.
    pub(super) fn next_request(
        &mut self,
        now: Instant,
        random: &mut Random,
    ) -> Option<LeaseRequest> {
        if self.waits_for.is_some() || now < self.next_request_at {
            return None;
        }
        if self.phase == Phase::Renewing && random.chance(100) {
            let deregisters = random.chance(500);
            self.phase = if deregisters {
                Phase::Deregistering
            } else {
                Phase::Silent
            };
            if deregisters {
                self.listed_until = Default::default();
            }
        }
        let (service, name) = (self.service.clone(), self.instance.to_string());
        let request = match (self.phase, self.ttl) {
            (Phase::Deregistered(_) | Phase::Silent, _) => return None,
            (Phase::Deregistering, Some(_)) => LeaseRequest::end_provider(service, &name),
            (Phase::Deregistering, None) => LeaseRequest::end_instance(service, &self.instance),
            (_, Some(ttl)) => LeaseRequest::put_provider(service, &name, &name, ttl),
            (Phase::Registering, None) => LeaseRequest::put_instance(service, &self.instance),
            (Phase::Renewing, None) => LeaseRequest::renew_instance(service, &self.instance, false),
        };
        self.sent_at = now;
        Some(request)
    }

    pub(super) fn on_reply(
        &mut self,
        now: Instant,
        reply: Result<LeaseReply, Refusal>,
        faults: &FaultHistory,
    ) {
        self.waits_for = None;
        if let Ok(LeaseReply::Registered { .. }) = reply {
            self.registered_at = now;
        }
        match reply {
            Err(_) => {}
            Ok(_) if self.phase == Phase::Deregistering => self.phase = Phase::Deregistered(now),
            Ok(LeaseReply::Unknown | LeaseReply::Ended) => self.phase = Phase::Registering,
            Ok(LeaseReply::Registered { .. } | LeaseReply::Renewed { .. }) => {
                self.phase = Phase::Renewing;
                self.next_request_at = now + self.ttl.map_or(HEARTBEAT_INTERVAL, |ttl| ttl / 3);
                // A home that missed the latest heartbeat counts from the one before.
                let lifetime =
                    limits::NACOS_HEARTBEAT_TIMEOUT - HEARTBEAT_INTERVAL - SETTLE_TIME / 2;
                if self.sent_at > faults.lost_at {
                    let until = self.sent_at + self.ttl.unwrap_or(lifetime);
                    self.listed_until = [until, self.listed_until[0]];
                }
            }
        }
    }

    /// A node has exited. It may not have passed on what it learned last.
    pub(super) fn on_node_lost(&mut self, now: Instant, node: NodeId) {
        if self.waits_for == Some(node) {
            self.waits_for = None;
        }
        if now.since(self.sent_at) < SETTLE_TIME {
            self.listed_until[0] = self.listed_until[1];
        }
    }

    /// Checks that the new entries explain the list, and that each removal has a possible cause.
    pub(super) fn check_history(
        &mut self,
        is_listed: bool,
        entries: &[HistoryEntry],
    ) -> Result<(), String> {
        for entry in entries
            .iter()
            .filter(|it| it.address == self.instance.to_string())
        {
            self.is_in_history = entry.change != Change::Removed;
            let has_deregistered =
                matches!(self.phase, Phase::Deregistering | Phase::Deregistered(_));
            let is_possible = match entry.cause {
                Cause::Deregistered => has_deregistered,
                // During a handover, the home's removal may arrive before that of the other node.
                Cause::Moved if has_deregistered || self.phase == Phase::Silent => true,
                Cause::HeartbeatTimeout | Cause::GraceExpired | Cause::Resync => true,
                _ => self.is_in_history,
            };
            if !is_possible {
                return Err(format!("wrong cause: {entry:?} for {self:?}"));
            }
        }
        if self.is_in_history != is_listed {
            return Err(format!("the history does not explain the list: {self:?}"));
        }
        Ok(())
    }

    /// Checks the client's entry in the list. A client that is confirmed gone starts over.
    pub(super) fn check(
        &mut self,
        now: Instant,
        listed: Option<&str>,
        faults: &FaultHistory,
    ) -> Result<(), String> {
        let is_healthy = listed.is_some_and(|text| !text.contains("nacos.healthy=false"));
        if now < self.listed_until[0] && !is_healthy {
            return Err(format!("listed as {listed:?} while renewed: {self:?}"));
        }
        let deadline = |at: Instant| (at + SETTLE_TIME).max(faults.graces_end_at());
        let gone_by = match self.phase {
            Phase::Deregistered(at) => deadline(at.max(faults.healed_at)),
            Phase::Silent => {
                let since = self.sent_at.max(self.registered_at).max(faults.resumed_at);
                let unhealthy_by = deadline(since + limits::NACOS_HEARTBEAT_TIMEOUT);
                if self.ttl.is_none() && now >= unhealthy_by && is_healthy {
                    return Err(format!("healthy without heartbeats: {self:?}"));
                }
                deadline(since + self.ttl.unwrap_or(limits::NACOS_HEARTBEAT_EXPIRY))
            }
            _ => return Ok(()),
        };
        if now >= gone_by && listed.is_some() {
            return Err(format!("still listed: {self:?}"));
        }
        // It stays away for a while, during which nothing may bring it back.
        if now >= gone_by + Duration::from_secs(5) {
            (self.phase, self.listed_until) = (Phase::Registering, Default::default());
        }
        Ok(())
    }
}
