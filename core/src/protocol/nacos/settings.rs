//! The settings of a Nacos service, independent of its instances. Like persistent instances, they
//! are stored in the meta state.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::names::DataInfoId;

use super::GROUP_SEPARATOR;

/// The group of service settings among the stored values.
const STORAGE_GROUP: &str = "NACOS_SERVICE";

/// The settings of one service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceSettings {
    /// From 0 to 1. If the healthy share of instances is at or below it, all are reported as
    /// healthy, because the few healthy ones would collapse under the full load.
    pub protect_threshold: f64,
    /// Application-defined keys and values.
    pub metadata: BTreeMap<String, String>,
    /// The health checks of persistent instances, by cluster. The default is a TCP check.
    pub checks: BTreeMap<String, InstanceCheck>,
}

/// A health check, which Nacos clients call `healthChecker`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "UPPERCASE")]
pub enum InstanceCheck {
    /// The instance's port accepts connections.
    #[default]
    Tcp,
    /// A request for `path` returns status 200.
    Http {
        /// The path, starting with a slash.
        path: String,
    },
    /// No check: the instance has the health that its client set.
    None,
}

impl ServiceSettings {
    /// The id under which the settings of a service are stored.
    pub fn id(service: &DataInfoId) -> DataInfoId {
        let name = format!("{}{GROUP_SEPARATOR}{}", service.group(), service.data_id());
        DataInfoId::new(&name, service.instance_id(), STORAGE_GROUP)
    }

    /// The service whose settings are stored under `id`, if it is such an id.
    pub fn service(id: &DataInfoId) -> Option<DataInfoId> {
        let name = (id.group() == STORAGE_GROUP).then(|| id.data_id())?;
        let (group, name) = name.split_once(GROUP_SEPARATOR)?;
        Some(DataInfoId::new(name, id.instance_id(), group))
    }

    /// The value to store.
    pub fn value(&self) -> Arc<str> {
        serde_json::to_string(self)
            .expect("strings and numbers always serialize to JSON")
            .into()
    }
}
