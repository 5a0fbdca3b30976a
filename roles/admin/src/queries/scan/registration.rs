//! Turns the rows of the cores into the registrations that searches return.

use rollcall_base::admin_api::services::{InstanceState, Registration, RegistrationKind};
use rollcall_base::http::params::canonical;
use rollcall_core::query::{PublisherRow, RegistrationRow, SharedPublisher};
use rollcall_meta_core::MetaState;
use rollcall_meta_core::overrides::effective_instances;
use rollcall_protocol::model::names::DataInfoId;

use crate::node::AdminNode;

pub(super) fn from_row(kind: RegistrationKind, row: &RegistrationRow) -> Registration {
    let id = &row.data_info_id;
    Registration {
        kind,
        service: id.data_id().to_owned(),
        instance_id: id.instance_id().to_owned(),
        group: id.group().to_owned(),
        client: canonical(row.address).to_string(),
        app: row.app.as_deref().map(str::to_owned),
        zone: row.zone.as_deref().map(str::to_owned),
        node: None,
        values: Vec::new(),
        instances: Vec::new(),
        scope: None,
    }
}

pub(super) fn from_publisher(settings: &MetaState, shared: SharedPublisher) -> Registration {
    let all = effective_instances(settings, &shared.data_info_id, &shared.publisher);
    let states = all.map(|it| InstanceState {
        address: it.address.to_string(),
        enabled: it.instance.enabled,
        healthy: it.instance.healthy,
        overridden: it.is_overridden,
    });
    let marked = states.filter(|it| it.overridden || !it.enabled || !it.healthy);
    let instances = marked.collect();
    let row = PublisherRow::from(shared);
    Registration {
        values: row.boxes,
        instances,
        ..from_row(RegistrationKind::Publisher, &row.registration)
    }
}

/// The node that serves a lease or a persistent instance of a service. A standalone node has no name.
pub(crate) fn owner_name(node: &dyn AdminNode, service: &DataInfoId) -> Option<String> {
    let (_, row) = node.slot_of(service)?;
    node.cluster()?.name_of(row.owner).map(ToString::to_string)
}

/// About the size of a registration's texts.
pub(crate) fn text_bytes(registration: &Registration) -> usize {
    let names = [&registration.service, &registration.instance_id, &registration.group];
    let texts = names.into_iter().chain(&registration.app).chain(&registration.zone);
    texts.chain(&registration.values).map(String::len).sum()
}
