//! Decides who the Nacos, `/v1` and DNS clients of a core are and what they may do, and counts their requests and refusals.

mod credentials;

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use hyper::{Method, StatusCode};
use rollcall_base::auth::node_guard::NodeGuard;
use rollcall_base::http::access::AccessPolicy;
use rollcall_core::access::{Caller, EstablishedKeys, Grant, Guard, KeyChange, Protocol};
use rollcall_io::http::RequestHead;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::names::{DataInfoId, OwnerTag};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use crate::control::ControlClient;
use crate::http_error::HttpError;
use crate::permissions::SharedGuard;
use crate::request_counts::RequestCounts;

pub(crate) use credentials::{claim_of, login_credentials};

/// The access control of one core.
pub struct ClientAuth {
    /// The Bolt front end shares it.
    pub guard: SharedGuard,
    /// The policy of the admin ports, which also decides who is an operator here.
    pub(crate) policy: AccessPolicy,
    control: Rc<ControlClient>,
    established: RefCell<EstablishedKeys>,
    keys_version: Cell<u64>,
    refused_count: Cell<u64>,
    pub(crate) request_counts: RequestCounts,
}

impl ClientAuth {
    pub(crate) fn new(policy: AccessPolicy, control: Rc<ControlClient>) -> Self {
        let guard = Rc::new(RefCell::new(Guard::new(policy.empty_keys())));
        let (established, keys_version, refused_count, request_counts) = Default::default();
        Self { guard, policy, control, established, keys_version, refused_count, request_counts }
    }

    /// Checks further requests against these keys.
    pub(crate) fn set_keys(&self, guard: &Guard) -> KeyChange {
        self.keys_version.update(|version| version + 1);
        KeyChange { before: self.guard.replace(guard.clone()), after: guard.clone() }
    }

    /// The throttle and the refusal counters of the node.
    pub fn node_guard(&self) -> &Arc<NodeGuard> {
        &self.policy.node_guard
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
            && self.policy.requires_tls_for_v1(&head.headers, peer)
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
        let checked = self.policy.check_host(head);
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

    /// The number of malformed or refused requests.
    pub(crate) fn refused(&self) -> u64 {
        self.refused_count.get()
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
