//! Instance overrides: the changes that an operator or a provider's key makes to a registered
//! instance.
//!
//! An override is an ordinary stored value, one per service and address. Publishers stay as they
//! were sent, and a session applies the overrides when it encodes a list.
//!
//! ```text
//! request ──► Override::changed ──┐
//!                                 ├─► stored value ──► ServiceOverrides ──► lists
//! OverrideEnds ─► Override::ended ┘
//! ```

mod change;
mod effective;
mod ending;
mod ends;
mod record;
mod service;
#[cfg(test)]
mod tests;

pub use change::{OverrideChange, OverrideRefusal};
pub use effective::{EffectiveInstance, effective_instances, listed_instances};
pub use ending::{EndReason, Ending};
pub use ends::OverrideEnds;
pub use record::{Author, Entry, Override, Registration, Scope};
pub use service::ServiceOverrides;

use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;

use super::{MetaCommand, MetaState};

/// The group under which overrides are stored in the admin settings.
const STORE_GROUP: &str = "INSTANCE_OVERRIDE";

/// Returns the id under which an override is stored: `address#group@@service`.
pub fn id(service: &DataInfoId, address: &InstanceAddress) -> DataInfoId {
    let group = service.group().replace('%', "%25").replace('@', "%40");
    let name = format!("{address}#{group}@@{}", service.data_id());
    DataInfoId::new(&name, service.instance_id(), STORE_GROUP)
}

/// Returns whether a stored value's id is in the group of overrides.
pub fn is_override_id(id: &DataInfoId) -> bool {
    id.group() == STORE_GROUP
}

/// The inverse of [`id`].
pub fn target(stored: &DataInfoId) -> Option<(DataInfoId, InstanceAddress)> {
    let name = is_override_id(stored).then(|| stored.data_id())?;
    let (address, name) = name.split_once('#')?;
    let (group, name) = name.split_once("@@")?;
    let group = group.replace("%40", "@").replace("%25", "%");
    let service = DataInfoId::new(name, stored.instance_id(), &group);
    let address = InstanceAddress::of_text(address)?;
    (id(&service, &address) == *stored).then_some((service, address))
}

/// The ids of all overrides, by service name and address.
pub fn sorted_ids(settings: &MetaState) -> &[DataInfoId] {
    settings.listing_of(STORE_GROUP, || {
        let valid = settings.values_in(STORE_GROUP).filter_map(|(id, value)| {
            let (service, address) = target(id)?;
            Override::parse(value).map(|_| (service.to_string(), address, id))
        });
        let mut all = Vec::from_iter(valid);
        all.sort_unstable();
        all.into_iter().map(|(.., id)| id.clone()).collect()
    })
}

/// Returns the service, the address and the override that are stored under an id.
pub fn find(
    settings: &MetaState,
    id: &DataInfoId,
) -> Option<(DataInfoId, InstanceAddress, Override)> {
    let (service, address) = target(id)?;
    Some((service, address, Override::parse(settings.value(id)?)?))
}

/// Returns the command that stores `next` under `id`, or `None` if it is stored already. The
/// command is refused if another one changes the value first.
pub fn store_command(
    settings: &MetaState,
    id: &DataInfoId,
    next: &Override,
) -> Option<MetaCommand> {
    if *next == Override::load(settings, id) {
        return None;
    }
    let data_info_id = id.clone();
    let version = settings.provided(id).map_or(0, |stored| stored.version);
    Some(if next.is_empty() {
        MetaCommand::Remove { data_info_id, version }
    } else {
        MetaCommand::Put { data_info_id, version: version.saturating_add(1), value: next.value() }
    })
}
