//! What this node's connections declare under each registration id, and what all of it weighs.
//!
//! One declaration of an id stands: of one connection its later word, among several connections the highest (version, stamp). The others are
//! remembered, and the highest of them stands when the connection of the first ends: a reconnect may have been accepted before what it replaces.

use std::collections::hash_map::Entry;
use std::hint::black_box;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ahash::RandomState;

use crate::cluster::exchange::Token;
use crate::limits;
use crate::model::clients::Clients;
use crate::model::names::{ConnectId, DataInfoId, RegisterId};
use crate::model::publisher::{Holder, Order, Publisher};
use crate::session::lane::Tally;
use crate::session::refusal::Refusal;
use crate::session::service_side::roster::Roster;
use crate::support::budget::Share;
use crate::support::sets::SmallSet;
use crate::support::tables::{Seed, Table};

use super::service::{Registration, Service};

/// So many registrations are looked at together.
pub(in crate::session) const LOOKED_AT: usize = 16;

/// Has the memory fetch these bytes, the first few lines of them if they are many.
fn fetch(bytes: &[u8]) {
    const LINE_BYTES: usize = 64;
    const LINES_MAX: usize = 8;
    let lines = bytes.iter().step_by(LINE_BYTES).take(LINES_MAX);
    black_box(lines.chain(bytes.last()).fold(0, |all, byte| all | byte));
}

/// A registration that is about to be handled.
#[derive(Clone, Copy)]
pub(in crate::session) struct Publish<'a> {
    pub(in crate::session) data_info_id: &'a DataInfoId,
    pub(in crate::session) register_id: &'a RegisterId,
    /// The whole of it if another core has made it: none of that is in this core's cache.
    pub(in crate::session) from_core: Option<&'a Publisher>,
}

/// What a service takes beside its name and its publishers: its places in the tables of session and owner.
const SERVICE_BYTES: usize = 400;

/// What one connection declared here. What is compared first lies in the set itself.
type Declared = SmallSet<(RegisterId, DataInfoId)>;

/// What became of a declaration.
#[derive(Debug)]
pub(super) struct Noted {
    /// Whether it stands, so that the owner must be told.
    pub(super) stands: bool,
    /// Whether it is one more of its connection's.
    pub(super) tally: Tally,
    /// What the same connection had declared, if that stood, and the token under which the owner was told.
    pub(super) former: Option<(Arc<Publisher>, Token)>,
}

/// What stood and does not any more.
#[derive(Debug)]
pub(super) struct Withdrawn {
    pub(super) holder: Holder,
    pub(super) order: Order,
    /// What stands instead.
    pub(super) successor: Option<Arc<Publisher>>,
}

/// The registrations of the services whose home is this core.
#[derive(Debug)]
pub(super) struct Ledger {
    services: Table<DataInfoId, Service>,
    /// The same services in order.
    roster: Roster,
    /// What each connection declared here.
    declared: Table<ConnectId, Declared>,
    /// What all of it takes of the node's memory.
    share: Share,
    count: usize,
    /// Of the registration ids of all services.
    hasher: RandomState,
}

