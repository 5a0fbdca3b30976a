//! Adds, removes and redirects subscriptions.
//!
//! A subscriber of global scope has one extra subscription for each other data center, so that each
//! center's list has its own versions. A blocked client is subscribed to an empty list.

use bytes::Bytes;
use rollcall_meta_core::MetaState;
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{DataInfoId, Name, RegisterId, Scope};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::sofa::{received_config_data, received_data};

use super::connections::{ClientConnection, ConnectionTable};
use super::index::ConnectionIndex;
use super::pushes::{GroupKey, JoinOutcome, PushAction, PushScheduler, SubscriberState};
use super::revoked::LostRegistration;
use crate::access::Revocation;
use crate::limits;
use crate::query::topic::{Projection, TopicKey};
use crate::session::core_message::ServiceRefusal;
use crate::session::refusal::RefusalReason;
use crate::session::request::RegistrationInfo;

/// A request to start or end a subscription, in any protocol.
pub(in crate::session) struct SubscriptionRequest {
    pub(super) group: GroupKey,
    pub(super) info: RegistrationInfo,
    /// False ends the subscription.
    pub(super) registers: bool,
    /// The client may hold a higher version from an isolated node.
    pub(in crate::session) awaits_renewal: bool,
}

impl SubscriptionRequest {
    pub(in crate::session) fn new(
        connection: ConnectionIndex,
        info: RegistrationInfo,
        projection: Projection,
        scope: Scope,
        registers: bool,
    ) -> Self {
        let group = GroupKey::new(connection, &info, projection, scope);
        Self { group, info, registers, awaits_renewal: false }
    }

    /// The service, if the request starts a subscription whose client may ignore lower versions.
    pub(in crate::session) fn versioned_service(&self) -> Option<&DataInfoId> {
        let compares_versions = matches!(
            self.group.topic.projection,
            Projection::All
                | Projection::Zone(_)
                | Projection::Compressed(..)
                | Projection::Instances(_)
        );
        (self.registers && compares_versions).then_some(&self.info.data_info_id)
    }
}

/// Borrows the parts of the connection side that subscriptions change.
pub(in crate::session) struct SubscriptionHandler<'a> {
    pub(super) connections: &'a mut ConnectionTable,
    pub(super) pushes: &'a mut PushScheduler,
    /// The other data centers.
    pub(super) centers: &'a [Name],
    pub(super) actions: &'a mut Vec<PushAction>,
}

