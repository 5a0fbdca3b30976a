//! What subscribers of scope global see of other data centers: a list of each, beside that of their own.
//!
//! It comes from the session nodes of that center, at which this one is a client, and goes the way of all lists: the home core of the service keeps
//! what it was told last and has it encoded once. A registration sits once for each center that it sees, so that each list has versions of its own.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use crate::cluster::exchange::ToData;
use crate::machine::{Instant, Now};
use crate::meta::Side;
use crate::meta::centers::Center;
use crate::model::names::{ConnectId, CoreId, DataInfoId, Name, RegisterId, Scope};
use crate::model::publisher::{Holder, Order, Publisher};
use crate::model::version::DatumVersion;
use crate::protocol::sofa::Boxes;
use crate::support::budget::Share;

use super::index::ConnectionIndex;
use super::interests::{Interests, Need};
use super::lane::Slice;
use super::pushes::{Joined, Seat, Subscriber, TopicKey};
use super::{Effect, Rules, Session};

/// What another data center tells of one of its services.
#[derive(Debug)]
pub struct Told {
    /// Which center.
    pub center: Name,
    /// Which service.
    pub data_info_id: DataInfoId,
    /// The version that the center gave.
    pub version: DatumVersion,
    /// Who publishes it there, by zone.
    pub zones: Vec<(String, Boxes)>,
}

impl Told {
    /// What it takes in memory, as far as the other center has a say in that.
    pub fn weight(&self) -> usize {
        let zones = self.zones.iter();
        zones
            .map(|(zone, boxes)| zone.len() + boxes.bytes().len())
            .sum()
    }
}

/// The other data centers.
#[derive(Debug)]
pub(super) struct Centers {
    /// Those that subscribers of this core see, in the order in which clients are told of them.
    names: Vec<Name>,
    /// What is watched there for services whose home is this core: other cores may hear sooner or later than this one which centers there are.
    watched: BTreeMap<Name, Interests>,
    /// What their lists take of the memory for what clients register, together and each.
    memory: Share,
    weights: BTreeMap<(Name, DataInfoId), usize>,
}

impl Centers {
    /// None yet.
    pub(super) fn new(rules: &Rules) -> Self {
        Self {
            names: Vec::new(),
            watched: BTreeMap::new(),
            memory: rules.memory.share(),
            weights: BTreeMap::new(),
        }
    }

    /// Whether there is memory for a list in the place of the one before. Then it is taken.
    fn make_room(&mut self, told: &Told) -> bool {
        let weight = told.weight();
        let held = (Name::clone(&told.center), told.data_info_id.clone());
        let former = self.weights.get(&held).copied().unwrap_or(0);
        let has_room = self.memory.has_room(weight.saturating_sub(former));
        if has_room {
            self.memory.replace(former, weight);
            self.weights.insert(held, weight);
        }
        has_room
    }

    /// A list is held no more.
    fn give_back(&mut self, center: &Name, data_info_id: &DataInfoId) {
        let held = (Name::clone(center), data_info_id.clone());
        let weight = self.weights.remove(&held).unwrap_or(0);
        self.memory.replace(weight, 0);
    }

    fn all(&mut self) -> impl Iterator<Item = &mut Interests> {
        self.watched.values_mut()
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.watched
            .values()
            .filter_map(Interests::next_timeout)
            .min()
    }

    /// Bytes of encoded lists that are held.
    pub(super) fn held_bytes(&self) -> usize {
        self.watched.values().map(Interests::held_bytes).sum()
    }

    /// Those of which something is due.
    fn due(&self, now: Instant) -> Vec<Name> {
        let is_due = |interests: &Interests| interests.next_timeout().is_some_and(|at| at <= now);
        let due = self.watched.iter();
        let due = due.filter(|(_, interests)| is_due(interests));
        due.map(|(name, _)| Name::clone(name)).collect()
    }

    /// These are the other centers from here on.
    fn be(&mut self, centers: Vec<Center>, own: &Name) {
        let names = centers.into_iter().map(|center| center.name);
        // One that has the name of this one would take the place of its lists.
        self.names = names.filter(|name| name != own).collect();
        self.watched.retain(|_, interests| !interests.are_none());
    }
}

impl Seat {
    /// Whether who sits there sees other centers, too.
    fn sees_centers(&self) -> bool {
        let sees_all = matches!(self.key.slice, Slice::All | Slice::Packed(None));
        self.scope == Scope::Global && sees_all
    }

