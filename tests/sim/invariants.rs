//! The invariants of the simulator, one function each. They draw no random numbers and change only
//! their own records, so they do not affect a run.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_core::data::datum::Datum;
use rollcall_core::limits;
use rollcall_core::model::names::Scope;
use rollcall_core::session::ClosedBy;

use crate::client::{ClientPublisher, ClientSubscriber, SimClient, TextsByZone};
use crate::crashes::{self, CrashKind};
use crate::sockets::ReceivedPush;
use crate::thieves::client_register_id;
use crate::world::{ConnectionKey, SimWorld};

/// The content of a service at one version: zone, text and client version, by registration id.
pub(crate) type ServiceContent = BTreeMap<String, (String, String, i64)>;

/// The version and content of a service at its owner.
pub(crate) struct OwnerState {
    version: i64,
    content: ServiceContent,
}

impl OwnerState {
    pub(crate) fn of(datum: &Datum) -> Self {
        Self { version: datum.version().wire(), content: content_of(datum) }
    }
}

/// The content of every service at its owner, by version.
pub(crate) struct OwnerHistory {
    history: Vec<BTreeMap<i64, ServiceContent>>,
    /// Registrations that their client unregistered, and whether the owner has dropped them since.
    unregistered: BTreeMap<String, bool>,
}

impl OwnerHistory {
    pub(crate) fn new(services: usize) -> Self {
        let nothing = BTreeMap::from([(1, ServiceContent::new())]);
        Self { history: vec![nothing; services], unregistered: BTreeMap::new() }
    }

    /// Records the state of a service, which may be unchanged.
    pub(crate) fn record(&mut self, service: usize, state: OwnerState) -> Result<(), String> {
        let OwnerState { version, content } = state;
        for (register_id, is_away) in &mut self.unregistered {
            let is_there = content.contains_key(register_id);
            let is_its = register_id.contains(&format!("@{service}."));
            if is_there && *is_away {
                return Err(format!("{register_id} is shown again after it was removed"));
            }
            *is_away |= is_its && !is_there;
        }
        let history = &mut self.history[service];
        match history.get_mut(&version) {
            Some(recorded) if !visible_fields(recorded).eq(visible_fields(&content)) => {
                return Err(format!("two contents have version {version}"));
            }
            Some(recorded) => *recorded = content,
            None => {
                let newest = history.keys().next_back();
                if newest.is_some_and(|&newest| newest > version) {
                    return Err(format!("the owner went back to version {version}"));
                }
                history.insert(version, content);
            }
        }
        Ok(())
    }

    /// The owner restarted with this datum. Forgets later versions, which were never pushed or will
    /// be issued again.
    pub(crate) fn restart(&mut self, service: usize, datum: Option<&Datum>, loss: CrashKind) {
        let version = datum.map_or(1, |datum| datum.version().wire());
        // A power loss drops records in any order, so the last version may come back with different
        // content.
        let is_kept =
            |recorded: i64| recorded < version || recorded == version && loss == CrashKind::Process;
        self.history[service].retain(|&recorded, _| recorded == 1 || is_kept(recorded));
        self.unregistered.clear();
    }

    /// Notes a response to a client. If it confirms an unregistration, the publisher must never
    /// reappear.
    pub(crate) fn on_response(&mut self, client: &SimClient, register_id: &str, version: i64) {
        let mut publishers = client.publishers.iter();
        let one = publishers.find(|one| one.register_id == register_id);
        if one.is_some_and(|one| !one.is_registered && one.version == version) {
            self.unregistered.entry(register_id.to_owned()).or_insert(false);
        }
    }

    /// The number of earlier versions of a service. The initial version is number 0.
    pub(crate) fn ordinal(&self, service: usize, version: i64) -> usize {
        self.history[service].range(..version).count()
    }

    fn newest(&self, service: usize) -> &ServiceContent {
        let newest = self.history[service].values().next_back();
        newest.expect("version 1 is always there")
    }
}

pub(crate) fn content_of(datum: &Datum) -> ServiceContent {
    let publishers = datum.publishers().iter();
    publishers
        .map(|publisher| {
            let texts = publisher.boxes.texts().flatten();
            let text: String =
                texts.map(|text| text.to_str().expect("plain").into_owned()).collect();
            let held = (publisher.zone.to_string(), text, publisher.precedence.version);
            (client_register_id(&publisher.register_id), held)
        })
        .collect()
}

/// The fields of a content that subscribers see.
fn visible_fields(content: &ServiceContent) -> impl Iterator<Item = (&String, &String, &String)> {
    content.iter().map(|(id, (zone, text, _))| (id, zone, text))
}

/// The part of a content that a subscriber with this scope and zone sees.
fn part(content: &ServiceContent, scope: &str, zone: &str) -> TextsByZone {
    let mut zones = TextsByZone::new();
    for (publisher_zone, text, _) in content.values() {
        if scope != "zone" || publisher_zone == zone {
            let texts: &mut Vec<String> = zones.entry(publisher_zone.clone()).or_default();
            texts.push(text.clone());
        }
    }
    zones
}

/// Checks the invariants of a single push.
pub(crate) fn check_push(
    world: &mut SimWorld,
    key: ConnectionKey,
    push: &ReceivedPush,
) -> Result<(), String> {
    a_push_reaches_only_its_subscribers(world, key, push)?;
    a_push_never_goes_back(world, key, push)?;
    if world.restarts > 0 {
        crashes::check_push(world, key, push)?;
    }
    a_push_shows_what_the_owner_had_at_its_version(world, push)
}

