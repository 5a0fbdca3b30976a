//! Operator actions: configuration values, the stop-push switch, the blacklist, and disabling or
//! enabling clients.
//!
//! These involve both sides of the session, so the router carries them out.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_meta_core::address_lists::AddressList;
use rollcall_meta_core::centers::Center;
use rollcall_meta_core::{self as meta, Blacklist, MetaCommand, MetaState};
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{CoreId, DataInfoId};
use rollcall_protocol::model::version::{DatumVersion, VersionClock};

use super::Session;
use super::core_message::{CoreMessage, RequestOrigin, ToHome};
use super::event::Effect;
use super::response::ClientResponse;
use crate::access::Revocation;
use crate::query::AdminCommand;
use crate::query::topic::{Projection, TopicKey};

impl Session {
    /// Sets the operator settings known at startup. Must be called before any client connects.
    #[must_use]
    pub fn with_settings(mut self, meta: MetaState) -> Self {
        if meta.is_push_stopped() {
            self.connection_side.set_push_stopped(true);
            self.service_side.pin_lists(false);
        }
        self.context.meta = meta;
        self.service_side.load_settings(&self.context);
        self.reload_centers();
        self.connection_side.reload_gray_open(&self.context);
        self
    }

    /// This core's replica of the operator settings.
    pub fn settings(&self) -> &MetaState {
        &self.context.meta
    }

    /// Counts the connections and grace-period publishers that a command affects on this core.
    /// Clients that leave the blacklist count too, because their connections are closed.
    pub fn count_affected_by(&self, command: &MetaCommand) -> u64 {
        let Some(mut clients) = command.affected_clients() else {
            return 0;
        };
        if let MetaCommand::Blacklist { .. } = command {
            let blacklist = self.context.meta.blacklist();
            let both = blacklist.publishers.union(&blacklist.subscribers);
            clients.add(ClientSelector::by_addresses(both.copied()));
        }
        self.count_affected(&clients, command.removes_registrations())
    }

    /// Counts the connections of these clients. If the clients are being disabled, adds their
    /// publishers that are in a grace period.
    pub fn count_affected(&self, clients: &ClientSelector, is_disabling: bool) -> u64 {
        let in_grace =
            if is_disabling { self.service_side.queries().count_in_grace(clients) } else { 0 };
        (self.connection_side.connections_of(clients).count() + in_grace) as u64
    }

    /// Applies a change of the operator settings. Every core applies the same commands in the same
    /// order.
    pub(super) fn on_meta_command(
        &mut self,
        now: Now,
        command: MetaCommand,
        out: &mut Vec<Effect>,
    ) {
        let previous = match command {
            MetaCommand::Blacklist { .. } => self.context.meta.blacklist().clone(),
            _ => Blacklist::default(),
        };
        let Ok(applied) = self.context.meta.apply(command) else {
            // The node that proposed the command rejects it too, so nothing has changed.
            return;
        };
        if let Some(data_info_id) = applied.provided {
            self.on_config_changed(now, data_info_id, out);
        }
        self.apply_meta_effect(now, applied.effect, &previous, out);
        self.send_hold_graces(out);
    }

    /// Replaces the operator settings, and acts on the differences.
    pub(super) fn on_meta_state(&mut self, now: Now, state: MetaState, out: &mut Vec<Effect>) {
        let difference = self.context.meta.difference(&state);
        let previous = self.context.meta.blacklist().clone();
        self.context.meta = state;
        for data_info_id in difference.provided {
            self.on_config_changed(now, data_info_id, out);
        }
        for effect in difference.effects {
            self.apply_meta_effect(now, effect, &previous, out);
        }
        self.send_hold_graces(out);
    }

    pub(super) fn on_admin_command(
        &mut self,
        now: Now,
        command: AdminCommand,
        out: &mut Vec<Effect>,
    ) {
        match command {
            AdminCommand::DropRegistrations(clients) => self.drop_clients(now, &clients, out),
            AdminCommand::Reconnect(clients) => self.close_clients(&clients, out),
        }
    }

    /// Ends the registrations of this core's connections that the keys no longer allow, and the
    /// publishers in its shard that have no session.
    pub(super) fn on_keys_changed(
        &mut self,
        now: Now,
        revocation: Arc<Revocation>,
        out: &mut Vec<Effect>,
    ) {
        self.connection_side.on_keys_changed(&revocation, out);
        self.perform_push_actions(now, out);
        for home in (0..self.context.identity.cores).map(CoreId) {
            self.send_to_home(now, home, ToHome::Revoke(Arc::clone(&revocation)), out);
        }
        out.push(Effect::Revoke(revocation.change.clone()));
    }

