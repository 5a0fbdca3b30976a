//! Changes instance overrides, for the admin API and for the client protocols alike.
//!
//! Any node can do it. It asks the owner of the service who has registered the address, decides
//! with [`Override::changed`], and stores the result unless another change came first.

mod listing;
mod remote;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::rc::Rc;

use rollcall_cluster::history::Cause;
use rollcall_core::access::{Caller, Principal, Protocol};
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::auth::AccessKey;
use rollcall_meta_core::overrides::{
    self, Author, EffectiveInstance, Ending, Override, OverrideChange, OverrideRefusal,
};
use rollcall_meta_core::{MetaCommand, MetaState, RegistrationSide};
use rollcall_protocol::instance_text::{Edits, InstanceAddress};
use rollcall_protocol::message;
use rollcall_protocol::message::ToMessage;
use rollcall_protocol::model::names::{DataInfoId, OwnerTag};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::audit::audit_change;
use super::history::OverrideNote;
use super::settings;
use crate::node::AdminNode;
use listing::Occupancy;

pub use listing::{answer, has_room, publishers};

/// The action under which changes outside the admin API appear in the audit log.
const AUDIT_ACTION: &str = "instance override";

/// Changes an override, and returns whether that changed anything. A caller that is no operator
/// must be allowed to publish the service. `who` names it in the history.
pub async fn change(
    shared: &Rc<dyn AdminNode>,
    caller: &Caller,
    who: &str,
    service: &DataInfoId,
    address: &InstanceAddress,
    change: &OverrideChange,
) -> Result<bool, Refusal> {
    let node = &**shared;
    change.validate().map_err(refusal)?;
    let added = Edits { metadata: change.metadata.clone(), ..Edits::default() };
    let added_bytes = added.metadata_bytes();
    let mut occupancy = listing::occupancy(node, service, address, added_bytes).await?;
    let is_vacant = occupancy.registrations.is_empty();
    let for_remote = match is_vacant {
        true => remote::adapt(node, caller, service, address, change).await.map_err(refusal)?,
        false => None,
    };
    // As in Nacos, a change may precede its instance, but not its service.
    let is_early = change.may_precede && is_vacant;
    let change = &match for_remote {
        Some(change) => change,
        None => OverrideChange {
            may_precede: is_early && listing::is_known(node, service).await?,
            ..change.clone()
        },
    };
    if change.may_precede && added_bytes > 0 {
        occupancy.has_room &= has_room(node, service, added_bytes).await;
    }
    let id = overrides::id(service, address);
    let decide = |settings: &MetaState| decide(settings, caller, service, &id, change, &occupancy);
    // The note needs the override as it was just before the change.
    let writes = matches!(decide(&node.meta()), Ok(Some(_)));
    if !writes {
        let caught_up = settings::catch_up(node).await;
        caught_up.map_err(|error| Refusal::new(RefusalKind::Unavailable, error))?;
        if decide(&node.meta()).inspect_err(|it| count_refusal(node, it))?.is_none() {
            return Ok(false);
        }
    }
    let note = OverrideNote::begin(node, service, address, change).await;
    let has_changed = commit(node, decide).await?;
    if let Some(note) = note.filter(|_| has_changed) {
        let cause = if caller.is_operator { Cause::Operator } else { Cause::Client };
        record(shared, note.made_by(cause, who), service, address);
    }
    Ok(has_changed)
}

/// Adds a committed change to the history, without delaying its response.
fn record(
    node: &Rc<dyn AdminNode>,
    note: OverrideNote,
    service: &DataInfoId,
    address: &InstanceAddress,
) {
    let (node, service, address) = (Rc::clone(node), service.clone(), address.clone());
    rt::spawn(async move {
        let listed = publishers(&*node, &service, Some(&address));
        let listed = rt::timeout(limits::HISTORY_VERSION_TIMEOUT, listed).await;
        let mut listed = listed.into_iter().flatten().flatten();
        let publisher = listed.find(|it| address.count_in(it) > 0);
        let app = publisher.map(|it| it.app.to_string());
        note.finish(&*node, app.unwrap_or_default()).await;
    });
}

