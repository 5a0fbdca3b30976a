//! The Nacos naming protocol over gRPC and HTTP: requests, responses and the encoding of services.
//!
//! A Nacos instance is a publisher with one value: an address with the remaining fields as a query
//! string (see [`instance`]). Nacos and SOFARegistry clients therefore find each other under the
//! same names, and the rest of the registry does not distinguish them.

pub mod ai;
pub mod batch;
pub mod config_store;
pub mod context_path;
pub mod credentials;
pub mod datagram;
mod digits;
mod edit;
mod envelope;
pub mod failure;
pub mod form;
pub mod fuzzy_watch;
pub mod instance;
mod json_reader;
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
pub mod selector;
pub mod service_info;
pub mod settings;
pub mod timers;
pub mod tools;
pub mod unsupported;

use std::ops::Deref;

use smallvec::SmallVec;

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
    let (port, mut id) = (digits::DecimalDigits::of(port.into()), SmallVec::<u8, 64>::new());
    for part in [ip.as_bytes(), port.as_bytes()] {
        id.extend_from_slice_copy(part);
        id.push(b'#');
    }
    id.extend_from_slice_copy(cluster.as_bytes());
    RegisterId::new(str::from_utf8(&id).expect("texts and digits are UTF-8"))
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

/// Splits `group@@name`. A search for one character is much cheaper than one for two.
fn split_group(name: &str) -> Option<(&str, &str)> {
    let mut marks = memchr::memchr_iter(b'@', name.as_bytes());
    marks.find_map(|at| Some((&name[..at], name[at..].strip_prefix(GROUP_SEPARATOR)?)))
}

/// The `repeat` in a registration id.
fn repeat_of(register_id: &RegisterId) -> usize {
    let RegisterId::Text(text) = register_id else {
        return 0;
    };
    if memchr::memchr(b'+', text.as_bytes()).is_none() {
        return 0;
    }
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
pub struct NacosService<Text = String> {
    /// The namespace, also called the tenant.
    pub namespace: Text,
    pub group: Text,
    /// The name within the group.
    pub name: Text,
}

impl<Text: Into<String>> NacosService<Text> {
    /// The same name, independent of the request that it may borrow from.
    pub fn into_owned<Owned: From<String>>(self) -> NacosService<Owned> {
        let own = |text: Text| Owned::from(Into::<String>::into(text));
        NacosService {
            namespace: own(self.namespace),
            group: own(self.group),
            name: own(self.name),
        }
    }
}

impl<Text: Deref<Target = str>> NacosService<Text> {
    /// The id of this service in the registry.
    pub fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.name, self.instance_id(), &self.group)
    }

    /// Like [`Self::id`], but shares the memory of an equal id in `names`.
    pub fn data_info_id(&self, names: &mut Interner) -> DataInfoId {
        names.data_info_id(&self.name, self.instance_id(), &self.group)
    }

    fn instance_id(&self) -> &str {
        match &*self.namespace {
            PUBLIC_NAMESPACE => "",
            namespace => namespace,
        }
    }
}
