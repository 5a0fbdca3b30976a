//! Subscribers that poll over HTTP every few seconds and receive changes by UDP in between.

use std::collections::BTreeMap;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, OwnerTag, RegisterId};
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::InstanceFilter;

use super::lists::ListCallKind;
use super::liveness::not_ready;
use super::requests::closed;
use super::{ClientKind, TableHost, VirtualConnections};
use crate::access::{Grant, ListFormat};
use crate::limits;

/// One key's polls keep no other key's alive.
pub(super) type PolledSubscriptions =
    BTreeMap<(DataInfoId, InstanceFilter, Option<OwnerTag>), PolledSubscription>;

#[derive(Debug)]
pub(super) struct PolledSubscription {
    name: RegisterId,
    polled_at: Instant,
    served_at: Instant,
    /// The client has retried a refused poll here, so it reaches no other node.
    is_stranded: bool,
    /// The last change of its list while this node was cut off.
    changed: DatumVersion,
    /// That change was neither pushed nor served.
    lacks_change: bool,
}

impl PolledSubscription {
    /// Records a further poll, and returns whether to serve it. The Java SDK picks a node for each poll, and would
    /// take the list of a node that is cut off in place of a newer one. After an error it tries the other nodes.
    fn admits(&mut self, now: Instant, is_cut_off: bool) -> bool {
        let previous_at = std::mem::replace(&mut self.polled_at, now);
        let is_retry = previous_at > self.served_at
            && now.since(previous_at) < limits::NACOS_POLL_RETRY_WITHIN;
        self.is_stranded = is_cut_off && (self.is_stranded || is_retry);
        // A client that waits for silent hosts may never retry in time. An unchanged list could only set it back.
        let is_overdue =
            self.lacks_change && now.since(self.served_at) >= limits::CUT_OFF_POLL_DELAY;
        let is_served = !is_cut_off || self.is_stranded || is_overdue;
        if is_served {
            (self.served_at, self.lacks_change) = (now, false);
        }
        is_served
    }
}

impl<H: TableHost> VirtualConnections<H> {
    /// Returns the current list. A poller with a UDP port also receives changes for a while.
    pub fn poll(&mut self, id: ConnectId, grant: &Grant, filter: InstanceFilter, call: H::Call) {
        let (now, number) = (self.now.monotonic, self.next_number());
        let Some(poller) = self.connections.open_mut(id) else {
            return self.respond(call, Err(closed()));
        };
        poller.traffic =
            poller.traffic + ClientTraffic::received(grant.service().len() + filter.clusters.len());
        let previous_at = std::mem::replace(&mut poller.active_at, now);
        // Only an SDK names a UDP port, and is known to try another node. After an error, an API gateway may delete its upstream.
        if poller.peer.port() == 0 {
            return self.query(id, grant, filter, call);
        }
        let key = (grant.service().clone(), filter.clone(), grant.owner_tag());
        // A refusal or a change of the access keys may have ended the subscription.
        if let Some(polled) = poller.polled.get_mut(&key)
            && poller.grants.renew_subscription(grant, &polled.name)
        {
            if let Err(refusal) = self.condition.refuse_once_if_moving(now, previous_at) {
                return self.respond(call, Err(refusal));
            }
            if !polled.admits(now, self.condition.is_cut_off) {
                return self.respond(call, Err(not_ready()));
            }
            return self.query(id, grant, filter, call);
        }
        let name = RegisterId::new(&format!("{}#{number}", poller.name));
        // Bounded by the subscriptions, and by those refused since the last sweep.
        poller.polled.insert(
            key,
            PolledSubscription {
                name: name.clone(),
                polled_at: now,
                served_at: now,
                is_stranded: false,
                changed: DatumVersion::UNKNOWN,
                lacks_change: false,
            },
        );
        self.begin_list_call(
            id,
            grant,
            name,
            ListFormat::Instances(filter),
            ListCallKind::Poll,
            call,
        );
    }

    /// Whether a node that is cut off spares a poller its pushes and partial lists, because it may have better ones.
    pub(super) fn spares_poller(&self, id: ConnectId) -> bool {
        let may_be_ahead =
            |it: &PolledSubscriptions| !it.is_empty() && !it.values().any(|it| it.is_stranded);
        self.condition.is_cut_off
            && self.connections.get(id).is_some_and(|it| may_be_ahead(&it.polled))
    }

    /// Records a list of a poller that is spared. It `is_withheld` unless it was the response to a first poll.
    pub(super) fn on_spared_list(
        &mut self,
        id: ConnectId,
        name: &RegisterId,
        changed: DatumVersion,
        is_withheld: bool,
    ) {
        let poller = self.connections.get_mut(id);
        if let Some(polled) =
            poller.and_then(|it| it.polled.values_mut().find(|it| it.name == *name))
        {
            polled.lacks_change |= is_withheld && changed > polled.changed;
            polled.changed = changed;
        }
    }

    /// Ends the subscriptions that were not polled recently, and the poller after the last poll.
    pub(super) fn expire_polls(&mut self, id: ConnectId) {
        let now = self.now.monotonic;
        let delay = limits::CUT_OFF_POLL_DELAY * u32::from(self.condition.is_cut_off);
        let has_expired =
            |at: Instant| now.since(at) >= limits::NACOS_HTTP_SUBSCRIPTION_TTL + delay;
        let Some(poller) = self.connections.open_mut(id).filter(|it| it.kind == ClientKind::Poller)
        else {
            return;
        };
        if has_expired(poller.active_at) {
            return self.close(id, SocketEndedBy::Peer);
        }
        let ended = poller.polled.extract_if(.., |(service, ..), it| {
            has_expired(it.polled_at) || poller.grants.subscription(service, &it.name).is_none()
        });
        for ((service, ..), polled) in Vec::from_iter(ended) {
            self.remove_subscription(id, &service, &polled.name);
        }
    }
}