    /// Where the same subscriber sits for another center.
    fn in_center(&self, center: &Name) -> Self {
        let key = TopicKey {
            data_info_id: self.key.data_info_id.clone(),
            slice: Slice::Center(Name::clone(center)),
        };
        Self {
            key,
            ..self.clone()
        }
    }
}

impl Session {
    /// Operators have named other centers: those who see all of them see these from here on.
    pub(super) fn on_centers(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.read_centers();
        let everybody = self.connections.iter().map(|it| it.connect_id);
        for connect_id in everybody.collect::<Vec<_>>() {
            self.look_anew(connect_id);
        }
        self.perform_push_needs(now, out);
    }

    /// The same before there are clients.
    pub(super) fn read_centers(&mut self) {
        let centers = Center::all(&self.meta);
        self.centers.be(centers, &self.rules.data_center);
    }

    /// The subscribers of this connection see the centers that there are, and no others.
    fn look_anew(&mut self, connect_id: ConnectId) {
        let Some(connection) = self.connections.place(connect_id) else {
            return;
        };
        let groups = self.connections.at(connection).groups.clone();
        let Self {
            centers,
            pushes,
            connections,
            push_needs,
            ..
        } = self;
        for (key, scope, zone, subscribers) in pushes.contents(&groups) {
            let is_gone = key
                .slice
                .center()
                .is_some_and(|it| !centers.names.contains(it));
            let seat = Seat {
                connection,
                key,
                scope,
                zone,
            };
            for mut subscriber in subscribers {
                if is_gone {
                    pushes.leave(
                        connections,
                        seat.clone(),
                        &subscriber.register_id,
                        push_needs,
                    );
                    continue;
                }
                subscriber.forget_delivered();
                for center in centers.names.iter().filter(|_| seat.sees_centers()) {
                    let there = seat.in_center(center);
                    if !pushes.has(&there, &subscriber.register_id) {
                        pushes.join(connections, there, subscriber.clone(), push_needs);
                    }
                }
            }
        }
    }

    /// A subscriber takes its seat, and one for each other center that it sees: all of them, or none that it had not before.
    pub(super) fn sit(&mut self, seat: Seat, subscriber: Subscriber) -> Joined {
        if self.centers.names.is_empty() {
            let needs = &mut self.push_needs;
            return self
                .pushes
                .join(&mut self.connections, seat, subscriber, needs);
        }
        let joined = self.sit_everywhere(&seat, &subscriber);
        let is_refused = matches!(joined, Joined::Full | Joined::NoMemory { .. });
        if is_refused && !self.pushes.has(&seat, &subscriber.register_id) {
            self.leave_centers(&seat, &subscriber.register_id);
        }
        joined
    }

    fn sit_everywhere(&mut self, seat: &Seat, subscriber: &Subscriber) -> Joined {
        let Self {
            centers,
            pushes,
            connections,
            push_needs,
            ..
        } = self;
        for center in &centers.names {
            let there = seat.in_center(center);
            if !seat.sees_centers() {
                pushes.leave(connections, there, &subscriber.register_id, push_needs);
                continue;
            }
            let joined = pushes.join(connections, there, subscriber.clone(), push_needs);
            if let Joined::Full | Joined::NoMemory { .. } = joined {
                return joined;
            }
        }
        pushes.join(connections, seat.clone(), subscriber.clone(), push_needs)
    }

    /// A subscriber sees no other center any more.
    pub(super) fn leave_centers(&mut self, seat: &Seat, register_id: &RegisterId) {
        let needs = &mut self.push_needs;
        for center in &self.centers.names {
            let there = seat.in_center(center);
            self.pushes
                .leave(&mut self.connections, there, register_id, needs);
        }
    }

    /// Whose lists a client may show: of this center first. One that may not subscribe sees no others.
    pub(super) fn segments(&self, connection: ConnectionIndex) -> Vec<Name> {
        let client = self.connections.peek(connection);
        let app = client.app().map_or("", |app| app);
        let others = self.centers.names.iter();
        let others = others.filter(|_| self.may(Side::Subscriber, client.peer.ip(), app));
        let own = std::iter::once(&self.rules.data_center);
        own.chain(others).map(Name::clone).collect()
    }

