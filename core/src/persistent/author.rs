//! Who stored a value, and whether another caller may change it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use serde::{Deserialize, Serialize};

use crate::access::{Caller, Grant, Guard, Principal, Protocol};

/// The client that stored an instance or a setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Author {
    /// Its key and that key's generation; `None` if it had no credentials.
    #[serde(rename = "key", skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
    /// See [`Caller::login`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<Arc<Principal>>,
    /// Whether it may act on the registrations of others.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_operator: bool,
    /// The node that took the request, if the client was on that node's host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_to: Option<NodeId>,
}

impl Author {
    /// The client address under which a node publishes stored instances.
    pub const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

    /// The name of its key.
    pub(super) fn name(&self) -> Option<&str> {
        self.principal.as_ref().map(|principal| &*principal.name)
    }

    /// Whether its key still allows it to publish the service.
    pub(super) fn may_publish(&self, guard: &Guard, service: &DataInfoId) -> bool {
        guard.allows(self.principal.as_ref(), Permission::Publish, service)
            || guard.allows(self.login.as_deref(), Permission::Publish, service)
    }

    /// Whether other keys must leave its values alone: it has a key that still exists, or a
    /// certificate, and may publish the service.
    pub(super) fn is_owner(&self, guard: &Guard, service: &DataInfoId) -> bool {
        let is_known = self.principal.as_ref().is_some_and(|principal| {
            principal.generation.is_none() || guard.key_name(Some(principal)).is_some()
        });
        is_known && self.may_publish(guard, service)
    }

    /// The right to list an instance. One without an author is from an older release, and stays
    /// listed whatever the keys are.
    pub(super) fn grant(
        author: Option<&Self>,
        guard: &Guard,
        service: &DataInfoId,
    ) -> Option<Grant> {
        let principal = author.and_then(|author| author.principal.clone());
        let caller = Caller {
            login: author.and_then(|author| author.login.clone()),
            ..Caller::new(principal, Self::ADDRESS, Protocol::NacosHttp)
        };
        match author {
            Some(_) => guard.authorize(&caller, Permission::Publish, service).ok(),
            None => Some(Guard::grant_unowned(&caller, service)),
        }
    }
}
