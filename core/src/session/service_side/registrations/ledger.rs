//! The claims of this node's connections on each registration id, and the memory that they use.
//!
//! One claim per id is *active*: the latest one within a connection, and the highest (version,
//! stamp) among connections. The others are kept, and the highest takes over when the active
//! claim's connection closes. That is needed because a reconnect may be accepted before the
//! connection that it replaces.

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

/// The number of registrations that are prefetched together.
pub(in crate::session) const LOOKED_AT: usize = 16;

/// Prefetches these bytes, up to a few cache lines.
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
    /// The record, if another core built it. In that case none of it is in this core's cache.
    pub(in crate::session) from_core: Option<&'a Publisher>,
}

/// The memory of a service besides its name and publishers: its table entries in the session and
/// the owner.
const SERVICE_BYTES: usize = 400;

/// The claims of one connection. The registration id comes first, because it is stored inline and
/// compared first.
type Declared = SmallSet<(RegisterId, DataInfoId)>;

/// The result of recording a claim.
#[derive(Debug)]
pub(super) struct Noted {
    /// Whether the claim is active, and so must be sent to the owner.
    pub(super) stands: bool,
    /// Whether the connection has one more publisher.
    pub(super) tally: Tally,
    /// The connection's previous active claim, and the token that it was sent with.
    pub(super) former: Option<(Arc<Publisher>, Token)>,
}

/// An active claim that was withdrawn.
#[derive(Debug)]
pub(super) struct Withdrawn {
    pub(super) holder: Holder,
    pub(super) order: Order,
    /// The claim that takes over.
    pub(super) successor: Option<Arc<Publisher>>,
}

/// The claims on the services whose home is this core.
#[derive(Debug)]
pub(super) struct Ledger {
    services: Table<DataInfoId, Service>,
    /// The same services in ring order.
    roster: Roster,
    /// The claims by connection.
    declared: Table<ConnectId, Declared>,
    /// The ledger's share of the node's memory budget.
    share: Share,
    count: usize,
    /// Hashes the registration ids of all services.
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

    /// The memory used by all services and claims.
    pub(super) fn bytes(&self) -> usize {
        self.share.used()
    }

    pub(super) fn service(&self, data_info_id: &DataInfoId) -> Option<&Service> {
        self.services.get(data_info_id)
    }

    /// The services with registrations in ring order, starting at `first`.
    pub(super) fn services_from(
        &self,
        first: Option<&DataInfoId>,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.roster.from(first)
    }

    /// The services with registrations in this range of ring hashes.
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

    /// The number of claims of a connection.
    pub(super) fn count_declared(&self, connect_id: ConnectId) -> usize {
        let declared = self.declared.get(&connect_id);
        declared.map_or(0, Declared::len)
    }

    /// The claims that a connection holds for these clients.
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
        // All claims of a connection have the same address, so the first can rule out the rest.
        let first = declared.clone().next().and_then(by_it);
        let may_be = first.is_some_and(|first| clients.have_some_of(first.address.into()));
        declared.filter(move |declared| {
            let publisher = by_it(declared).filter(|_| may_be);
            publisher.is_some_and(|it| clients.have(it.address.into(), &it.app))
        })
    }

    /// Prefetches what [`Self::claim`] and the owner will need, in passes: the records from other
    /// cores, then the table entries, then the stored records.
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
            // Touch each field, because the compiler chooses the layout.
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
            // The next published data will reuse this memory.
            fetch(publisher.boxes.bytes());
        }
    }

    /// Records a claim. If it becomes active, it must be sent to the owner with `token`. A claim
    /// that exceeds a limit is not recorded.
    ///
    /// Replaces `data_info_id` with this core's instance, so that later comparisons need only the
    /// pointer.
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

    /// Removes a connection's claim on an id. Returns `None` unless it was the active claim.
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

    /// Records the token that the active claim was sent with.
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

    /// Records that a tombstone made the owner reject the claim sent with `token`. Returns false if
    /// another claim is active.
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

    /// Rolls back the claim sent with `token`, for which the owner had no room. The connection's
    /// previous claim becomes active again, or else the highest claim of another connection.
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

    /// Gives the claim sent with `token` a new token for resending. Returns false if another claim
    /// is active.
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

    /// Raises the active claim's stamp above a removal, and returns the claim to be sent with
    /// `token`. Returns `None` if its version is below that of the removal.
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

    /// Moves all claims to a new incarnation of this session.
    pub(super) fn live_anew(&mut self, incarnation: u64, is_awaited: impl Fn(Token) -> bool) {
        let services = self.services.values_mut();
        services.for_each(|service| service.live_anew(incarnation, &is_awaited));
    }

    /// Removes a registration with all its claims.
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

    /// Removes a claim from the connection's index.
    pub(super) fn forget_declared(
        &mut self,
        connect_id: ConnectId,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) {
        let declaration = (register_id.clone(), data_info_id.clone());
        undeclare(&mut self.declared, connect_id, &declaration);
    }

    /// Removes a connection from the index, and returns its claims.
    pub(super) fn take_declared(
        &mut self,
        connect_id: ConnectId,
    ) -> impl Iterator<Item = (RegisterId, DataInfoId)> + use<> {
        let declared = self.declared.remove(&connect_id);
        declared.unwrap_or_default().into_iter()
    }

    /// Adds a new registration.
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

/// Checks that the connection may have one more claim.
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

/// Checks that the budget allows replacing `replaced` bytes with `bytes`.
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
