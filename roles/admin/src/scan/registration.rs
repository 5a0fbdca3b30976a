//! A registration as searches return it, and as `rollcall show` and `who` print it.

use rollcall_base::http::params::canonical;
use rollcall_core::meta::MetaState;
use rollcall_core::meta::overrides::effective_instances;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::query::{PublisherRow, RegistrationRow, SharedPublisher};
use serde::{Deserialize, Serialize};

/// A publisher, subscriber or watcher. It has no id, because an id is enough to cancel it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Registration {
    /// What the client has registered as.
    #[serde(rename = "type")]
    pub kind: RegistrationKind,
    /// The name of the service.
    pub service: String,
    /// The instance id, which is the service's namespace.
    pub instance_id: String,
    /// The group of the service.
    pub group: String,
    /// The address from which it was registered.
    pub client: String,
    /// The client's application, if known.
    pub app: Option<String>,
    /// The client's zone, if known.
    pub zone: Option<String>,
    /// The node that holds it for its client. A publisher in a grace period may have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The published strings.
    pub values: Vec<String>,
    /// The instances among them that are offline, unhealthy or overridden.
    pub instances: Vec<InstanceState>,
    /// The scope of a subscriber.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
}

/// What a client has registered as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RegistrationKind {
    /// Provides the service.
    Publisher,
    /// Receives the service's list.
    Subscriber,
    /// Receives a stored value.
    Watcher,
}

/// How an instance differs from an ordinary one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceState {
    /// The address of the instance.
    pub address: String,
    /// False if the instance is disabled.
    pub enabled: bool,
    /// False if the instance is unhealthy.
    pub healthy: bool,
    pub(crate) overridden: bool,
}

/// The response of `/api/registrations`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RegistrationList {
    /// The registrations that match the query.
    pub registrations: Vec<Registration>,
    /// The nodes whose registrations may be missing.
    pub silent: Vec<String>,
}

impl Registration {
    pub(super) fn new(kind: RegistrationKind, row: &RegistrationRow) -> Self {
        let id = &row.data_info_id;
        Self {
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

    pub(super) fn of_publisher(settings: &MetaState, shared: SharedPublisher) -> Self {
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
        Self {
            values: row.boxes,
            instances,
            ..Self::new(RegistrationKind::Publisher, &row.registration)
        }
    }

    /// Its service.
    pub fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.service, &self.instance_id, &self.group)
    }

    /// About the size of its texts.
    pub(crate) fn bytes(&self) -> usize {
        let names = [&self.service, &self.instance_id, &self.group];
        let texts = names.into_iter().chain(&self.app).chain(&self.zone);
        texts.chain(&self.values).map(String::len).sum()
    }
}
