//! The invariants of the simulator, one function each. They draw no random numbers and change only
//! their own records, so they do not affect a run.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rollcall_core::data::datum::Datum;
use rollcall_core::limits;
use rollcall_core::session::ClosedBy;
use rollcall_protocol::model::names::Scope;

use super::client::{ClientPublisher, ClientSubscriber, SimClient, TextsByZone};
use super::connections::ReceivedPush;
use super::crashes::{self, CrashKind};
use super::thieves::client_register_id;
use super::{ConnectionKey, script};
use crate::world::nodes::{SERVICES, SimWorld};

/// The content of a service at one version: zone, text and client version, by registration id.
pub(super) type ServiceContent = BTreeMap<String, (String, String, i64)>;

/// The version and content of a service at its owner.
pub(super) struct OwnerState {
    version: i64,
    content: ServiceContent,
}

impl OwnerState {
    pub(super) fn of(datum: &Datum) -> Self {
        Self { version: datum.version().wire(), content: content_of(datum) }
    }
}

/// The content of every service at its owner, by version.
pub(super) struct OwnerHistory {
    history: Vec<BTreeMap<i64, ServiceContent>>,
    /// Registrations that their client unregistered, and whether the owner has dropped them since.
    unregistered: BTreeMap<String, bool>,
}

impl Default for OwnerHistory {
    fn default() -> Self {
        let nothing = BTreeMap::from([(1, ServiceContent::new())]);
        Self { history: vec![nothing; SERVICES], unregistered: BTreeMap::new() }
    }
}

impl OwnerHistory {
    /// Records the state of a service, which may be unchanged.
    pub(super) fn record(&mut self, service: usize, state: OwnerState) -> Result<(), String> {
        let OwnerState { version, content } = state;
        for (register_id, is_away) in &mut self.unregistered {
            let is_there = content.contains_key(register_id);

            if is_there && *is_away {
                return Err(format!("{register_id} is shown again after it was removed"));
            }
            *is_away = *is_away || !is_there && script::service(register_id) == service;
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

    /// The owner restarted with this version. Forgets later versions, which were never pushed or will
    /// be issued again.
    pub(super) fn restart(&mut self, service: usize, version: i64, loss: CrashKind) {
        // A power loss drops records in any order, so the last version may come back with different
        // content.
        let is_kept =
            |recorded: i64| recorded < version || recorded == version && loss == CrashKind::Process;
        self.history[service].retain(|&recorded, _| recorded == 1 || is_kept(recorded));
        self.unregistered.clear();
    }

    /// Notes a response to a client. If it confirms an unregistration, the publisher must never
    /// reappear.
    pub(super) fn on_response(&mut self, client: &SimClient, register_id: &str, version: i64) {
        let mut publishers = client.publishers.iter();
        let one = publishers.find(|one| one.register_id == register_id);
        if one.is_some_and(|one| !one.is_registered && one.version == version) {
            let is_away = !self.newest(script::service(register_id)).contains_key(register_id);
            self.unregistered.entry(register_id.to_owned()).or_insert(is_away);
        }
    }

    /// The number of earlier versions of a service. The initial version is number 0.
    pub(super) fn ordinal(&self, service: usize, version: i64) -> usize {
        self.history[service].range(..version).count()
    }

    /// Whether one of these versions of a service has had a registration.
    pub(super) fn has_had(&self, service: usize, register_id: &str, versions: Range<i64>) -> bool {
        !versions.is_empty()
            && self.history[service].range(versions).any(|(_, it)| it.contains_key(register_id))
    }

    fn newest(&self, service: usize) -> &ServiceContent {
        let newest = self.history[service].values().next_back();
        newest.expect("version 1 is always there")
    }
}

pub(super) fn content_of(datum: &Datum) -> ServiceContent {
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
pub(super) fn check_push(
    world: &mut SimWorld,
    key: ConnectionKey,
    push: &ReceivedPush,
) -> Result<(), String> {
    a_push_reaches_only_its_subscribers(world, key, push)?;
    a_push_never_goes_back(world, key, push)?;
    if world.churn.has_restarted {
        crashes::check_push(world, key, push)?;
    }
    a_push_shows_what_the_owner_had_at_its_version(world, push)
}

/// Checks the invariants that hold after every tick.
pub(super) fn check(world: &mut SimWorld) {
    if world.scenario.is_standalone
        && let Err(what) = the_owner_has_what_was_acknowledged(world)
    {
        world.report(what);
    }
}

/// Checks the invariants that hold once the world has been quiet for a while.
pub(super) fn check_quiet(world: &SimWorld) -> Result<(), String> {
    the_owners_hold_what_living_clients_publish(world)?;
    every_subscriber_holds_the_newest(world)
}

/// A push reaches only the connection that subscribed.
fn a_push_reaches_only_its_subscribers(
    world: &SimWorld,
    key: ConnectionKey,
    push: &ReceivedPush,
) -> Result<(), String> {
    let Some(connection) = world.churn.connections.get(&key) else {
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
    let connection = world.churn.connections.get_mut(&key).expect("checked before");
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
    let Some(content) = world.churn.history.history[push.service].get(&push.version) else {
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
    for client in &world.churn.clients {
        for one in client.publishers.iter().filter(|one| one.is_registered) {
            let Some((version, key)) = one.acknowledged else {
                continue;
            };
            let is_outdated = one.version > version && later_closed(world, key);
            if is_outdated || !is_protected(world, key) {
                continue;
            }
            let held = world.churn.history.newest(one.service).get(&one.register_id);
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
    let Some(connection) = world.churn.connections.get(&key) else {
        return false;
    };
    let mut others = world.churn.connections.values();
    others.any(|other| {
        let is_closed = matches!(other.ended, Some((by, _)) if by != ClosedBy::Server);
        other.client == connection.client && other.number > connection.number && is_closed
    })
}

fn is_protected(world: &SimWorld, key: ConnectionKey) -> bool {
    let Some(connection) = world.churn.connections.get(&key) else {
        return false;
    };
    // A later connection may have taken the publisher over and removed it when it closed.
    let mut others = world.churn.connections.values();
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
    for service in 0..world.ids.len() {
        let published: BTreeSet<(String, String)> = world
            .churn
            .clients
            .iter()
            .filter(|client| client.is_alive)
            .flat_map(|client| &client.publishers)
            .filter(|one| one.service == service)
            .map(|one: &ClientPublisher| (one.register_id.clone(), one.text.clone()))
            .collect();
        let held: BTreeSet<(String, String)> = world
            .churn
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
    let living = world.churn.clients.iter().filter(|client| client.is_alive);
    for one in living.flat_map(|client| &client.subscribers) {
        let ClientSubscriber { service, zone, scope, .. } = *one;
        let expected = part(world.churn.history.newest(service), Scope::as_str(scope), zone);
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