    /// What is watched in this center, or in another one; with where it says what it needs.
    fn interests_in(&mut self, center: Option<&Name>) -> (&mut Interests, &mut Vec<Need>) {
        let interests = match center {
            None => &mut self.interests,
            Some(center) => {
                let watched = self.centers.watched.entry(Name::clone(center));
                watched.or_insert_with(|| Interests::new(self.seed, &self.rules))
            }
        };
        (interests, &mut self.interest_needs)
    }

    /// A core has subscribers of this part of a service, wherever that is published.
    pub(super) fn on_watch(
        &mut self,
        now: Now,
        core: CoreId,
        data_info_id: DataInfoId,
        slice: Slice,
        out: &mut Vec<Effect>,
    ) {
        let center = slice.center().cloned();
        let (interests, needs) = self.interests_in(center.as_ref());
        interests.watch(now.monotonic, core, data_info_id, slice, needs);
        self.perform_interest_needs(now, center.as_ref(), out);
    }

    /// Its last subscriber left.
    pub(super) fn on_unwatch(&mut self, now: Now, core: CoreId, id: DataInfoId, slice: Slice) {
        let (interests, _) = self.interests_in(slice.center());
        interests.unwatch(now.monotonic, core, id, slice);
    }

    /// It needs the body again.
    pub(super) fn on_body_wanted(&mut self, core: CoreId, id: DataInfoId, slice: Slice) {
        let (interests, _) = self.interests_in(slice.center());
        interests.body_wanted(core, id, slice);
    }

    /// Another center tells who publishes a service there.
    pub(super) fn on_told(&mut self, now: Now, told: Told, out: &mut Vec<Effect>) {
        // Where it was never published there is nothing to see.
        if told.version <= DatumVersion::NOTHING_KNOWN {
            return;
        }
        if !self.centers.make_room(&told) {
            self.stats.center_lists_refused += 1;
            return;
        }
        let Told {
            center,
            data_info_id,
            version,
            zones,
        } = told;
        let publishers = zones.into_iter();
        let publishers = publishers.map(|(zone, boxes)| Arc::new(publisher(now, &zone, boxes)));
        let (interests, needs) = self.interests_in(Some(&center));
        interests.on_snapshot(data_info_id, version, publishers.collect(), needs);
        self.perform_interest_needs(now, Some(&center), out);
    }

    /// Says what this core wants to know of another center.
    pub(super) fn tell_center(&mut self, center: &Name, message: ToData, out: &mut Vec<Effect>) {
        let center = Name::clone(center);
        match message {
            ToData::Interest { data_info_id, .. } => {
                let (interests, needs) = self.interests_in(Some(&center));
                // Whoever holds the connection says it again after each cut.
                interests.on_unchanged(data_info_id.clone(), needs);
                out.push(Effect::Follow {
                    center,
                    data_info_id,
                });
            }
            ToData::NoInterest { data_info_id } => {
                self.centers.give_back(&center, &data_info_id);
                out.push(Effect::Unfollow {
                    center,
                    data_info_id,
                });
            }
            publishes => unreachable!("an interest never says {publishes:?}"),
        }
    }

    /// Hands out what has changed in other centers.
    pub(super) fn hand_out_of_centers(&mut self, now: Now, out: &mut Vec<Effect>) {
        for center in self.centers.due(now.monotonic) {
            if let Some(interests) = self.centers.watched.get_mut(&center) {
                interests.handle_timeout(
                    now,
                    &self.meta,
                    &mut self.stats,
                    &mut self.interest_needs,
                );
            }
            self.perform_interest_needs(now, Some(&center), out);
        }
    }

    /// The lane to a core is full, or has room again.
    pub(super) fn on_congestion(&mut self, core: CoreId, full: bool) {
        let own = std::iter::once(&mut self.interests);
        for interests in own.chain(self.centers.all()) {
            match full {
                true => interests.on_congested(core),
                false => interests.on_uncongested(core),
            }
        }
    }
}

/// All who publish in one zone of another center: they come and go together.
fn publisher(now: Now, zone: &str, boxes: Boxes) -> Publisher {
    Publisher {
        register_id: RegisterId::new(zone),
        holder: Holder::SOMEBODY,
        order: Order {
            version: 1,
            timestamp: 0,
            stamp: 0,
        },
        address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into(),
        zone: Name::from(zone),
        app: Name::from(""),
        registered_ms: now.wall_ms,
        boxes,
    }
}
