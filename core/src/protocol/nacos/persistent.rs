//! Instances that stay until somebody takes them back. Nobody keeps them alive, so they are stored with what operators set: durable, the same on all
//! nodes, and in their backups.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::names::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId};

use super::{GROUPED, Instance, PUBLIC, Service};

/// The group of all of them among the stored values.
const STORED: &str = "NACOS_PERSISTENT";

/// One that is stored.
#[derive(Clone, Debug, PartialEq)]
pub struct Persistent {
    /// Of which service.
    pub service: Service,
    /// As it was registered.
    pub instance: Instance,
}

/// The value; the rest is in its id.
#[derive(Serialize, Deserialize)]
struct Stored {
    group: String,
    service: String,
    instance: String,
}

impl Persistent {
    /// Whether a stored value may be one.
    pub fn is_stored_as(id: &DataInfoId) -> bool {
        id.group() == STORED
    }

    /// Where it is stored: one for each service, host, port and cluster.
    pub fn id(&self) -> DataInfoId {
        let Service {
            namespace,
            group,
            name,
        } = &self.service;
        let Instance {
            ip, port, cluster, ..
        } = &self.instance;
        // Each has a word for what is usual, and may be left out.
        let namespace = if namespace == PUBLIC { "" } else { namespace };
        let group = if group.is_empty() {
            DEFAULT_GROUP
        } else {
            group
        };
        let name = format!("{ip}#{port}#{cluster}#{group}{GROUPED}{name}");
        DataInfoId::new(&name, namespace, STORED)
    }

    /// What is stored there.
    pub fn value(&self) -> Arc<str> {
        let stored = Stored {
            group: self.service.group.clone(),
            service: self.service.name.clone(),
            instance: self.instance.to_string(),
        };
        serde_json::to_string(&stored).expect("texts").into()
    }

    /// What was stored; nothing if it is none.
    pub fn stored(id: &DataInfoId, value: &str) -> Option<Self> {
        let stored: Stored = serde_json::from_str(value)
            .ok()
            .filter(|_| Self::is_stored_as(id))?;
        let namespace = match id.instance_id() {
            DEFAULT_INSTANCE_ID => "",
            namespace => namespace,
        };
        Some(Self {
            service: Service {
                namespace: namespace.to_owned(),
                group: stored.group,
                name: stored.service,
            },
            instance: Instance::parse(&stored.instance)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_stored_once_however_its_service_is_written() {
        let id = |namespace: &str, group: &str| {
            let service = Service {
                namespace: namespace.to_owned(),
                group: group.to_owned(),
                name: "shop".to_owned(),
            };
            let instance = Instance::parse("10.0.0.7:80").expect("one");
            Persistent { service, instance }.id()
        };

        assert_eq!(id("public", "DEFAULT_GROUP"), id("", ""));
        assert_ne!(id("", "G"), id("", ""));
    }

    #[test]
    fn what_is_stored_comes_back_whole() {
        for namespace in ["", "dev"] {
            let persistent = Persistent {
                service: Service {
                    namespace: namespace.to_owned(),
                    group: "G".to_owned(),
                    name: "a#b@@c".to_owned(),
                },
                instance: Instance::parse("10.0.0.7:80?nacos.ephemeral=false&a=b").expect("one"),
            };

            let (id, value) = (persistent.id(), persistent.value());

            assert_eq!(Persistent::stored(&id, &value), Some(persistent));
            assert_eq!(Persistent::stored(&id, "{}"), None);
            let other = DataInfoId::new("x", "", "");
            assert_eq!(Persistent::stored(&other, &value), None);
        }
    }
}
