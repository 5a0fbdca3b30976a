//! Takes the console's user from the header in `[access] console_user_header`, which a proxy sets after its own login.
//!
//! The proxy adds the header to whatever the browser sends, also for another site. So unlike a secret, the header
//! does not lift the check of the host name, and counts only for forms from the console's own origin.

use std::net::SocketAddr;

use hyper::header::{FORWARDED, HeaderName};
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::http::{RequestHead, ViaProxy};
use rollcall_meta_core::auth::ANONYMOUS;
use rollcall_protocol::message;

use super::form_origin::FormOrigin;
use super::login::current_credential;
use super::tickets::{Account, SignIn, is_ticket_path, with_bearer};
use crate::node::AdminNode;

const REPEATED: ApiError = ApiError::Forbidden {
    why: message!(
        "proxy_header_repeated",
        "the header with the user's name is repeated: the proxy must replace the header that a client sends"
    ),
};
const UNKNOWN_USER: ApiError = ApiError::Forbidden {
    why: message!(
        "proxy_user_unknown",
        "the proxy has signed you in under a name that is not a user of this registry; ask an administrator to create the user"
    ),
};
const HIDDEN_ORIGIN: ApiError = ApiError::Forbidden {
    why: message!(
        "origin_of_proxy",
        "cross-origin form rejected: a proxy that names the user must pass on the browser's Host header with its port"
    ),
};

/// The name of the header, if a trusted proxy has sent it with a request for the console.
pub fn find<'a>(
    policy: &'a AccessPolicy,
    head: &RequestHead,
    peer: SocketAddr,
) -> Option<&'a HeaderName> {
    let header = policy.console_user_header.as_ref()?;
    let is_from_proxy = match head.extensions.get::<ViaProxy>() {
        // This value marks the PROXY protocol. A TCP proxy passes on any header that its client sends.
        Some(ViaProxy) => head.headers.get(FORWARDED).is_none_or(|it| it != "by=unknown"),
        None => policy.trusted_proxies.contains(peer.ip()),
    };
    (is_from_proxy && is_ticket_path(head.uri.path()) && head.headers.contains_key(header))
        .then_some(header)
}

/// The name that the proxy has sent, if `error` is its refusal. It is cut to a length that any user's name fits in.
pub fn refused_name(policy: &AccessPolicy, head: &RequestHead, error: &ApiError) -> Option<String> {
    let header = policy.console_user_header.as_ref().filter(|_| *error == UNKNOWN_USER)?;
    let name = head.headers.get(header)?.as_bytes();
    Some(String::from_utf8_lossy(&name[..name.len().min(limits::NAME_BYTES_MAX)]).into_owned())
}

/// The sign-in of the user in a header that [`find`] has returned.
pub fn sign_in(
    node: &dyn AdminNode,
    policy: &AccessPolicy,
    head: &RequestHead,
    header: &HeaderName,
) -> Result<SignIn, ApiError> {
    policy.check_host(head)?;
    // Without a ticket, nothing tells the console from a page on another port of the proxy's host.
    if FormOrigin::of(head, policy)? != FormOrigin::Own {
        return Err(HIDDEN_ORIGIN);
    }
    let mut values = head.headers.get_all(header).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return Err(REPEATED);
    };
    let name = std::str::from_utf8(value.as_bytes()).ok().filter(|it| *it != ANONYMOUS);
    let name = name.ok_or(UNKNOWN_USER)?;
    let credential = current_credential(node, policy, name).ok_or(UNKNOWN_USER)?;
    let head = with_bearer(head, credential.reveal()).ok_or(UNKNOWN_USER)?;
    Ok(SignIn { head, account: Account::Proxied(name.into()) })
}
