//! The stored form of persistent instances.
//!
//! No client keeps them alive, so they are stored in the meta state with the operators' settings:
//! durable, the same on all nodes, and included in backups.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::model::names::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId};

use super::{GROUP_SEPARATOR, Instance, NacosService, PUBLIC_NAMESPACE};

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
struct StoredInstance<A> {
    group: String,
    service: String,
    instance: String,
    /// Older releases neither write nor read it.
    #[serde(skip_serializing_if = "Option::is_none")]
    author: Option<A>,
}

impl PersistentInstance {
    /// The group of persistent instances among the stored values.
    pub const STORAGE_GROUP: &str = "NACOS_PERSISTENT";

    /// Whether both have the same service, host, port and cluster.
    pub fn is_at_same_address(&self, other: &Self) -> bool {
        let (own, theirs) = (&self.instance, &other.instance);
        (&own.ip, own.port, &own.cluster) == (&theirs.ip, theirs.port, &theirs.cluster)
            && self.service.id() == other.service.id()
    }

    /// One of the ids for its service, host, port and cluster. Older releases use only number 0.
    pub fn id(&self, number: usize) -> DataInfoId {
        let NacosService { namespace, group, name } = &self.service;
        let Instance { ip, port, cluster, .. } = &self.instance;
        // The default namespace and group can be named or omitted. Both must give the same id.
        let namespace = if namespace == PUBLIC_NAMESPACE { "" } else { namespace };
        let group = if group.is_empty() { DEFAULT_GROUP } else { group };
        let name = format!("{ip}#{port}#{cluster}#{group}{GROUP_SEPARATOR}{name}");
        // No host contains a slash.
        let name = match number {
            0 => name,
            number => format!("{number}/{name}"),
        };
        DataInfoId::new(&name, namespace, Self::STORAGE_GROUP)
    }

    /// A hash of an [id](Self::id) that ignores its number and cluster, whatever the names contain.
    pub fn address_hash(id: &DataInfoId) -> u64 {
        let mut parts = id.data_id().split('#');
        let host = parts.next().and_then(|it| it.rsplit('/').next());
        let mut hasher = DefaultHasher::new();
        (host, parts.next(), parts.next_back(), id.instance_id()).hash(&mut hasher);
        hasher.finish()
    }

    /// The value to store.
    pub fn value(&self, author: Option<&impl Serialize>) -> Arc<str> {
        let stored = StoredInstance {
            group: self.service.group.clone(),
            service: self.service.name.clone(),
            instance: self.instance.to_string(),
            author,
        };
        serde_json::to_string(&stored).expect("strings always serialize to JSON").into()
    }

    /// Decodes a stored value and its author. Returns `None` if it is not a persistent instance.
    pub fn from_stored<A: DeserializeOwned>(
        id: &DataInfoId,
        value: &str,
    ) -> Option<(Self, Option<A>)> {
        let value = (id.group() == Self::STORAGE_GROUP).then_some(value)?;
        let stored: StoredInstance<A> = serde_json::from_str(value).ok()?;
        let namespace = match id.instance_id() {
            DEFAULT_INSTANCE_ID => "",
            namespace => namespace,
        };
        let persistent = Self {
            service: NacosService {
                namespace: namespace.to_owned(),
                group: stored.group,
                name: stored.service,
            },
            instance: Instance::parse(&stored.instance)?,
        };
        Some((persistent, stored.author))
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
            PersistentInstance { service, instance }.id(0)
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

            let (id, value) = (persistent.id(1), persistent.value(Some(&7)));

            let decode = PersistentInstance::from_stored::<u8>;
            assert_eq!(decode(&id, &value), Some((persistent, Some(7))));
            assert_eq!(decode(&id, "{}"), None);
            assert_eq!(decode(&DataInfoId::new("x", "", ""), &value), None);
        }
    }
}
