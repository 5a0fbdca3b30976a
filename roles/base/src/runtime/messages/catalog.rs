//! The requests of Nacos tools that the control executor answers, and its answers.

use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use rollcall_core::gateway::{Caller, Guard, Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::Visibility;
use rollcall_core::protocol::nacos::tools::namespaces::NamespaceInfo;
use rollcall_core::protocol::nacos::tools::switches::NacosSwitch;
use rollcall_core::protocol::nacos::tools::{NacosPage, NamePattern, ToolApi};

/// The bytes that the responses of this process have reserved.
static RESERVED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// A query, and who asks it. The answer shows only what the caller may see.
#[derive(Debug)]
pub(crate) struct CatalogRequest {
    pub(crate) query: CatalogQuery,
    pub(crate) api: ToolApi,
    pub(crate) caller: Caller,
    pub(crate) guard: Guard,
    pub(crate) visibility: Visibility,
}

/// What a tool asks for. Namespaces are as the request names them.
#[derive(Debug)]
pub(crate) enum CatalogQuery {
    /// One page of a namespace's services.
    Services(ServiceSearch),
    /// The names that match, in one namespace or in all.
    Names(Option<String>, NamePattern),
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
        service: DataInfoId,
        page: NacosPage,
        is_this_node_only: bool,
    },
    /// Prometheus's targets, optionally of one namespace and one service name.
    Targets {
        namespace: Option<String>,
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
}

impl CatalogQuery {
    /// Whether the answer needs a commit.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Self::SetSwitch(..) | Self::ChangeNamespace(..))
    }

    /// Whether the answer may need a pass over all services or all clients.
    pub(crate) fn is_scan(&self) -> bool {
        matches!(
            self,
            Self::Services(_)
                | Self::Names(..)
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
pub(crate) struct ServiceSearch {
    pub(crate) namespace: String,
    pub(crate) group: NamePattern,
    pub(crate) name: NamePattern,
    pub(crate) skips_empty: bool,
    pub(crate) has_instances: bool,
    pub(crate) page: NacosPage,
}

/// Selects instances for the catalog. `None` matches everything.
#[derive(Debug)]
pub(crate) struct InstanceSearch {
    pub(crate) service: DataInfoId,
    pub(crate) cluster: Option<String>,
    pub(crate) healthy: Option<bool>,
    pub(crate) enabled: Option<bool>,
    pub(crate) page: NacosPage,
}

/// Selects nodes, and what is shown of them.
#[derive(Debug)]
pub(crate) enum MemberSelection {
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
pub(crate) enum NamespaceChange {
    Create(NamespaceInfo),
    Edit(NamespaceInfo),
    Remove,
}

/// A refusal, and the error code that Nacos has for it in v2 and v3.
#[derive(Debug)]
pub(crate) struct ToolError {
    pub(crate) refusal: Refusal,
    /// `None` if the kind of the refusal decides.
    pub(crate) code: Option<ToolErrorCode>,
}

/// The error codes of Nacos that are more specific than an HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ToolErrorCode {
    ParameterMissing,
    ServiceExists,
    NoService,
    ServiceNotEmpty,
    InvalidNamespace,
    NoNamespace,
    NamespaceExists,
    InvalidState,
}

impl ToolErrorCode {
    /// An error with this code.
    pub(crate) fn error(self, message: impl Into<String>) -> ToolError {
        let kind = match self {
            Self::NoService | Self::NoNamespace => RefusalKind::NotFound,
            _ => RefusalKind::Malformed,
        };
        ToolError {
            refusal: Refusal::new(kind, message),
            code: Some(self),
        }
    }
}

impl From<Refusal> for ToolError {
    fn from(refusal: Refusal) -> Self {
        let code = None;
        Self { refusal, code }
    }
}

/// A JSON value in pieces that a core can send without long pauses.
#[derive(Debug)]
pub(crate) struct CatalogBody {
    pub(crate) pieces: Vec<Bytes>,
    /// Must be kept until the pieces are sent.
    pub(crate) memory: ResponseMemory,
}

/// One response's share of [`limits::CATALOG_RESPONSE_BYTES_MAX`], which is released on drop.
#[derive(Debug, Default)]
pub(crate) struct ResponseMemory(Cell<usize>);

impl ResponseMemory {
    /// Grows the share. A small response always fits, because its connection accounts for it.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), Refusal> {
        self.0.update(|own| own + bytes);
        let total = RESERVED_BYTES.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let (own, limit) = (self.0.get(), limits::CATALOG_RESPONSE_BYTES_MAX);
        if own > limit {
            let message = format!(
                "the response exceeds the limit of {limit} bytes; request one namespace or a smaller page"
            );
            Err(Refusal::new(RefusalKind::TooLarge, message))
        } else if total > limit && own > limits::HTTP_CHUNK_BYTES {
            let message = "other large responses are in progress; retry";
            Err(Refusal::new(RefusalKind::Busy, message))
        } else {
            Ok(())
        }
    }
}

impl Drop for ResponseMemory {
    fn drop(&mut self) {
        RESERVED_BYTES.fetch_sub(self.0.get(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_responses_share_one_limit_and_a_small_one_always_fits() {
        let reserve = |bytes| {
            ResponseMemory::default()
                .reserve(bytes)
                .map_err(|it| it.kind)
        };
        let limit = limits::CATALOG_RESPONSE_BYTES_MAX;
        let held = ResponseMemory::default();

        assert_eq!(held.reserve(limit), Ok(()));
        assert_eq!(reserve(limit / 2), Err(RefusalKind::Busy));
        assert_eq!(reserve(100), Ok(()));
        drop(held);
        assert_eq!(reserve(limit / 2), Ok(()));
        assert_eq!(reserve(limit + 1), Err(RefusalKind::TooLarge));
    }
}