    /// Handles Bolt's `CancelAddressRequest`: every core drops the registrations of these clients.
    pub(super) fn on_cancel(
        &mut self,
        now: Now,
        origin: RequestOrigin,
        addresses: &[String],
        out: &mut Vec<Effect>,
    ) {
        if addresses.is_empty() {
            let reason = "Request connectIds cannot be null or empty!";
            return out.push(Effect::respond(origin, ClientResponse::CancelRejected(reason)));
        }
        let addresses: Arc<[SocketAddr]> =
            addresses.iter().filter_map(|address| address.parse().ok()).collect();
        for core in (0..self.context.identity.cores).map(CoreId) {
            let message = CoreMessage::DropClients(Arc::clone(&addresses));
            if self.context.is_local(core) {
                self.on_core_message(now, core, message, out);
            } else {
                self.context.send_to_core(core, message, out);
            }
        }
        out.push(Effect::respond(origin, ClientResponse::Cancelled));
    }

    /// Notifies this core's data shard whether grace periods may expire. An isolated node cannot know
    /// whether their clients have registered elsewhere.
    pub(super) fn send_hold_graces(&self, out: &mut Vec<Effect>) {
        let is_held = self.context.meta.is_expiry_paused() || self.context.is_isolated;
        out.push(Effect::HoldGraces(is_held));
    }

    /// Drops the registrations of these clients. They stay connected, and can register again.
    pub(super) fn drop_clients(
        &mut self,
        now: Now,
        clients: &ClientSelector,
        out: &mut Vec<Effect>,
    ) {
        self.report_dropped(clients, out);
        self.drop_publishers(now, clients, out);
        self.drop_subscribers(now, clients, out);
    }

    /// Builds a body that needs no home core: a configuration value, or the empty list for a
    /// blocked subscriber.
    pub(super) fn build_local_body(&mut self, now: Now, key: TopicKey, out: &mut Vec<Effect>) {
        if key.projection == Projection::Config {
            let mut subscriptions = self.connection_side.subscriptions();
            return subscriptions.set_config_body(now, &self.context.meta, key.data_info_id);
        }
        let version = match self.connection_side.empty_version {
            Some(version) => version,
            None => self.next_empty_version(now, out),
        };
        self.connection_side.subscriptions().set_empty_body(now, &key, version);
    }

    fn on_config_changed(&mut self, now: Now, data_info_id: DataInfoId, out: &mut Vec<Effect>) {
        self.service_side.on_stored_change(&self.context, &data_info_id);
        if Center::is_center_id(&data_info_id) {
            self.reload_centers();
            self.services(now, out).reselect_centers();
            self.connection_side.subscriptions().follow_centers();
            self.perform_push_actions(now, out);
        }
        if data_info_id == AddressList::GrayOpen.id() {
            self.connection_side.reload_gray_open(&self.context);
        }
        self.connection_side.subscriptions().set_config_body(now, &self.context.meta, data_info_id);
    }

    fn reload_centers(&mut self) {
        self.connection_side.reload_centers(&self.context);
        self.service_side.reload_centers(&self.context);
    }

    /// Acts on a change of the settings. `previous` is the blacklist before the change.
    fn apply_meta_effect(
        &mut self,
        now: Now,
        effect: meta::Effect,
        previous: &Blacklist,
        out: &mut Vec<Effect>,
    ) {
        match effect {
            meta::Effect::Nothing | meta::Effect::Shutdown | meta::Effect::Configs(_) => {}
            meta::Effect::PushStopped => {
                self.connection_side.set_push_stopped(true);
                let has_shard = self.service_side.has_joined(&self.context);
                self.service_side.pin_lists(has_shard);
            }
            meta::Effect::PushResumed => {
                self.connection_side.set_push_stopped(false);
                self.service_side.unpin_lists();
            }
            meta::Effect::BlacklistChanged => {
                self.enforce_blacklist(now, out);
                self.block_leases(out);
                self.renew_empty_lists(now, out);
                let blacklist = self.context.meta.blacklist();
                let publishers = previous.publishers.difference(&blacklist.publishers);
                let subscribers = previous.subscribers.difference(&blacklist.subscribers);
                self.unblock(
                    ClientSelector::by_addresses(publishers.chain(subscribers).copied()),
                    out,
                );
            }
            meta::Effect::ClientsOff { publishers, subscribers } => {
                let mut either = publishers.clone();
                either.add(subscribers.clone());
                self.report_dropped(&either, out);
                self.drop_publishers(now, &publishers, out);
                self.block_leases(out);
                if !subscribers.is_empty() {
                    self.block_subscribers(now, &subscribers, out);
                    self.renew_empty_lists(now, out);
                }
            }
            meta::Effect::ClientsOpened(clients) => {
                // The clients may reconnect to this node with the empty lists of another.
                self.next_empty_version(now, out);
                self.enable(clients, out);
                self.block_leases(out);
            }
        }
    }