/// Changes an override for a client of the Nacos or `/v1` API, and audits that.
pub async fn change_for_client(
    node: &Rc<dyn AdminNode>,
    caller: &Caller,
    service: &DataInfoId,
    address: &InstanceAddress,
    requested: &OverrideChange,
) -> Result<(), Refusal> {
    check_client(&node.meta(), caller.peer.ip())?;
    let who = match &caller.principal {
        Some(principal) => format!("key {}", principal.name),
        None => author(caller).to_string(),
    };
    let by = format!("{who} from {}", caller.peer.ip());
    let result = change(node, caller, &by, service, address, requested).await;
    // The front end logs other refusals, with a rate limit. After this one the outcome is unknown.
    let failure = result.as_ref().err();
    let unknown = failure.filter(|it| it.kind == RefusalKind::Unavailable);
    if matches!(result, Ok(true)) || unknown.is_some() {
        let params = format!("{}&{requested}", describe(service, address));
        let who = format!("{who} over {}", caller.protocol.as_str());
        let why = unknown.map(|it| &it.message);
        audit_change(AUDIT_ACTION, &params, &who, Some(caller), why);
    }
    result.map(drop)
}

/// Removes what is left of an override that has ended, and audits that.
pub async fn end(node: &Rc<dyn AdminNode>, ending: &Ending) {
    let id = overrides::id(&ending.service, &ending.address);
    let decide = |settings: &MetaState| {
        let next = Override::load(settings, &id).ended(ending);
        Ok(overrides::store_command(settings, &id, &next))
    };
    let (service, address) = (&ending.service, &ending.address);
    let lift = OverrideChange { lift: true, ..OverrideChange::default() };
    let note = OverrideNote::begin(&**node, service, address, &lift).await;
    // After a failure, the core requests it again.
    if matches!(commit(&**node, decide).await, Ok(true)) {
        if let Some(note) = note {
            record(node, note.ending(ending.reason.to_message().into()), service, address);
        }
        let target = describe(service, address);
        let params = format!("{target}&lift=true&reason={}", ending.reason.to_message());
        audit_change(AUDIT_ACTION, &params, "automatic", None, None);
    }
}

/// The instances of a service, or those at one address, including the disabled ones.
pub async fn instances_of(
    node: &dyn AdminNode,
    service: &DataInfoId,
    address: Option<&InstanceAddress>,
) -> Result<Vec<EffectiveInstance>, Refusal> {
    let publishers = publishers(node, service, address).await?;
    let settings = node.meta();
    let instances = publishers.iter();
    let instances = instances.flat_map(|it| overrides::effective_instances(&settings, service, it));
    let (mut selected, mut bytes) = (Vec::new(), 0);
    for instance in instances.filter(|it| address.is_none_or(|address| it.address == *address)) {
        bytes += size_of::<EffectiveInstance>() + instance.value.len();
        if bytes > limits::INSTANCE_LISTING_BYTES_MAX {
            let limit = limits::INSTANCE_LISTING_BYTES_MAX;
            let message = message!(
                "instances_too_large_to_list",
                "the instances exceed the limit of {limit} bytes for a listing",
                limit
            );
            return Err(Refusal::new(RefusalKind::TooLarge, message));
        }
        selected.push(instance);
    }
    Ok(selected)
}

