//! Subscribers that poll over HTTP every few seconds and receive changes by UDP in between.

use std::collections::BTreeMap;

use crate::gateway::{Grant, ListFormat, Refusal};
use crate::limits;
use crate::machine::Instant;
use crate::model::closing::SocketEndedBy;
use crate::model::names::{ConnectId, DataInfoId, OwnerTag, RegisterId};
use crate::model::version::DatumVersion;
use crate::protocol::nacos::InstanceFilter;

use super::lists::ListCallKind;
use super::requests::closed;
use super::{ClientKind, GatewayHost, GatewayTable};

/// One key's polls keep no other key's alive.
pub(super) type PolledSubscriptions =
    BTreeMap<(DataInfoId, InstanceFilter, Option<OwnerTag>), PolledSubscription>;

#[derive(Debug)]
pub(super) struct PolledSubscription {
    name: RegisterId,
    polled_at: Instant,
    /// The last list that was returned, and when.
    returned: Option<(DatumVersion, Instant)>,
}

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
        if let Some(polled) = poller.polled.get_mut(&key)
            && poller.grants.subscription(&key.0, &polled.name).is_some()
        {
            if now.since(polled.polled_at) < limits::NACOS_POLL_RETRY_WITHIN {
                polled.returned = None;
            }
            polled.polled_at = now;
            return self.query(id, grant, filter, call);
        }
        let name = RegisterId::new(&format!("{}#{number}", poller.name));
        // Bounded by the subscriptions, and by those refused since the last sweep.
        poller.polled.insert(
            key,
            PolledSubscription {
                name: name.clone(),
                polled_at: now,
                returned: None,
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

    /// A node that is cut off does not return the same list to a subscriber again. The Java SDK picks
    /// a node for each poll, and would take this list in place of a newer one. After an error it tries
    /// the other nodes, or keeps what it has.
    pub(super) fn check_polled_list(
        &mut self,
        id: ConnectId,
        grant: &Grant,
        format: ListFormat,
        version: DatumVersion,
    ) -> Result<(), Refusal> {
        let poller = self
            .connections
            .get_mut(id)
            .filter(|it| !it.polled.is_empty());
        let (Some(poller), ListFormat::Instances(filter)) = (poller, format) else {
            return Ok(());
        };
        let (now, key) = (
            self.now.monotonic,
            (grant.service().clone(), filter, grant.owner_tag()),
        );
        let Some(polled) = poller.polled.get_mut(&key) else {
            return Ok(());
        };
        // The time is limited, because a new process may have the same UDP port.
        let is_repeat = |(last, at)| last == version && now.since(at) < limits::CUT_OFF_LEASE_DELAY;
        if self.condition.is_cut_off && polled.returned.is_some_and(is_repeat) {
            return self.refuse_if_cut_off();
        }
        polled.returned = Some((version, now));
        Ok(())
    }

    /// Ends the subscriptions that were not polled recently, and the poller after the last poll.
    pub(super) fn expire_polls(&mut self, id: ConnectId) {
        let now = self.now.monotonic;
        let delay = limits::CUT_OFF_LEASE_DELAY * u32::from(self.condition.is_cut_off);
        let has_expired =
            |at: Instant| now.since(at) >= limits::NACOS_HTTP_SUBSCRIPTION_TTL + delay;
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
        let ended = poller.polled.extract_if(.., |(service, ..), it| {
            has_expired(it.polled_at) || poller.grants.subscription(service, &it.name).is_none()
        });
        for ((service, ..), polled) in Vec::from_iter(ended) {
            self.remove_subscription(id, &service, &polled.name);
        }
    }
}
