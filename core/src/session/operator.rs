//! What operators want of this core: values for configurators, the stop-push switch, blacklist, clients off and on.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;

use crate::limits;
use crate::machine::Now;
use crate::meta::centers::Center;
use crate::meta::{self, Blacklist, MetaCommand, MetaState, Side};
use crate::model::clients::Clients;
use crate::model::names::{ConnectId, CoreId, DataInfoId};
use crate::model::version::{DatumVersion, VersionClock};
use crate::protocol::sofa::received_config_data;
use crate::protocol::sofa::received_data;
use crate::query::Order;

use super::lane::{Slice, ToHome};
use super::pushes::{Seat, TopicKey};
use super::{Effect, Session};

impl Session {
    /// The same core with what operators set before it began. No client is there yet.
    #[must_use]
    pub fn with_operators(mut self, meta: MetaState) -> Self {
        self.pushes.set_stopped(meta.is_push_stopped());
        self.meta = meta;
        self.read_centers();
        self
    }

    /// What operators set, as far as this core knows.
    pub fn operators(&self) -> &MetaState {
        &self.meta
    }

    /// The operators' data changed; every core applies the same commands in the same order.
    pub(super) fn on_meta(&mut self, now: Now, command: MetaCommand, out: &mut Vec<Effect>) {
        let listed = match command {
            MetaCommand::Blacklist { .. } => self.meta.blacklist().clone(),
            _ => Blacklist::default(),
        };
        let Ok(applied) = self.meta.apply(command) else {
            // Refused where it was proposed, too: nothing has changed.
            return;
        };
        if let Some(data_info_id) = applied.provided {
            self.on_provided(now, data_info_id, out);
        }
        self.carry_out(now, applied.effect, &listed, out);
        self.tell_of_graces(out);
    }

    /// The shard of this core knows whether those who are missing may go.
    pub(super) fn tell_of_graces(&self, out: &mut Vec<Effect>) {
        out.push(Effect::HoldGraces(self.meta.holds_graces()));
    }

    /// The operators' data is another as a whole: what is different is carried out.
    pub(super) fn on_meta_state(&mut self, now: Now, after: MetaState, out: &mut Vec<Effect>) {
        let difference = self.meta.difference(&after);
        let listed = self.meta.blacklist().clone();
        self.meta = after;
        for data_info_id in difference.provided {
            self.on_provided(now, data_info_id, out);
        }
        for effect in difference.effects {
            self.carry_out(now, effect, &listed, out);
        }
        self.tell_of_graces(out);
    }

    /// Operators have set another value there.
    fn on_provided(&mut self, now: Now, data_info_id: DataInfoId, out: &mut Vec<Effect>) {
        if Center::is_stored_as(&data_info_id) {
            self.on_centers(now, out);
        }
        self.hand_out_provided(now, data_info_id);
    }

    /// Does what a change means here; `listed` is the blacklist before it.
    fn carry_out(
        &mut self,
        now: Now,
        effect: meta::Effect,
        listed: &Blacklist,
        out: &mut Vec<Effect>,
    ) {
        match effect {
            meta::Effect::Nothing | meta::Effect::Shutdown => {}
            meta::Effect::PushStopped => self.pushes.set_stopped(true),
            meta::Effect::PushResumed => self.pushes.set_stopped(false),
            meta::Effect::BlacklistChanged => {
                self.enforce_blacklist(now, out);
                self.empty_anew(now, out);
                let blacklist = self.meta.blacklist();
                let publishers = listed.publishers.difference(&blacklist.publishers);
                let subscribers = listed.subscribers.difference(&blacklist.subscribers);
                let off_the_list = Clients::at(publishers.chain(subscribers).copied());
                self.let_back(off_the_list, out);
            }
            meta::Effect::ClientsOff {
                publishers,
                subscribers,
            } => {
                let mut either = publishers.clone();
                either.add(subscribers.clone());
                self.tell_whom_it_meets(&either, out);
                self.drop_all_publishers(now, &publishers, out);
                self.drop_all_subscribers(now, &subscribers, out);
                self.empty_anew(now, out);
            }
            meta::Effect::ClientsOpened(clients) => self.let_back(clients, out),
        }
    }

    /// Something to be done once.
    pub(super) fn on_order(&mut self, now: Now, order: Order, out: &mut Vec<Effect>) {
        match order {
            Order::Off(clients) => self.take_off(now, &clients, out),
            Order::Open(clients) => self.close_all(&clients, out),
        }
    }