/// Checks the invariants that hold after every tick.
pub(crate) fn check(world: &mut SimWorld) {
    if world.is_lossless()
        && let Err(what) = the_owner_has_what_was_acknowledged(world)
    {
        world.report_violation(what);
    }
}

/// Checks the invariants that hold once the world has been quiet for a while.
pub(crate) fn check_quiet(world: &SimWorld) -> Result<(), String> {
    the_owners_hold_what_living_clients_publish(world)?;
    every_subscriber_holds_the_newest(world)
}

/// A push reaches only the connection that subscribed.
fn a_push_reaches_only_its_subscribers(
    world: &SimWorld,
    key: ConnectionKey,
    push: &ReceivedPush,
) -> Result<(), String> {
    let Some(connection) = world.connections.get(&key) else {
        return Err(format!("{key:?} was pushed to and is not there"));
    };
    if push.register_ids.is_empty() {
        return Err(format!("{key:?} was pushed to for nobody"));
    }
    for register_id in &push.register_ids {
        let is_of_service = register_id.contains(&format!("@{}.", push.service));
        if !connection.requested.contains(register_id) || !is_of_service {
            return Err(format!("{key:?} was pushed what is meant for {register_id}"));
        }
    }
    Ok(())
}

/// A subscriber never sees a version go back.
fn a_push_never_goes_back(
    world: &mut SimWorld,
    key: ConnectionKey,
    push: &ReceivedPush,
) -> Result<(), String> {
    let connection = world.connections.get_mut(&key).expect("checked before");
    for register_id in &push.register_ids {
        let last = connection.pushed.insert(register_id.clone(), push.version);
        if last.is_some_and(|last| last > push.version) {
            return Err(format!(
                "{register_id} was pushed version {} after {last:?}",
                push.version
            ));
        }
    }
    Ok(())
}

/// Each push has exactly the owner's content at its version, so none is partial and pushes of one
/// version are equal.
fn a_push_shows_what_the_owner_had_at_its_version(
    world: &SimWorld,
    push: &ReceivedPush,
) -> Result<(), String> {
    let Some(content) = world.history.history[push.service].get(&push.version) else {
        return Err(format!("version {} was never given", push.version));
    };
    let expected = part(content, &push.scope, &push.zone);
    if expected != push.zones {
        return Err(format!(
            "version {} of service {} is {expected:?} and was pushed as {:?}",
            push.version, push.service, push.zones
        ));
    }
    Ok(())
}

/// An acknowledged publisher stays registered while its connection is open, and for the grace
/// period if the server closed it.
fn the_owner_has_what_was_acknowledged(world: &SimWorld) -> Result<(), String> {
    for client in &world.clients {
        for one in client.publishers.iter().filter(|one| one.is_registered) {
            let Some((version, key)) = one.acknowledged else {
                continue;
            };
            let is_outdated = one.version > version && later_closed(world, key);
            if is_outdated || !is_protected(world, key) {
                continue;
            }
            let held = world.history.newest(one.service).get(&one.register_id);
            if held.is_none_or(|&(_, _, held)| held < version) {
                return Err(format!(
                    "{} was acknowledged at version {version}, the owner has {held:?}",
                    one.register_id
                ));
            }
        }
    }
    Ok(())
}

/// Whether the client closed a later connection. That removes what it registered again there and
/// blocks older registrations.
fn later_closed(world: &SimWorld, key: ConnectionKey) -> bool {
    let Some(connection) = world.connections.get(&key) else {
        return false;
    };
    let mut others = world.connections.values();
    others.any(|other| {
        let is_closed = matches!(other.ended, Some((by, _)) if by != ClosedBy::Server);
        other.client == connection.client && other.number > connection.number && is_closed
    })
}

fn is_protected(world: &SimWorld, key: ConnectionKey) -> bool {
    let Some(connection) = world.connections.get(&key) else {
        return false;
    };
    // A later connection may have taken the publisher over and removed it when it closed.
    let mut others = world.connections.values();
    let is_last =
        !others.any(|other| other.client == connection.client && other.number > connection.number);
    match connection.ended {
        None => true,
        Some((ClosedBy::Server, at)) => is_last && world.now.monotonic.since(at) < limits::GRACE,
        Some(_) => false,
    }
}

/// The owners hold exactly what the live clients publish.
fn the_owners_hold_what_living_clients_publish(world: &SimWorld) -> Result<(), String> {
    for service in 0..world.services.len() {
        let published: BTreeSet<(String, String)> = world
            .clients
            .iter()
            .filter(|client| client.is_alive)
            .flat_map(|client| &client.publishers)
            .filter(|one| one.service == service)
            .map(|one: &ClientPublisher| (one.register_id.clone(), one.text.clone()))
            .collect();
        let held: BTreeSet<(String, String)> = world
            .history
            .newest(service)
            .iter()
            .map(|(id, (_, text, _))| (id.clone(), text.clone()))
            .collect();
        if published != held {
            return Err(format!(
                "service {service}: clients publish {published:?}, the owner has {held:?}"
            ));
        }
    }
    Ok(())
}

/// Every subscriber holds the latest list.
fn every_subscriber_holds_the_newest(world: &SimWorld) -> Result<(), String> {
    let living = world.clients.iter().filter(|client| client.is_alive);
    for one in living.flat_map(|client| &client.subscribers) {
        let ClientSubscriber { service, zone, scope, .. } = *one;
        let expected = part(world.history.newest(service), Scope::as_str(scope), zone);
        let held = one.held.as_ref().map(|(_, zones)| zones);
        if held != Some(&expected) {
            return Err(format!(
                "{} holds {:?}, the newest is {expected:?}",
                one.register_id, one.held
            ));
        }
    }
    Ok(())
}
