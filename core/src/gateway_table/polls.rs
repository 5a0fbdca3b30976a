//! Subscribers that poll over HTTP every few seconds and receive changes by UDP in between.

use std::collections::BTreeMap;

use crate::gateway::{Grant, ListFormat};
use crate::limits;
use crate::machine::Instant;
use crate::model::closing::SocketEndedBy;
use crate::model::names::{ConnectId, DataInfoId, OwnerTag, RegisterId};
use crate::protocol::nacos::InstanceFilter;

use super::lists::ListCallKind;
use super::requests::closed;
use super::{ClientKind, GatewayHost, GatewayTable};

/// The id and the last poll of each subscription. One key's polls keep no other key's alive.
pub(super) type PolledSubscriptions =
    BTreeMap<(DataInfoId, InstanceFilter, Option<OwnerTag>), (RegisterId, Instant)>;

impl<H: GatewayHost> GatewayTable<H> {
    /// Returns the current list. A poller with a UDP port also receives changes for a while.
    pub fn poll(&mut self, id: ConnectId, grant: &Grant, filter: InstanceFilter, call: H::Call) {
        let (now, number) = (self.now.monotonic, self.next_number());
        let Some(poller) = self.connections.open_mut(id) else {
            return self.respond(call, Err(closed()));
        };
        // Several processes may share an address, so only the first poll after the ask is refused.
        let previous_at = std::mem::replace(&mut poller.active_at, now);
        if let Err(refusal) = self.condition.refuse_once_if_moving(now, previous_at) {
            return self.respond(call, Err(refusal));
        }
        if poller.peer.port() == 0 {
            return self.query(id, grant, filter, call);
        }
        let key = (grant.service().clone(), filter.clone(), grant.owner_tag());
        // A refusal or a change of the access keys may have ended the subscription.
        if let Some((name, polled_at)) = poller.polled.get_mut(&key)
            && poller.grants.subscription(&key.0, name).is_some()
        {
            *polled_at = now;
            return self.query(id, grant, filter, call);
        }
        let name = RegisterId::new(&format!("{}#{number}", poller.name));
        // Bounded by the subscriptions, and by those refused since the last sweep.
        poller.polled.insert(key, (name.clone(), now));
        self.begin_list_call(
            id,
            grant,
            name,
            ListFormat::Instances(filter),
            ListCallKind::Poll,
            call,
        );
    }

    /// Ends the subscriptions that were not polled recently, and the poller after the last poll.
    pub(super) fn expire_polls(&mut self, id: ConnectId) {
        let now = self.now.monotonic;
        let has_expired = |at: Instant| now.since(at) >= limits::NACOS_HTTP_SUBSCRIPTION_TTL;
        let Some(poller) = self
            .connections
            .open_mut(id)
            .filter(|it| it.kind == ClientKind::Poller)
        else {
            return;
        };
        if has_expired(poller.active_at) {
            return self.close(id, SocketEndedBy::Peer);
        }
        let ended = poller.polled.extract_if(.., |(service, ..), (name, at)| {
            has_expired(*at) || poller.grants.subscription(service, name).is_none()
        });
        for ((service, ..), (name, _)) in Vec::from_iter(ended) {
            self.remove_subscription(id, &service, &name);
        }
    }
}
