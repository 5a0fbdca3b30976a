//! What is set of a service as a whole, whoever serves it. It is stored with what operators set, as persistent instances are.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::meta::MetaState;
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

    /// What is set of a service; as usual where nothing is.
    pub fn of(service: &DataInfoId, operators: &MetaState) -> Self {
        let stored = operators.provided(&Self::id(service));
        let stored = stored.and_then(|stored| stored.value.as_deref());
        let settings = stored.and_then(|stored| serde_json::from_str(stored).ok());
        settings.unwrap_or_default()
    }

    /// What is stored.
    pub fn value(&self) -> Arc<str> {
        serde_json::to_string(self)
            .expect("texts and numbers")
            .into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::MetaCommand;

    #[test]
    fn settings_come_back_as_they_were_stored_and_know_their_service() {
        let service = DataInfoId::new("a@@b", "dev", "G");
        let settings = Settings {
            protect_threshold: 0.5,
            metadata: BTreeMap::from([("a".to_owned(), "b".to_owned())]),
            checks: BTreeMap::from([(
                "EAST".to_owned(),
                Check::Http {
                    path: "/health".to_owned(),
                },
            )]),
        };
        let mut operators = MetaState::default();
        assert_eq!(Settings::of(&service, &operators), Settings::default());

        let put = MetaCommand::Put {
            data_info_id: Settings::id(&service),
            version: 1,
            value: settings.value(),
        };
        operators.apply(put).expect("there is room");

        assert_eq!(Settings::of(&service, &operators), settings);
        let id = Settings::id(&service);
        assert_eq!(Settings::service(&id), Some(service.clone()));
        assert_eq!(Settings::service(&service), None);
    }
}
