//! The Nacos naming protocol over gRPC and HTTP: requests, responses and the encoding of services.
//!
//! A Nacos instance is a publisher with one value: an address with the remaining fields as a query
//! string (see [`instance`]). Nacos and SOFARegistry clients therefore find each other under the
//! same names, and the rest of the registry does not distinguish them.

pub mod batch;
pub mod config_store;
pub mod context_path;
pub mod credentials;
pub mod datagram;
mod edit;
pub mod failure;
pub mod form;
pub mod instance;
pub mod metadata;
mod metadata_map;
mod multipart;
pub mod payload;
pub mod persistent;
pub mod placeholder;
pub mod preview;
pub mod push_order;
mod raw_instance;
pub mod ref_time;
pub mod request;
pub mod response;
pub mod rules;
mod scalar;
pub mod sdk;
pub mod service_info;
pub mod settings;
pub mod timers;
pub mod tools;

use crate::model::names::{DataInfoId, Interner, Name, RegisterId};

pub use context_path::ContextPath;
pub use edit::InstanceEdit;
pub use form::Form;
pub use instance::Instance;
pub use metadata_map::MetadataMap;
pub use payload::GrpcMessage;
pub use persistent::PersistentInstance;
pub use service_info::InstanceFilter;
pub use settings::ServiceSettings;

// The old path of an internal module.
#[doc(hidden)]
pub use config_store as config;

/// The default Nacos namespace. It corresponds to the default instance id of SOFARegistry.
pub const PUBLIC_NAMESPACE: &str = "public";

/// The separator in `group@@name`.
const GROUP_SEPARATOR: &str = "@@";

/// How Nacos and SOFARegistry clients see each other's publishers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Visibility {
    /// Subscribers see only the publishers of their own protocol.
    pub is_isolated: bool,
    /// Nacos clusters map to SOFARegistry zones, and the reverse.
    pub clusters_are_zones: bool,
}

impl Visibility {
    /// Whether a subscriber sees this publisher. `is_nacos` is true for a Nacos subscriber.
    pub fn is_visible(self, register_id: &RegisterId, is_nacos: bool) -> bool {
        !self.is_isolated || cluster_of(register_id).is_some() == is_nacos
    }

    /// The zone of a Nacos instance, if its cluster determines one.
    pub fn zone_of(self, register_id: &RegisterId) -> Option<&str> {
        if !self.clusters_are_zones {
            return None;
        }
        cluster_of(register_id).filter(|&cluster| cluster != instance::DEFAULT_CLUSTER)
    }

    /// The cluster under which Nacos clients see a publisher of another protocol, if its zone
    /// determines one.
    pub fn cluster_of(self, register_id: &RegisterId, zone: &Name) -> Option<String> {
        let has_zone = self.clusters_are_zones && cluster_of(register_id).is_none();
        has_zone.then(|| zone.to_string())
    }
}

/// The registration id of an instance: `ip#port#cluster`.
pub fn register_id(instance: &Instance) -> RegisterId {
    register_id_at(&instance.ip, instance.port, &instance.cluster)
}

/// The [`register_id`] of the instance at an address.
pub fn register_id_at(ip: &str, port: u16, cluster: &str) -> RegisterId {
    // `format!` would grow its string several times.
    let mut id = String::with_capacity(ip.len() + "#65535#".len() + cluster.len());
    id.extend([ip, "#", &port.to_string(), "#", cluster]);
    RegisterId::new(&id)
}

/// The registration id of an instance whose batch has had its address and cluster `repeat` times
/// before: `ip#port+repeat#cluster`.
pub fn repeated_register_id(instance: &Instance, repeat: usize) -> RegisterId {
    let (ip, port, cluster) = (&instance.ip, instance.port, &instance.cluster);
    match repeat {
        0 => register_id(instance),
        _ => RegisterId::new(&format!("{ip}#{port}+{repeat}#{cluster}")),
    }
}

/// Splits `group@@name`. Most names have no `@`, and a search for one character is much cheaper.
fn split_group(name: &str) -> Option<(&str, &str)> {
    if name.contains('@') { name.split_once(GROUP_SEPARATOR) } else { None }
}

/// The `repeat` in a registration id.
fn repeat_of(register_id: &RegisterId) -> usize {
    let RegisterId::Text(text) = register_id else {
        return 0;
    };
    let repeat = text.split('#').nth(1).and_then(|it| it.split_once('+'));
    repeat.and_then(|(_, it)| it.parse().ok()).unwrap_or(0)
}

/// The cluster in the id of a Nacos instance. Returns `None` for other publishers, whose ids are
/// canonical UUIDs.
fn cluster_of(register_id: &RegisterId) -> Option<&str> {
    let RegisterId::Text(text) = register_id else {
        return None;
    };
    let (address, cluster) = text.rsplit_once('#')?;
    (address.split('#').count() == 2).then_some(cluster)
}

/// The name of a service as a client sent it. Omitted parts are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NacosService {
    /// The namespace, also called the tenant.
    pub namespace: String,
    /// The group.
    pub group: String,
    /// The name within the group.
    pub name: String,
}

impl NacosService {
    /// The id of this service in the registry.
    pub fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.name, self.instance_id(), &self.group)
    }

    /// Like [`Self::id`], but shares the memory of an equal id in `names`.
    pub fn data_info_id(&self, names: &mut Interner) -> DataInfoId {
        names.data_info_id(&self.name, self.instance_id(), &self.group)
    }

    fn instance_id(&self) -> &str {
        match self.namespace.as_str() {
            PUBLIC_NAMESPACE => "",
            namespace => namespace,
        }
    }
}
