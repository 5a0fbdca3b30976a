//! What the permissions of a key, as opposed to its admin role, allow on the admin ports.

use std::sync::Arc;

use rollcall_base::http::reply::ApiError;
use rollcall_core::access::Principal;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{AccessKey, Permission, Rights};
use rollcall_protocol::message;
use rollcall_protocol::model::names::DataInfoId;

use crate::node::AdminNode;
use crate::peer_query::ServiceScope;

/// The refusal to show the addresses of a service. It does not depend on whether the service exists.
pub(crate) const SUBSCRIBE_DENIED: ApiError = ApiError::Forbidden {
    why: message!(
        "needs_subscribe",
        "permission denied: the instances, subscribers and history of a service need a key or role whose --subscribe matches it, or the read permission (`--may read`); check the namespace"
    ),
};
/// The refusal to change an instance.
pub(crate) const PUBLISH_DENIED: ApiError = ApiError::Forbidden {
    why: message!(
        "needs_publish",
        "permission denied: changing an instance needs a key or role whose --publish matches its service, or the operate permission (`--may operate`); check the namespace"
    ),
};

/// The holder of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub principal: Principal,
    pub services: Arc<ServiceScope>,
    pub(super) rights: Rights,
}

impl Member {
    pub fn find(name: &str, is_certificate: bool, meta_state: &MetaState) -> Option<Self> {
        use Permission::{Publish, Subscribe};
        let own = AccessKey::find(meta_state, name)?;
        let principal = if is_certificate {
            Principal::certificate(name)
        } else {
            Principal::key(name, own.generation())
        };
        let rights = Rights::find(meta_state, Some(name));
        let services = ServiceScope::new(rights.patterns(Publish), rights.patterns(Subscribe));
        Some(Self { principal, services: Arc::new(services), rights })
    }

    /// Whether it has one of these permissions for some service or entry.
    pub(super) fn has_any(&self, wanted: &[Permission]) -> bool {
        wanted.iter().any(|it| self.rights.has_any(*it))
    }
}

/// Explains why a scoped node would show nothing of a service's addresses.
pub fn check_addresses(node: &dyn AdminNode, service: &DataInfoId) -> Result<(), ApiError> {
    let is_visible = node.scope().is_none_or(|it| it.sees_addresses(service));
    is_visible.then_some(()).ok_or(SUBSCRIBE_DENIED)
}
