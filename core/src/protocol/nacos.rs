//! The dialects of Nacos clients, gRPC and HTTP: what they ask, and how a service looks to them.
//!
//! An instance of theirs is a publisher with one text, an address that says the rest behind a question mark ([`instance`]): so clients of both
//! worlds find each other under the same names. Nothing else of the registry knows that there are two.

pub mod datagram;
pub mod form;
pub mod instance;
pub mod payload;
pub mod persistent;
pub mod request;
pub mod response;
pub mod service_info;
pub mod settings;

use crate::model::names::{DataInfoId, Interner, Name, RegisterId};

pub use form::Form;

pub use instance::Instance;
pub use payload::Message;
pub use persistent::Persistent;
pub use service_info::Wanted;
pub use settings::Settings;

/// The namespace of whoever names none. To clients of SOFARegistry it is the default instance id.
pub const PUBLIC: &str = "public";

/// Between a group and a name, where both are written as one.
const GROUPED: &str = "@@";

/// How clients of Nacos and of SOFARegistry see each other's publishers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Worlds {
    /// Not at all.
    pub are_apart: bool,
    /// The clusters of those are the zones of these.
    pub clusters_are_zones: bool,
}

impl Worlds {
    /// Whether a subscriber sees this publisher, who is one `of_nacos` or none.
    pub(crate) fn show(self, register_id: &RegisterId, of_nacos: bool) -> bool {
        !self.are_apart || cluster_of(register_id).is_some() == of_nacos
    }

    /// The zone in which the instance of this id is published, if its cluster says which.
    pub fn zone_of(self, register_id: &RegisterId) -> Option<&str> {
        let cluster = cluster_of(register_id).filter(|_| self.clusters_are_zones)?;
        (cluster != instance::DEFAULT_CLUSTER).then_some(cluster)
    }

    /// The cluster of whoever is published in this zone without one.
    pub(crate) fn cluster_of(self, register_id: &RegisterId, zone: &Name) -> Option<String> {
        let has_zone = self.clusters_are_zones && cluster_of(register_id).is_none();
        has_zone.then(|| zone.to_string())
    }
}

/// What an instance is called within its service.
pub fn register_id(instance: &Instance) -> RegisterId {
    let Instance {
        ip, port, cluster, ..
    } = instance;
    RegisterId::new(&format!("{ip}#{port}#{cluster}"))
}

/// The cluster of an instance that is called so. None of another publisher: those have canonical UUIDs.
fn cluster_of(register_id: &RegisterId) -> Option<&str> {
    let RegisterId::Text(text) = register_id else {
        return None;
    };
    let (address, cluster) = text.rsplit_once('#')?;
    (address.split('#').count() == 2).then_some(cluster)
}

/// The name of a service, as a client gave it: blank where it said nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Service {
    /// What other servers would call a tenant.
    pub namespace: String,
    /// Its group.
    pub group: String,
    /// Its own name.
    pub name: String,
}

impl Service {
    /// What it is called everywhere else.
    pub fn data_info_id(&self, names: &mut Interner) -> DataInfoId {
        let namespace = match self.namespace.as_str() {
            PUBLIC => "",
            namespace => namespace,
        };
        names.data_info_id(&self.name, namespace, &self.group)
    }
}