impl Ledger {
    pub(super) fn new(seed: Seed, share: Share) -> Self {
        Self {
            services: seed.table(),
            roster: Roster::default(),
            declared: seed.table(),
            share,
            count: 0,
            hasher: seed.hasher(),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// What all of it takes in memory.
    pub(super) fn bytes(&self) -> usize {
        self.share.used()
    }

    pub(super) fn service(&self, data_info_id: &DataInfoId) -> Option<&Service> {
        self.services.get(data_info_id)
    }

    /// The services that have registrations here in the order of the ring, from this one on.
    pub(super) fn services_from(
        &self,
        first: Option<&DataInfoId>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.roster.from(first)
    }

    /// Those of them whose place on the ring is one of these.
    pub(super) fn services_within(
        &self,
        places: RangeInclusive<u64>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.roster.within(places)
    }

    pub(super) fn find(
        &self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Option<&Registration> {
        self.services
            .get(data_info_id)?
            .get(&self.hasher, register_id)
    }

    /// How many registrations this connection declared.
    pub(super) fn count_declared(&self, connect_id: ConnectId) -> usize {
        let declared = self.declared.get(&connect_id);
        declared.map_or(0, Declared::len)
    }

    /// What this connection declared for these clients.
    pub(super) fn declared_for(
        &self,
        connect_id: ConnectId,
        clients: &Clients,
    ) -> impl Iterator<Item = &(RegisterId, DataInfoId)> {
        let declared = self.declared.get(&connect_id).into_iter();
        let declared = declared.flat_map(Declared::iter);
        let by_it = move |(register_id, data_info_id): &(_, _)| {
            let mut declarations = self.find(data_info_id, register_id)?.declarations();
            declarations.find(|publisher| publisher.holder.connect_id == connect_id)
        };
        // All of a connection have one address: the first tells whether there is any use in looking at the others.
        let first = declared.clone().next().and_then(by_it);
        let may_be = first.is_some_and(|first| clients.have_some_of(first.address.into()));
        declared.filter(move |declared| {
            let publisher = by_it(declared).filter(|_| may_be);
            publisher.is_some_and(|it| clients.have(it.address.into(), &it.app))
        })
    }

    /// Has the memory fetch what [`Self::declare`] and the owner will need: first what comes from other cores, then the places of all, then
    /// what stands there.
    pub(super) fn look_at(&self, publishes: [Option<Publish<'_>>; LOOKED_AT]) {
        for publish in publishes.iter().flatten() {
            black_box(publish.register_id.is_uuid());
            if let Some(publisher) = publish.from_core {
                black_box(publisher.holder.incarnation);
                fetch(publisher.boxes.bytes());
            }
        }
        let held = publishes.map(|publish| {
            let publish = publish?;
            let service = self.services.get(publish.data_info_id)?;
            service.glance(&self.hasher, publish.register_id)
        });
        for publisher in held.iter().flatten() {
            // Of each part, wherever the compiler has put it.
            let Publisher {
                holder,
                order,
                boxes,
                register_id,
                ..
            } = &***publisher;
            black_box((holder.connect_id.slot, order.version, boxes.count()));
            black_box((register_id.is_uuid(), Arc::strong_count(publisher)));
        }
        for publisher in held.iter().flatten() {
            // Their memory takes the next texts that come.
            fetch(publisher.boxes.bytes());
        }
    }

    /// Notes what a connection declared. If it stands, the owner is told under this token. Of what is beyond a limit nothing is noted. From here
    /// on the id is this core's own copy, the same at one glance.
    pub(super) fn declare(
        &mut self,
        data_info_id: &mut DataInfoId,
        publisher: &Arc<Publisher>,
        token: Token,
    ) -> Result<Noted, Refusal> {
        let connect_id = publisher.holder.connect_id;
        let service = self.services.get_mut(data_info_id);
        if let Some(service) = &service
            && !service.data_info_id().is_same_copy(data_info_id)
        {
            *data_info_id = service.data_info_id().clone();
        }
        let Some(registration) =
            service.and_then(|service| service.find_mut(&self.hasher, &publisher.register_id))
        else {
            check_count(&self.declared, connect_id)?;
            self.add(data_info_id, publisher, token)?;
            let tally = self.note_declared(connect_id, data_info_id, &publisher.register_id);
            return Ok(Noted::standing(tally, None));
        };
        let weight = publisher.weight();
        let same_holder = registration.publisher.holder == publisher.holder;
        if same_holder {
            let standing = registration.publisher.weight();
            check_room(&mut self.share, standing, weight)?;
            self.share.replace(standing, weight);
            let told = std::mem::replace(&mut registration.told, token);
            let former = std::mem::replace(&mut registration.publisher, Arc::clone(publisher));
            return Ok(Noted::standing(Tally::Same, Some((former, told))));
        }
        if !registration.is_declared_by(connect_id) {
            check_count(&self.declared, connect_id)?;
            registration.check_claims()?;
        }
        check_room(&mut self.share, registration.weight_of(connect_id), weight)?;
        let before = registration.weight();
        let stands = registration.is_refused()
            || registration.publisher.order.on_session() <= publisher.order.on_session();
        if stands {
            registration.told = token;
            let former = std::mem::replace(&mut registration.publisher, Arc::clone(publisher));
            registration.forget_displaced(connect_id);
            registration.displace(former);
        } else {
            registration.displace(Arc::clone(publisher));
        }
        self.share.replace(before, registration.weight());
        let tally = self.note_declared(connect_id, data_info_id, &publisher.register_id);
        Ok(Noted {
            stands,
            tally,
            former: None,
        })
    }

    /// A connection takes back what it declared under an id. Gives what that means for what stands; nothing if something else stood.
    pub(super) fn withdraw(
        &mut self,
        connect_id: ConnectId,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Option<Withdrawn> {
        let registration = self
            .services
            .get_mut(data_info_id)?
            .find_mut(&self.hasher, register_id)?;
        let before = registration.weight();
        registration.forget_displaced(connect_id);
        if registration.publisher.holder.connect_id != connect_id {
            self.share.replace(before, registration.weight());
            return None;
        }
        let Publisher { holder, order, .. } = *registration.publisher;
        let successor = registration.take_newest_displaced();
        if let Some(successor) = &successor {
            registration.publisher = Arc::clone(successor);
        }
        self.share.replace(before, registration.weight());
        if successor.is_none() {
            self.drop_registration(data_info_id, register_id);
        }
        Some(Withdrawn {
            holder,
            order,
            successor,
        })
    }

    /// The owner was told of what stands, under this token.
    pub(super) fn note_told(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        token: Token,
    ) {
        if let Some(registration) = self.find_mut(data_info_id, register_id) {
            registration.told = token;
        }
    }

    /// The owner does not show what it was told under this token, since this was removed. False if something else stands.
    pub(super) fn note_refused(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        token: Token,
    ) -> bool {
        let registration = self.find_mut(data_info_id, register_id);
        let Some(registration) = registration.filter(|it| it.told == token) else {
            return false;
        };
        registration.refuse();
        true
    }

    /// The owner has no room for what it was told under this token: what stood before it does again. That is what the same connection had
    /// declared, or else what another did.
    pub(super) fn undo(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        token: Token,
        former: Option<Arc<Publisher>>,
    ) {
        let service = self.services.get_mut(data_info_id);
        let registration = service.and_then(|service| service.find_mut(&self.hasher, register_id));
        let Some(registration) = registration.filter(|it| it.told == token) else {
            return;
        };
        let connect_id = registration.publisher.holder.connect_id;
        let before = registration.weight();
        let had_declared = former.is_some();
        let stands = former.or_else(|| registration.take_newest_displaced());
        let is_left = stands.is_some();
        if let Some(publisher) = stands {
            registration.publisher = publisher;
            registration.confirm();
            self.share.replace(before, registration.weight());
        }
        if !had_declared {
            self.forget_declared(connect_id, data_info_id, register_id);
        }
        if !is_left {
            self.drop_registration(data_info_id, register_id);
        }
    }

    /// What the owner was told under one token it will be told again under another. False if something else stands.
    pub(super) fn tell_later(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        token: Token,
        again: Token,
    ) -> bool {
        let registration = self.find_mut(data_info_id, register_id);
        let registration = registration.filter(|it| it.told == token);
        registration.map(|it| it.told = again).is_some()
    }

    /// What stands counts as declared after this removal, if it is not outdated: gives it, to be told under this token.
    pub(super) fn raise_above(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        removed: Order,
        token: Token,
    ) -> Option<Arc<Publisher>> {
        let registration = self.find_mut(data_info_id, register_id)?;
        if registration.publisher.order.version < removed.version {
            return None;
        }
        let stamp = registration
            .publisher
            .order
            .stamp
            .max(removed.stamp.saturating_add(1));
        registration.publisher = Arc::new(registration.publisher.restamped(stamp));
        registration.told = token;
        Some(Arc::clone(&registration.publisher))
    }

    fn find_mut(
        &mut self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Option<&mut Registration> {
        self.services
            .get_mut(data_info_id)?
            .find_mut(&self.hasher, register_id)
    }

    /// Everything is declared by this session in another life from here on.
    pub(super) fn live_anew(&mut self, incarnation: u64, is_awaited: impl Fn(Token) -> bool) {
        let services = self.services.values_mut();
        services.for_each(|service| service.live_anew(incarnation, &is_awaited));
    }

    /// Takes a registration out with every declaration of it.
    pub(super) fn strike_out(&mut self, data_info_id: &DataInfoId, register_id: &RegisterId) {
        let service = self.services.get(data_info_id);
        let Some(registration) = service.and_then(|service| service.get(&self.hasher, register_id))
        else {
            return;
        };
        let declaration = (register_id.clone(), data_info_id.clone());
        for publisher in registration.declarations() {
            undeclare(
                &mut self.declared,
                publisher.holder.connect_id,
                &declaration,
            );
        }
        self.drop_registration(data_info_id, register_id);
    }

    /// This connection declared it no longer.
    pub(super) fn forget_declared(
        &mut self,
        connect_id: ConnectId,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) {
        let declaration = (register_id.clone(), data_info_id.clone());
        undeclare(&mut self.declared, connect_id, &declaration);
    }

    /// Everything that a connection declared, which is forgotten of it.
    pub(super) fn take_declared(
        &mut self,
        connect_id: ConnectId,
    ) -> impl Iterator<Item = (RegisterId, DataInfoId)> + use<> {
        let declared = self.declared.remove(&connect_id);
        declared.unwrap_or_default().into_iter()
    }

    /// Takes one up that was not there.
    fn add(
        &mut self,
        data_info_id: &DataInfoId,
        publisher: &Arc<Publisher>,
        token: Token,
    ) -> Result<(), Refusal> {
        let services = self.services.len();
        let weight = publisher.weight();
        let service = match self.services.entry(data_info_id.clone()) {
            Entry::Occupied(service) => {
                check_room(&mut self.share, 0, weight)?;
                service.into_mut()
            }
            Entry::Vacant(_) if services >= limits::SERVICES_PER_CORE_MAX => {
                return Err(Refusal::TooManyServices);
            }
            Entry::Vacant(place) => {
                let data_info_id = place.key().clone();
                let of_service = service_weight(&data_info_id);
                check_room(&mut self.share, 0, of_service + weight)?;
                self.share.replace(0, of_service);
                self.roster.add(&data_info_id);
                place.insert(Service::new(data_info_id))
            }
        };
        service.insert(
            &self.hasher,
            Registration::new(Arc::clone(publisher), token),
        );
        self.count += 1;
        self.share.replace(0, weight);
        Ok(())
    }

    fn note_declared(
        &mut self,
        connect_id: ConnectId,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Tally {
        let declared = self.declared.entry(connect_id).or_default();
        let declaration = (register_id.clone(), data_info_id.clone());
        match declared.replace(declaration) {
            None => Tally::Added,
            Some(_) => Tally::Same,
        }
    }

    fn drop_registration(&mut self, data_info_id: &DataInfoId, register_id: &RegisterId) {
        let Some(service) = self.services.get_mut(data_info_id) else {
            return;
        };
        if let Some(registration) = service.remove(&self.hasher, register_id) {
            self.count -= 1;
            self.share.replace(registration.weight(), 0);
        }
        if service.is_empty() {
            self.share.replace(service_weight(data_info_id), 0);
            self.services.remove(data_info_id);
            self.roster.remove(data_info_id);
        }
    }
}

fn undeclare(
    declared: &mut Table<ConnectId, Declared>,
    connect_id: ConnectId,
    declaration: &(RegisterId, DataInfoId),
) {
    if let Some(of_connection) = declared.get_mut(&connect_id) {
        of_connection.take(declaration);
        if of_connection.is_empty() {
            declared.remove(&connect_id);
        }
    }
}

/// Whether this connection may have one more.
fn check_count(
    declared: &Table<ConnectId, Declared>,
    connect_id: ConnectId,
) -> Result<(), Refusal> {
    let declared = declared.get(&connect_id);
    let count = declared.map_or(0, Declared::len);
    if count < limits::REGISTRATIONS_PER_CONNECTION_MAX {
        Ok(())
    } else {
        Err(Refusal::TooManyRegistrations)
    }
}

/// Whether so many bytes may take the place of others.
fn check_room(share: &mut Share, replaced: usize, bytes: usize) -> Result<(), Refusal> {
    if bytes <= replaced || share.has_room(bytes - replaced) {
        Ok(())
    } else {
        Err(Refusal::TooManyBytes {
            limit: share.limit(),
        })
    }
}

fn service_weight(data_info_id: &DataInfoId) -> usize {
    SERVICE_BYTES + data_info_id.len()
}

impl Noted {
    fn standing(tally: Tally, former: Option<(Arc<Publisher>, Token)>) -> Self {
        Self {
            stands: true,
            tally,
            former,
        }
    }
}