/// The command that carries out a change, or `None` if the override is as requested.
fn decide(
    settings: &MetaState,
    caller: &Caller,
    service: &DataInfoId,
    id: &DataInfoId,
    change: &OverrideChange,
    occupancy: &Occupancy,
) -> Result<Option<MetaCommand>, Refusal> {
    let stored = Override::load(settings, id);
    let team = team(settings, caller, service);
    let next = stored.changed_in_team(&author(caller), &team, change, &occupancy.registrations);
    let next = next.map_err(refusal)?;
    if !occupancy.has_room && next.metadata_bytes() > stored.metadata_bytes() {
        let message = message!(
            "override_list_too_large",
            "with this metadata, the list of the service would exceed its size limit; see [session] list_bytes_max"
        );
        return Err(Refusal::new(RefusalKind::TooLarge, message));
    }
    let command = overrides::store_command(settings, id, &next);
    // Clients that have filled their share must not keep an operator from taking one offline.
    let is_exempt = caller.is_operator && caller.protocol == Protocol::Admin || change.lift;
    if let Some(MetaCommand::Put { value, .. }) = command.as_ref().filter(|_| !is_exempt) {
        let room = if change.enabled == Some(false) {
            settings.check_offline_room(id, value.len())
        } else {
            settings.check_client_room(id, value.len())
        };
        room.map_err(|full| Refusal::new(RefusalKind::TooLarge, full))?;
    }
    Ok(command)
}

/// Returns whether a command was committed.
async fn commit(
    node: &dyn AdminNode,
    decide: impl Fn(&MetaState) -> Result<Option<MetaCommand>, Refusal>,
) -> Result<bool, Refusal> {
    let updated = settings::update(node, |state| decide(state).map(Into::into)).await;
    let decided = updated.map_err(|error| error.to_refusal(RefusalKind::TooLarge))?;
    decided.inspect_err(|it| count_refusal(node, it))
}

fn count_refusal(node: &dyn AdminNode, refusal: &Refusal) {
    if refusal.kind == RefusalKind::TooLarge {
        node.on_setting_refused();
    }
}

/// Refuses a client that an operator has disabled.
pub fn check_client(settings: &MetaState, client: IpAddr) -> Result<(), Refusal> {
    let side = RegistrationSide::Publisher;
    if settings.is_blacklisted(side, client) || settings.is_client_off(side, client, "") {
        let message = message!(
            "publishing_disabled_from",
            "an operator has disabled publishing from {client}",
            client
        );
        return Err(Refusal::new(RefusalKind::Denied, message));
    }
    Ok(())
}

/// The other keys whose instances of a service the caller may change.
fn team(settings: &MetaState, caller: &Caller, service: &DataInfoId) -> BTreeSet<OwnerTag> {
    let Some(Principal { name, generation, .. }) = &caller.principal else {
        return BTreeSet::new();
    };
    // A connection can outlast its key, and another key can then have the name.
    match AccessKey::find(settings, name) {
        Some(key) if generation.is_none_or(|it| key.has_generation(it)) => {
            settings.roles().team_of(name, service)
        }
        _ => BTreeSet::new(),
    }
}

fn author(caller: &Caller) -> Author {
    match &caller.principal {
        _ if caller.is_operator => Author::Operator,
        Some(principal) => {
            Author::Key { name: principal.name.clone(), generation: principal.generation }
        }
        None => Author::Anonymous,
    }
}

fn describe(service: &DataInfoId, address: &InstanceAddress) -> String {
    let (name, group, tenant) = (service.data_id(), service.group(), service.instance_id());
    format!("address={address}&service={name}&group={group}&instanceId={tenant}")
}

fn refusal(why: OverrideRefusal) -> Refusal {
    let kind = match why {
        OverrideRefusal::InvalidWeight | OverrideRefusal::NothingToPin => RefusalKind::Malformed,
        OverrideRefusal::NoInstance => RefusalKind::NotFound,
        OverrideRefusal::OtherOwner | OverrideRefusal::Pinned => RefusalKind::Denied,
        OverrideRefusal::MetadataTooLarge(_) | OverrideRefusal::TooManyOwners => {
            RefusalKind::TooLarge
        }
    };
    Refusal::new(kind, why)
}
