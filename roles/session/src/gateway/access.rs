//! Maps the requests of gateway clients onto the guard.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::{Method, StatusCode};
use rollcall_base::auth::node_guard::NodeGuard;
use rollcall_core::access::{Caller, Grant, Protocol};
use rollcall_io::http::RequestHead;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::names::{DataInfoId, OwnerTag};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::Gateway;
use super::http_error::HttpError;
use crate::permissions::SharedGuard;

impl Gateway {
    /// Whether the admin ports accept the host name of a request.
    pub(crate) fn is_own_host(&self, head: &RequestHead) -> bool {
        self.access.check_host(head).is_ok()
    }

    /// The guard of this core, which its Bolt front end shares.
    pub fn guard(&self) -> &SharedGuard {
        &self.guard
    }

    /// The throttle and the refusal counters of the node.
    pub fn node_guard(&self) -> &Arc<NodeGuard> {
        &self.access.node_guard
    }

    /// Checks the head of a request to a client API, on whichever port it arrived.
    pub(crate) fn admit_http(
        &self,
        protocol: Protocol,
        head: &RequestHead,
        peer: SocketAddr,
        is_tls: bool,
        is_browser: bool,
    ) -> Result<(), HttpError> {
        let forbidden = |reason: &str| Err(HttpError(StatusCode::FORBIDDEN, reason.to_owned()));
        if protocol == Protocol::V1
            && !is_tls
            && self.access.requires_tls_for_v1(&head.headers, peer)
        {
            return forbidden(
                "TLS is required: the /v1 API needs it while [tls] bolt, nacos or http is \"require\"",
            );
        }
        if !is_browser {
            return Ok(());
        }
        // A web page must not publish on behalf of its visitor, or read through its own host name.
        if ![Method::GET, Method::HEAD].contains(&head.method) {
            return forbidden("write requests from browsers are not allowed on this API");
        }
        let checked = self.access.check_host(head);
        checked.map_err(|error| HttpError(error.status(), error.to_string()))
    }

    /// Checks the names of a service, and the caller's permission on it.
    pub(crate) fn authorize(
        &self,
        caller: &Caller,
        permission: Permission,
        service: &DataInfoId,
    ) -> Result<Grant, Refusal> {
        self.guard.borrow().authorize(caller, permission, service)
    }

    /// Checks that a caller may ask for something that names no service.
    pub(crate) fn authorize_listing(&self, caller: &Caller) -> Result<(), Refusal> {
        self.guard.borrow().authorize_listing(caller)
    }

    /// Whether a listing shows the caller the service `name` in the namespace and group of `group`.
    pub(crate) fn is_visible(&self, caller: &Caller, group: &DataInfoId, name: &str) -> bool {
        let guard = self.guard.borrow();
        let service = || DataInfoId::new(name, group.instance_id(), group.group());
        guard.is_open() || guard.is_visible(caller, &service())
    }

    /// The tag of the registrations that a caller may replace or remove as their owner. The holder
    /// of a removed key has none.
    pub(crate) fn owner_tag(&self, caller: &Caller) -> Option<OwnerTag> {
        let principal = caller.principal.as_ref()?;
        let has_key = self.guard.borrow().key_name(Some(principal)).is_some();
        (has_key || principal.generation.is_none()).then(|| principal.owner_tag())
    }

    /// A number that changes whenever the access keys do.
    pub(crate) fn keys_version(&self) -> u64 {
        self.keys_version.get()
    }

    /// Counts a refused request and logs it, with a rate limit.
    pub(crate) fn refuse(&self, protocol: Protocol, peer: SocketAddr, refusal: &Refusal) {
        if protocol != Protocol::Dns {
            self.refused_count.update(|count| count + 1);
        }
        self.node_guard().refuse(protocol, peer, refusal);
    }

    /// Counts a refusal in overload. The node logs when that begins and ends, and not each request.
    pub(crate) fn count_shed(&self, protocol: Protocol) {
        self.refused_count.update(|count| count + 1);
        self.node_guard().count(protocol, RefusalKind::Busy);
    }

    /// Like [`Self::refuse`], for an HTTP error.
    pub(crate) fn refuse_http(&self, protocol: Protocol, peer: SocketAddr, error: &HttpError) {
        let kind = RefusalKind::from_http_status(error.0.as_u16());
        self.refuse(protocol, peer, &Refusal::new(kind, &*error.1));
    }
}
