//! A registration as searches return it, and as `rollcall show` and `who` print it.

use rollcall_core::meta::MetaState;
use rollcall_core::meta::overrides::effective_instances;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::query::{PublisherRow, RegistrationRow, SharedPublisher};
use serde::{Deserialize, Serialize};

use crate::http::params::canonical;

/// A publisher, subscriber or watcher. It has no id, because an id is enough to cancel it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Registration {
    #[serde(rename = "type")]
    pub(crate) kind: RegistrationKind,
    pub(crate) service: String,
    pub(crate) instance_id: String,
    pub(crate) group: String,
    /// The address from which it was registered.
    pub(crate) client: String,
    pub(crate) app: Option<String>,
    pub(crate) zone: Option<String>,
    /// The node that holds it for its client. A publisher in a grace period may have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<String>,
    /// The published strings.
    pub(crate) values: Vec<String>,
    /// The instances among them that are offline, unhealthy or overridden.
    pub(crate) instances: Vec<InstanceState>,
    /// The scope of a subscriber.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) scope: Option<String>,
}

/// What a client has registered as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RegistrationKind {
    Publisher,
    Subscriber,
    Watcher,
}

/// How an instance differs from an ordinary one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InstanceState {
    pub(crate) address: String,
    pub(crate) enabled: bool,
    pub(crate) healthy: bool,
    pub(crate) overridden: bool,
}

/// The response of `/api/registrations`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct RegistrationList {
    pub(crate) registrations: Vec<Registration>,
    /// The nodes whose registrations may be missing.
    pub(crate) silent: Vec<String>,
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
    pub(crate) fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.service, &self.instance_id, &self.group)
    }

    /// About the size of its texts.
    pub(in crate::admin) fn bytes(&self) -> usize {
        let names = [&self.service, &self.instance_id, &self.group];
        let texts = names.into_iter().chain(&self.app).chain(&self.zone);
        texts.chain(&self.values).map(String::len).sum()
    }
}