    /// Clients whose word counts again are closed, so that they come back and register anew. What they hold may be an empty list.
    fn let_back(&mut self, clients: Clients, out: &mut Vec<Effect>) {
        self.close_all(&clients, out);
        if self.let_back.count() + clients.count() > limits::CLIENTS_OFF_MAX {
            // Those who were let back before have come back long since.
            self.let_back = Clients::default();
        }
        self.let_back.add(clients);
    }

    /// A client that was shown nobody takes only a list above that for news.
    pub(super) fn announce_let_back(
        &mut self,
        now: Now,
        seat: &Seat,
        app: &str,
        out: &mut Vec<Effect>,
    ) {
        let peer = self.connections.peek(seat.connection).peer;
        if self.let_back.are_none()
            || !self.let_back.have(peer, app)
            || seat.key.slice.is_made_here()
        {
            return;
        }
        let data_info_id = seat.key.data_info_id.clone();
        let home = self.home(&data_info_id);
        self.tell_home(now, home, ToHome::LetBack { data_info_id }, out);
    }

    /// How many a command meets here: connections of the clients whom it is about, and publishers that await one which we ended. Whoever leaves
    /// the blacklist is closed, and met too.
    pub fn met_by(&self, command: &MetaCommand) -> u64 {
        let Some(mut clients) = command.whom() else {
            return 0;
        };
        if let MetaCommand::Blacklist { .. } = command {
            let listed = self.meta.blacklist();
            let both = listed.publishers.union(&listed.subscribers);
            clients.add(Clients::at(both.copied()));
        }
        self.touches(&clients, command.takes_off())
    }

    /// How many connections these clients have, and if they are taken off, how many publishers that await one which we ended.
    pub fn touches(&self, clients: &Clients, takes_off: bool) -> u64 {
        let awaiting = match takes_off {
            true => self.registrations.in_grace_of(clients),
            false => 0,
        };
        (self.connections_of(clients).len() + awaiting) as u64
    }

    /// Where these clients are connected from.
    pub(super) fn peers_of(&self, clients: &Clients) -> Vec<SocketAddr> {
        let connections = self.connections_of(clients).into_iter();
        connections.filter_map(|it| self.peer(it)).collect()
    }

    fn tell_whom_it_meets(&self, clients: &Clients, out: &mut Vec<Effect>) {
        let met = self.peers_of(clients);
        if !met.is_empty() {
            out.push(Effect::TakenOff(met));
        }
    }

    /// These clients stay connected; what they registered is gone until they register anew.
    pub(super) fn take_off(&mut self, now: Now, clients: &Clients, out: &mut Vec<Effect>) {
        self.tell_whom_it_meets(clients, out);
        self.drop_all_publishers(now, clients, out);
        self.drop_all_subscribers(now, clients, out);
    }

    /// Whether what this client registers for this application counts.
    pub(super) fn may(&self, side: Side, ip: IpAddr, app: &str) -> bool {
        !self.meta.is_blacklisted(side, ip) && !self.meta.is_client_off(side, ip, app)
    }

    /// The bodies that need no home core: an operator's value, or the empty list of a client that may not subscribe.
    pub(super) fn make_body(&mut self, now: Now, key: &TopicKey, out: &mut Vec<Effect>) {
        if key.slice == Slice::Config {
            self.hand_out_provided(now, key.data_info_id.clone());
            return;
        }
        let version = match self.pushes.version(key) {
            Some(version) => version,
            None => self.version_of_nobody(now, out),
        };
        self.hand_out_nobody(now, key, version);
    }

    /// Whoever may not subscribe from here on holds a list at any version heard so far: the empty ones need a higher one.
    fn empty_anew(&mut self, now: Now, out: &mut Vec<Effect>) {
        let hidden = self.pushes.hidden_topics();
        if hidden.is_empty() {
            return;
        }
        let version = self.version_of_nobody(now, out);
        for key in hidden {
            self.hand_out_nobody(now, &key, version);
        }
    }

    /// A version for an empty list, above all that is known here. Every home hears of it, as the client may come back by any core.
    fn version_of_nobody(&mut self, now: Now, out: &mut Vec<Effect>) -> DatumVersion {
        let version = VersionClock::new(self.pushes.highest(), 0).next(now, DatumVersion::MAX);
        for core in (0..self.place.cores).map(CoreId) {
            self.tell_home(now, core, ToHome::ShownNobody { version }, out);
        }
        version
    }

    /// Costs nobody else anything: the service's own list goes above it only once somebody who holds it may subscribe again.
    fn hand_out_nobody(&mut self, now: Now, key: &TopicKey, version: DatumVersion) {
        let nobody = received_data::encode_body(std::iter::empty::<(&str, std::iter::Empty<_>)>());
        self.pushes
            .on_body(now.monotonic, key, version, Bytes::from(nobody));
    }

