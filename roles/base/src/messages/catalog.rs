//! The requests of Nacos tools that the control executor answers, and its answers.

use std::net::SocketAddr;

use rollcall_core::access::{Caller, Guard};
use rollcall_protocol::message::ToMessage;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::Visibility;
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;
use rollcall_protocol::nacos::tools::switches::NacosSwitch;
use rollcall_protocol::nacos::tools::{NacosPage, NamePattern, ToolApi};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::listing_memory::UnreadListing;

use super::users::{UserQuery, UserRequest};

/// A query, and who asks it. The answer shows only what the caller may see.
#[derive(Debug)]
pub struct CatalogRequest {
    /// What the tool asks for.
    pub query: CatalogQuery,
    /// The API whose response format the tool expects.
    pub api: ToolApi,
    /// The client that asks.
    pub caller: Caller,
    /// The access keys that decide what the caller may see.
    pub guard: Guard,
    /// Which publishers are visible across protocols.
    pub visibility: Visibility,
}

/// What a tool asks for. Namespaces are as the request names them.
#[derive(Debug)]
pub enum CatalogQuery {
    /// One page of a namespace's services.
    Services(ServiceSearch),
    /// The names that match, in one namespace or in all.
    Names(Option<String>, NamePattern),
    /// The services of all namespaces that have publishers in this data center.
    Published,
    /// The settings and clusters of a service.
    Service(DataInfoId),
    /// The same in the shape of the catalog.
    CatalogService(DataInfoId),
    /// Fails if the service was created.
    ExpectNew(DataInfoId),
    /// One page of a service's instances.
    Instances(InstanceSearch),
    /// One page of a service's subscribers.
    Subscribers {
        /// The service whose subscribers are listed.
        service: DataInfoId,
        page: NacosPage,
        /// Whether subscribers on other nodes are left out.
        is_this_node_only: bool,
    },
    /// Prometheus's targets, optionally of one namespace and one service name.
    Targets {
        /// `None` selects all namespaces.
        namespace: Option<String>,
        /// `None` selects all services.
        name: Option<String>,
    },
    /// The numbers of services, instances and clients.
    Counts,
    /// The nodes. The address is the one at which the caller reached this node.
    Members(MemberSelection, SocketAddr),
    /// All switches.
    Switches,
    /// Sets a switch. The caller may do so.
    SetSwitch(NacosSwitch, bool),
    /// All namespaces.
    Namespaces,
    /// One namespace.
    Namespace(String),
    /// Whether a namespace is listed.
    HasNamespace(String),
    /// Changes a namespace. The caller may do so.
    ChangeNamespace(String, NamespaceChange),
    /// Reads or changes users, roles and permissions.
    Users(Box<UserRequest>),
}

impl CatalogQuery {
    /// Whether the answer needs a commit.
    pub fn is_write(&self) -> bool {
        match self {
            Self::Users(request) => matches!(request.query, UserQuery::Change(_)),
            _ => matches!(self, Self::SetSwitch(..) | Self::ChangeNamespace(..)),
        }
    }

    /// Whether the answer may need a pass over all services or all clients.
    pub fn is_scan(&self) -> bool {
        matches!(
            self,
            Self::Services(_)
                | Self::Names(..)
                | Self::Published
                | Self::Subscribers { .. }
                | Self::Targets { .. }
                | Self::Counts
                | Self::Namespaces
                | Self::Namespace(_)
                | Self::HasNamespace(_)
        )
    }
}

/// Selects services for the catalog.
#[derive(Debug)]
pub struct ServiceSearch {
    pub namespace: String,
    /// The pattern that the group must match.
    pub group: NamePattern,
    /// The pattern that the service name must match.
    pub name: NamePattern,
    /// Whether services without instances are left out.
    pub skips_empty: bool,
    /// Whether the response includes the instances of each service.
    pub has_instances: bool,
    pub page: NacosPage,
}

/// Selects instances for the catalog. `None` matches everything.
#[derive(Debug)]
pub struct InstanceSearch {
    /// The service whose instances are listed.
    pub service: DataInfoId,
    /// Selects the instances of one Nacos cluster.
    pub cluster: Option<String>,
    /// Selects healthy or unhealthy instances.
    pub healthy: Option<bool>,
    /// Selects enabled or disabled instances.
    pub enabled: Option<bool>,
    pub page: NacosPage,
}

/// Selects nodes, and what is shown of them.
#[derive(Debug)]
pub enum MemberSelection {
    /// Those whose address has this prefix, and that are in this state.
    Matching(String, Option<&'static str>),
    /// The addresses of those that are up.
    Addresses,
    /// This node.
    This,
    /// The state of this node.
    ThisState,
}

/// A change of what is stored about a namespace.
#[derive(Debug)]
pub enum NamespaceChange {
    Create(NamespaceInfo),
    /// Replaces its display name and description.
    Edit(NamespaceInfo),
    /// Removes the stored namespace.
    Remove,
}

/// A refusal, and the error code that Nacos has for it in v2 and v3.
#[derive(Clone, Debug)]
pub struct ToolError {
    /// Why the request is refused.
    pub refusal: Refusal,
    /// `None` if the kind of the refusal decides.
    pub code: Option<ToolErrorCode>,
}

/// The error codes of Nacos that are more specific than an HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToolErrorCode {
    /// A required parameter is missing.
    ParameterMissing,
    /// The service to create already exists.
    ServiceExists,
    /// The service does not exist.
    NoService,
    /// The service to remove still has instances.
    ServiceNotEmpty,
    /// The namespace is malformed.
    InvalidNamespace,
    /// The namespace does not exist.
    NoNamespace,
    /// The namespace to create already exists.
    NamespaceExists,
    /// The requested node state is unknown.
    InvalidState,
}

impl ToolErrorCode {
    pub fn error(self, message: impl ToMessage) -> ToolError {
        let kind = match self {
            Self::NoService | Self::NoNamespace => RefusalKind::NotFound,
            _ => RefusalKind::Malformed,
        };
        ToolError { refusal: Refusal::new(kind, message), code: Some(self) }
    }
}

impl From<Refusal> for ToolError {
    fn from(refusal: Refusal) -> Self {
        let code = None;
        Self { refusal, code }
    }
}

/// A JSON value in pieces that a core can send without long pauses.
pub type CatalogBody = UnreadListing;