    fn block_leases(&self, out: &mut Vec<Effect>) {
        let meta = &self.context.meta;
        let off = meta.clients_off().filter(|off| off.client.publishers).map(|off| off.client.ip);
        let blocked = meta.blacklist().publishers.iter().copied().chain(off);
        out.push(Effect::BlockLeases(ClientSelector::by_addresses(blocked)));
    }

    /// Closes the connections of unblocked clients, so that they reconnect and register again.
    fn unblock(&mut self, clients: ClientSelector, out: &mut Vec<Effect>) {
        self.close_clients(&clients, out);
        self.connection_side.remember_unblocked(clients);
    }

    /// Like `unblock`, except that clients which were enabled with `reduce` stay connected.
    fn enable(&mut self, clients: ClientSelector, out: &mut Vec<Effect>) {
        let reduced = BTreeSet::from_iter(AddressList::Reduced.read(&self.context.meta));
        let connections = self.connection_side.connections_of(&clients);
        let closed = connections.filter(|it| !reduced.contains(&it.peer.ip().to_canonical()));
        out.extend(closed.map(|it| Effect::Close(it.connect_id)));
        self.connection_side.remember_unblocked(clients);
    }

    fn close_clients(&self, clients: &ClientSelector, out: &mut Vec<Effect>) {
        let connections = self.connection_side.connections_of(clients);
        out.extend(connections.map(|it| Effect::Close(it.connect_id)));
    }

    fn report_dropped(&self, clients: &ClientSelector, out: &mut Vec<Effect>) {
        let connections = self.connection_side.connections_of(clients);
        let peers: Vec<_> = connections.map(|it| it.peer).collect();
        if !peers.is_empty() {
            out.push(Effect::ClientsDropped(peers));
        }
    }

    /// Gives the empty lists a new version. A client that was just blocked may hold a list of any
    /// version seen so far, and accepts only a higher one.
    fn renew_empty_lists(&mut self, now: Now, out: &mut Vec<Effect>) {
        let version = self.next_empty_version(now, out);
        for key in self.connection_side.queries().empty_topics() {
            self.connection_side.subscriptions().set_empty_body(now, &key, version);
        }
    }

    /// Returns a version for an empty list, above every version seen on this core. Every home core
    /// is notified, because the client may later reconnect to any core.
    fn next_empty_version(&mut self, now: Now, out: &mut Vec<Effect>) -> DatumVersion {
        let highest = self.connection_side.queries().highest_version();
        let version = VersionClock::new(highest, 0).next(now, DatumVersion::MAX);
        self.connection_side.empty_version = Some(version);
        for core in (0..self.context.identity.cores).map(CoreId) {
            self.send_to_home(now, core, ToHome::EmptyListPushed { version }, out);
        }
        version
    }

    fn enforce_blacklist(&mut self, now: Now, out: &mut Vec<Effect>) {
        let blacklist = self.context.meta.blacklist();
        let publishers = ClientSelector::by_addresses(blacklist.publishers.iter().copied());
        let subscribers = ClientSelector::by_addresses(blacklist.subscribers.iter().copied());
        self.drop_publishers(now, &publishers, out);
        self.block_subscribers(now, &subscribers, out);
    }

    fn block_subscribers(&mut self, now: Now, clients: &ClientSelector, out: &mut Vec<Effect>) {
        self.connection_side.subscriptions().block(clients);
        self.perform_push_actions(now, out);
    }

    fn drop_subscribers(&mut self, now: Now, clients: &ClientSelector, out: &mut Vec<Effect>) {
        self.connection_side.subscriptions().drop_clients(clients);
        self.perform_push_actions(now, out);
    }

    /// Removes the publishers of these clients, including those in a grace period and those
    /// recovered after a restart.
    fn drop_publishers(&mut self, now: Now, clients: &ClientSelector, out: &mut Vec<Effect>) {
        if clients.is_empty() {
            return;
        }
        let shared = Arc::new(clients.clone());
        let connections: Vec<_> = self
            .connection_side
            .connections_of(clients)
            .map(|it| (it.connect_id, it.homes()))
            .collect();
        for (connect_id, homes) in connections {
            for home in homes {
                let clients = Arc::clone(&shared);
                self.send_to_home(now, home, ToHome::DropPublishers { connect_id, clients }, out);
            }
        }
        self.services(now, out).expel(clients);
    }
}