    fn hand_out_provided(&mut self, now: Now, data_info_id: DataInfoId) {
        let provided = self.meta.provided(&data_info_id);
        let version = provided.map_or(0, |provided| u64::try_from(provided.version).unwrap_or(0));
        let value = provided.and_then(|provided| provided.value.as_deref());
        let body = received_config_data::encode_body(value);
        let key = TopicKey {
            data_info_id,
            slice: Slice::Config,
        };
        self.pushes.on_body(
            now.monotonic,
            &key,
            DatumVersion::new(version),
            Bytes::from(body),
        );
    }

    fn enforce_blacklist(&mut self, now: Now, out: &mut Vec<Effect>) {
        let blacklist = self.meta.blacklist();
        let publishers = Clients::at(blacklist.publishers.iter().copied());
        let subscribers = Clients::at(blacklist.subscribers.iter().copied());
        self.drop_all_publishers(now, &publishers, out);
        for connect_id in self.connections_of(&subscribers) {
            self.show_nothing(connect_id);
        }
        self.perform_push_needs(now, out);
    }

    /// The subscribers of this connection get an empty list, and no more.
    fn show_nothing(&mut self, connect_id: ConnectId) {
        let Some(place) = self.connections.place(connect_id) else {
            return;
        };
        let groups = self.connections.at(place).groups.clone();
        for (key, scope, zone, subscribers) in self.pushes.contents(&groups) {
            if matches!(key.slice, Slice::Config | Slice::Nothing) {
                continue;
            }
            for mut subscriber in subscribers {
                let mut seat = Seat {
                    connection: place,
                    key: key.clone(),
                    scope,
                    zone: zone.clone(),
                };
                let needs = &mut self.push_needs;
                self.pushes.leave(
                    &mut self.connections,
                    seat.clone(),
                    &subscriber.register_id,
                    needs,
                );
                // What it was told of other centers it may show no more.
                if seat.key.slice.center().is_some() {
                    continue;
                }
                seat.key.slice = Slice::Nothing;
                subscriber.forget_delivered();
                self.pushes
                    .join(&mut self.connections, seat, subscriber, needs);
            }
        }
    }

    fn drop_all_subscribers(&mut self, now: Now, clients: &Clients, out: &mut Vec<Effect>) {
        for connect_id in self.connections_of(clients) {
            self.drop_subscribers(connect_id, clients);
        }
        self.perform_push_needs(now, out);
    }

    /// What these clients publish goes, also what awaits them in a grace or since a restart.
    fn drop_all_publishers(&mut self, now: Now, clients: &Clients, out: &mut Vec<Effect>) {
        if clients.are_none() {
            return;
        }
        let meant = Arc::new(clients.clone());
        for connect_id in self.connections_of(clients) {
            let place = self.connections.place(connect_id);
            let homes = place.map(|place| self.connections.peek(place).homes());
            for home in homes.into_iter().flatten() {
                let clients = Arc::clone(&meant);
                let taken_off = ToHome::TakenOff {
                    connect_id,
                    clients,
                };
                self.tell_home(now, home, taken_off, out);
            }
        }
        let needs = &mut self.registration_needs;
        self.registrations.expel(clients, needs);
        self.perform_registration_needs(now, out);
        out.push(Effect::Expel(clients.clone()));
    }

    fn drop_subscribers(&mut self, connect_id: ConnectId, clients: &Clients) {
        let Some(place) = self.connections.place(connect_id) else {
            return;
        };
        let connection = self.connections.at(place);
        let (peer, groups) = (connection.peer, connection.groups.clone());
        for (key, scope, zone, subscribers) in self.pushes.contents(&groups) {
            if key.slice.center().is_some() {
                // Who leaves this center leaves the others.
                continue;
            }
            let seat = Seat {
                connection: place,
                key,
                scope,
                zone,
            };
            for subscriber in subscribers {
                if clients.have(peer, &subscriber.app) {
                    self.leave(seat.clone(), &subscriber.register_id);
                }
            }
        }
    }

    fn close_all(&self, clients: &Clients, out: &mut Vec<Effect>) {
        out.extend(self.connections_of(clients).into_iter().map(Effect::Close));
    }

    fn connections_of(&self, clients: &Clients) -> Vec<ConnectId> {
        if clients.are_none() {
            return Vec::new();
        }
        let meant = self.connections.iter();
        let meant = meant.filter(|it| it.is_of(clients));
        meant.map(|connection| connection.connect_id).collect()
    }
}
