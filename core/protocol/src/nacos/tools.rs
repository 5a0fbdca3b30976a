//! The parts of the Nacos HTTP API that consoles, scripts and monitoring read: their paging, their
//! searches and the shapes of their responses.

pub mod namespaces;
pub mod nodes;
mod page;
mod pattern;
pub mod services;
pub mod switches;
pub mod targets;

use crate::message;
use crate::message::{Message, ToMessage};
use crate::model::names::{DEFAULT_INSTANCE_ID, DataInfoId, is_blank};

use super::{GROUP_SEPARATOR, PUBLIC_NAMESPACE};

pub use page::NacosPage;
pub use pattern::NamePattern;

/// The generation of the API, which decides the shape of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToolApi {
    /// The paths under `/v1`, and those without a version.
    V1,
    /// The paths under `/v2`, which `/v3/client` repeats.
    V2,
    /// The paths under `/v3/admin` and `/v3/console`.
    V3,
}

impl ToolApi {
    /// The API of a path that starts with `/nacos`.
    pub fn of_path(path: &str) -> Self {
        let is_under = |prefix| path.starts_with(prefix);
        if is_under("/nacos/v2/") || is_under("/nacos/v3/client/") {
            Self::V2
        } else if is_under("/nacos/v3/") {
            Self::V3
        } else {
            Self::V1
        }
    }

    /// The Nacos release whose responses this API follows. Tools choose their requests by it.
    pub fn nacos_version(self) -> &'static str {
        match self {
            Self::V1 | Self::V2 => "2.5.1",
            Self::V3 => "3.0.3",
        }
    }
}

/// The one name of a namespace or an instance id. The default has several spellings.
pub fn namespace_name(namespace: &str) -> &str {
    if is_blank(namespace) || namespace == DEFAULT_INSTANCE_ID {
        PUBLIC_NAMESPACE
    } else {
        namespace
    }
}

/// The instance id of the services in a namespace.
pub fn instance_id(namespace: &str) -> &str {
    match namespace_name(namespace) {
        PUBLIC_NAMESPACE => DEFAULT_INSTANCE_ID,
        other => other,
    }
}

/// `group@@name`.
pub fn grouped_name(service: &DataInfoId) -> String {
    format!("{}{GROUP_SEPARATOR}{}", service.group(), service.data_id())
}

impl ToMessage for DataInfoId {
    fn to_message(&self) -> Message {
        let namespace = namespace_name(self.instance_id());
        let (id, name, group) = (self.to_string(), self.data_id(), self.group());
        message!("service", "{id}", id, name, namespace, group)
    }
}
