//! What is set of a service as a whole, whoever serves it. It is stored with what operators set, as persistent instances are.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::names::DataInfoId;

use super::GROUPED;

/// The group of all of them among the stored values.
const STORED: &str = "NACOS_SERVICE";

/// The settings of one service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// From 0 to 1: if no greater part of its instances is healthy, all are told as healthy. The few that are left would break down under the
    /// calls of everybody.
    pub protect_threshold: f64,
    /// What else its clients want to know.
    pub metadata: BTreeMap<String, String>,
    /// How persistent instances are looked at, by cluster; by their port where nothing is said.
    pub checks: BTreeMap<String, Check>,
}

/// How it is found out whether an instance lives (`healthChecker` in the words of clients).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "UPPERCASE")]
pub enum Check {
    /// Somebody takes connections at its port.
    #[default]
    Tcp,
    /// This path is answered with 200 there.
    Http {
        /// Begins with a slash.
        path: String,
    },
    /// Not at all: it is as its client says.
    None,
}

impl Settings {
    /// Where those of a service are stored.
    pub fn id(service: &DataInfoId) -> DataInfoId {
        let name = format!("{}{GROUPED}{}", service.group(), service.data_id());
        DataInfoId::new(&name, service.instance_id(), STORED)
    }

    /// The service whose settings are stored there, if any are.
    pub fn service(id: &DataInfoId) -> Option<DataInfoId> {
        let name = (id.group() == STORED).then(|| id.data_id())?;
        let (group, name) = name.split_once(GROUPED)?;
        Some(DataInfoId::new(name, id.instance_id(), group))
    }

    /// What is stored.
    pub fn value(&self) -> Arc<str> {
        serde_json::to_string(self)
            .expect("texts and numbers")
            .into()
    }
}
