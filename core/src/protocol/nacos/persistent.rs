//! The stored form of persistent instances.
//!
//! No client keeps them alive, so they are stored in the meta state with the operators' settings:
//! durable, the same on all nodes, and included in backups.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::names::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId};

use super::{GROUP_SEPARATOR, Instance, NacosService, PUBLIC_NAMESPACE};

/// The group of persistent instances among the stored values.
const STORAGE_GROUP: &str = "NACOS_PERSISTENT";

/// An instance that stays registered until it is deregistered.
#[derive(Clone, Debug, PartialEq)]
pub struct PersistentInstance {
    /// The service that it belongs to.
    pub service: NacosService,
    /// The instance as it was registered.
    pub instance: Instance,
}

/// The stored value. The namespace is part of the id.
#[derive(Serialize, Deserialize)]
struct StoredInstance {
    group: String,
    service: String,
    instance: String,
}

impl PersistentInstance {
    /// Whether `id` is in the group of persistent instances.
    pub fn is_stored_as(id: &DataInfoId) -> bool {
        id.group() == STORAGE_GROUP
    }

    /// The id under which it is stored, unique per service, host, port and cluster.
    pub fn id(&self) -> DataInfoId {
        let NacosService {
            namespace,
            group,
            name,
        } = &self.service;
        let Instance {
            ip, port, cluster, ..
        } = &self.instance;
        // The default namespace and group can be named or omitted. Both must give the same id.
        let namespace = if namespace == PUBLIC_NAMESPACE {
            ""
        } else {
            namespace
        };
        let group = if group.is_empty() {
            DEFAULT_GROUP
        } else {
            group
        };
        let name = format!("{ip}#{port}#{cluster}#{group}{GROUP_SEPARATOR}{name}");
        DataInfoId::new(&name, namespace, STORAGE_GROUP)
    }

    /// The value to store.
    pub fn value(&self) -> Arc<str> {
        let stored = StoredInstance {
            group: self.service.group.clone(),
            service: self.service.name.clone(),
            instance: self.instance.to_string(),
        };
        serde_json::to_string(&stored)
            .expect("strings always serialize to JSON")
            .into()
    }

    /// Decodes a stored value. Returns `None` if it is not a persistent instance.
    pub fn from_stored(id: &DataInfoId, value: &str) -> Option<Self> {
        let stored: StoredInstance = serde_json::from_str(value)
            .ok()
            .filter(|_| Self::is_stored_as(id))?;
        let namespace = match id.instance_id() {
            DEFAULT_INSTANCE_ID => "",
            namespace => namespace,
        };
        Some(Self {
            service: NacosService {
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
            let service = NacosService {
                namespace: namespace.to_owned(),
                group: group.to_owned(),
                name: "shop".to_owned(),
            };
            let instance = Instance::parse("10.0.0.7:80").expect("one");
            PersistentInstance { service, instance }.id()
        };

        assert_eq!(id("public", "DEFAULT_GROUP"), id("", ""));
        assert_ne!(id("", "G"), id("", ""));
    }

    #[test]
    fn a_stored_instance_round_trips() {
        for namespace in ["", "dev"] {
            let persistent = PersistentInstance {
                service: NacosService {
                    namespace: namespace.to_owned(),
                    group: "G".to_owned(),
                    name: "a#b@@c".to_owned(),
                },
                instance: Instance::parse("10.0.0.7:80?nacos.ephemeral=false&a=b").expect("one"),
            };

            let (id, value) = (persistent.id(), persistent.value());

            assert_eq!(
                PersistentInstance::from_stored(&id, &value),
                Some(persistent)
            );
            assert_eq!(PersistentInstance::from_stored(&id, "{}"), None);
            let other = DataInfoId::new("x", "", "");
            assert_eq!(PersistentInstance::from_stored(&other, &value), None);
        }
    }
}