impl SubscriptionHandler<'_> {
    pub(super) fn subscribe(
        &mut self,
        now: Now,
        group: GroupKey,
        info: RegistrationInfo,
    ) -> Result<(), ServiceRefusal> {
        let RegistrationInfo { data_info_id, register_id, version, timestamp, app, .. } = info;
        let denied = |refusal| Err(ServiceRefusal::new(data_info_id, refusal));
        let index = group.connection;
        let is_known = self.pushes.contains(&group, &register_id);
        let connection = self.connections.get_mut(index);
        connection.remember_app(&app);
        connection.remember_zone(&group.zone);
        if !is_known && !connection.has_room_for_subscription() {
            return denied(RefusalReason::TooManyRegistrations);
        }
        let topics = self.pushes.topic_count();
        if topics >= limits::SERVICES_PER_CORE_MAX && !self.pushes.has_topic(&group.topic) {
            return denied(RefusalReason::TooManyServices);
        }
        let subscriber = SubscriberState::new(register_id, version, timestamp, now.wall_ms, app);
        match self.join_all_or_none(group, subscriber) {
            JoinOutcome::Added => self.connections.get_mut(index).subscriptions += 1,
            JoinOutcome::Replaced => {}
            JoinOutcome::Full => return denied(RefusalReason::TooManyRegistrations),
            JoinOutcome::NoMemory { limit } => {
                return denied(RefusalReason::TooManyBytes { limit });
            }
        }
        Ok(())
    }

    /// Removes a subscriber, if it exists, from all data centers.
    pub(super) fn unsubscribe(&mut self, group: GroupKey, register_id: &RegisterId) {
        let index = group.connection;
        self.leave_centers(&group, register_id);
        if self.leave(group, register_id) {
            self.connections.get_mut(index).subscriptions -= 1;
        }
    }

    /// Brings the subscriptions to other data centers in line with the current list of centers.
    pub(in crate::session) fn follow_centers(&mut self) {
        for index in self.indexes(self.connections.iter()) {
            for (group, subscribers) in self.groups_of(index) {
                let is_removed =
                    group.topic.projection.center().is_some_and(|it| !self.centers.contains(it));
                for subscriber in subscribers {
                    if is_removed {
                        self.leave(group.clone(), &subscriber.register_id);
                    } else if sees_centers(&group) {
                        self.join_missing_centers(&group, subscriber);
                    }
                }
            }
        }
    }

    /// Redirects the subscribers of these clients to the empty list.
    pub(in crate::session) fn block(&mut self, clients: &ClientSelector) {
        for index in self.indexes(self.connections.of_clients(clients)) {
            let peer = self.connections.get(index).peer;
            let groups = self.groups_of(index).into_iter();
            for (group, mut subscribers) in groups.filter(|(it, _)| !it.topic.projection.is_local())
            {
                subscribers.retain(|it| clients.matches(peer, &it.app));
                for mut subscriber in subscribers {
                    self.leave(group.clone(), &subscriber.register_id);
                    // Other centers need no empty list: `SyncConfig` stops naming them.
                    if group.topic.projection.center().is_none() {
                        let mut empty = group.clone();
                        empty.topic.projection = Projection::Empty;
                        subscriber.forget_delivered();
                        self.join(empty, subscriber);
                    }
                }
            }
        }
    }

    /// Removes the subscribers and configurators of these clients.
    pub(in crate::session) fn drop_clients(&mut self, clients: &ClientSelector) {
        for index in self.indexes(self.connections.of_clients(clients)) {
            let peer = self.connections.get(index).peer;
            // Unsubscribing from the local center also leaves the others.
            let groups = self.groups_of(index).into_iter();
            for (group, subscribers) in
                groups.filter(|(it, _)| it.topic.projection.center().is_none())
            {
                for subscriber in subscribers.iter().filter(|it| clients.matches(peer, &it.app)) {
                    self.unsubscribe(group.clone(), &subscriber.register_id);
                }
            }
        }
    }

    /// Removes the Bolt subscribers and configurators that the keys no longer allow, and returns
    /// them by connection.
    pub(super) fn revoke(
        &mut self,
        revocation: &Revocation,
    ) -> Vec<(ConnectionIndex, Vec<LostRegistration>)> {
        let bolt = self.connections.iter().filter(|it| !it.connect_id.is_virtual());
        let mut revoked = Vec::new();
        for index in self.indexes(bolt) {
            let (connect_id, mut lost) = (self.connections.get(index).connect_id, Vec::new());
            for (group, subscribers) in self.groups_of(index) {
                let id = group.topic.data_info_id.clone();
                let registration = match group.topic.projection {
                    // Unsubscribing from the local center also leaves the others.
                    Projection::Center(_) => continue,
                    Projection::Config => LostRegistration::Configurator(id),
                    _ => LostRegistration::Subscriber(id),
                };
                if !registration.is_allowed(connect_id, revocation) {
                    for subscriber in subscribers {
                        self.unsubscribe(group.clone(), &subscriber.register_id);
                    }
                    lost.push(registration);
                }
            }
            revoked.push((index, lost));
        }
        revoked
    }

    /// Sets the list that blocked subscribers receive. Other subscribers are not affected: the real
    /// list is raised above this version only when an unblocked client subscribes again.
    pub(in crate::session) fn set_empty_body(
        &mut self,
        now: Now,
        key: &TopicKey,
        version: DatumVersion,
    ) {
        let body = received_data::encode_body(std::iter::empty::<(&str, std::iter::Empty<_>)>());
        self.pushes.on_body(now.monotonic, key, version, Bytes::from(body));
    }

    /// Sets the body that configurators receive to the current configuration value.
    pub(in crate::session) fn set_config_body(
        &mut self,
        now: Now,
        meta: &MetaState,
        data_info_id: DataInfoId,
    ) {
        let provided = meta.provided(&data_info_id);
        let version = provided.map_or(0, |provided| u64::try_from(provided.version).unwrap_or(0));
        let value = provided.and_then(|provided| {
            rollcall_meta_core::auth::public_value(&data_info_id, provided.value.as_ref()?)
        });
        let body = Bytes::from(received_config_data::encode_body(value.as_deref()));
        let key = TopicKey { data_info_id, projection: Projection::Config };
        self.pushes.on_body(now.monotonic, &key, DatumVersion::new(version), body);
    }

    /// Joins the group, and one group for each other center that the subscriber sees. If any join is
    /// refused, a new subscriber is left in none.
    fn join_all_or_none(&mut self, group: GroupKey, subscriber: SubscriberState) -> JoinOutcome {
        if self.centers.is_empty() {
            return self.join(group, subscriber);
        }
        let outcome = self.join_all(&group, &subscriber);
        let is_refused = matches!(outcome, JoinOutcome::Full | JoinOutcome::NoMemory { .. });
        if is_refused && !self.pushes.contains(&group, &subscriber.register_id) {
            self.leave_centers(&group, &subscriber.register_id);
        }
        outcome
    }

    fn join_all(&mut self, group: &GroupKey, subscriber: &SubscriberState) -> JoinOutcome {
        if sees_centers(group) {
            for center in self.centers {
                let outcome = self.join(in_center(group, center), subscriber.clone());
                if let JoinOutcome::Full | JoinOutcome::NoMemory { .. } = outcome {
                    return outcome;
                }
            }
        } else {
            self.leave_centers(group, &subscriber.register_id);
        }
        self.join(group.clone(), subscriber.clone())
    }

    fn join_missing_centers(&mut self, group: &GroupKey, mut subscriber: SubscriberState) {
        subscriber.forget_delivered();
        for center in self.centers {
            let remote = in_center(group, center);
            if !self.pushes.contains(&remote, &subscriber.register_id) {
                self.join(remote, subscriber.clone());
            }
        }
    }

    fn leave_centers(&mut self, group: &GroupKey, register_id: &RegisterId) {
        for center in self.centers {
            self.leave(in_center(group, center), register_id);
        }
    }

    fn join(&mut self, group: GroupKey, subscriber: SubscriberState) -> JoinOutcome {
        self.pushes.join(self.connections, group, subscriber, self.actions)
    }

    fn leave(&mut self, group: GroupKey, register_id: &RegisterId) -> bool {
        self.pushes.leave(self.connections, group, register_id, self.actions)
    }

    fn groups_of(&self, index: ConnectionIndex) -> Vec<(GroupKey, Vec<SubscriberState>)> {
        self.pushes.contents(&self.connections.get(index).groups)
    }

    fn indexes<'c>(
        &self,
        connections: impl Iterator<Item = &'c ClientConnection>,
    ) -> Vec<ConnectionIndex> {
        connections.filter_map(|it| self.connections.find(it.connect_id)).collect()
    }
}

/// Whether the group's subscribers also receive the lists of other data centers.
fn sees_centers(group: &GroupKey) -> bool {
    let sees_all_zones =
        matches!(group.topic.projection, Projection::All | Projection::Compressed(None, _));
    group.scope == Scope::Global && sees_all_zones
}

/// The corresponding group for another data center.
fn in_center(group: &GroupKey, center: &Name) -> GroupKey {
    let topic = TopicKey {
        data_info_id: group.topic.data_info_id.clone(),
        projection: Projection::Center(Name::clone(center)),
    };
    GroupKey { topic, ..group.clone() }
}
