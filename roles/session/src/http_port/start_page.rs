//! The page at the address of the Nacos console, which links to Rollcall's console.
//!
//! Start scripts poll that address, so its status is the node's health. It is no redirect, because
//! the console's port may be unpublished or refuse the script's host name.

use std::net::SocketAddr;

use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, HOST, HeaderValue};
use hyper::http::uri::Authority;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply;
use rollcall_io::http::{HttpRequest, HttpResponse};
use rollcall_protocol::nacos::context_path;

use crate::shared::SharedParts;

/// Whether the path of a Nacos route is that of this page.
pub(super) fn is_at(route: &str) -> bool {
    matches!(route.strip_prefix(context_path::STANDARD), Some("" | "/index.html"))
}

/// Renders the page. `port` is that of the console.
pub(super) async fn respond(parts: &SharedParts, request: &HttpRequest, port: u16) -> HttpResponse {
    let readiness = parts.queries.readiness().await;
    // As for `/actuator/health`, an isolated node must not keep applications from starting.
    let (status, state) =
        if readiness.is_some_and(|it| it.unready_reason.is_none() || it.is_isolated) {
            (StatusCode::OK, "This port serves Nacos clients.")
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, "This node is not ready.")
        };
    let url = console_url(&parts.auth.policy, request, port);
    let page = format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<meta name=\"viewport\" content=\"width=device-width\">\n\
         <title>Rollcall</title>\n<h1>Rollcall</h1>\n\
         <p>{state} The console is at <a href=\"{url}\">{url}</a>.</p>\n\
         <p>If the node runs in a container, publish port {port} and use the address of its host. To open the console under \
         a host name other than localhost, add that name to <code>[admin] host_names</code> \
         (<code>ROLLCALL__ADMIN__HOST_NAMES</code>).</p>\n</html>\n"
    );
    let mut response = reply::typed("text/html; charset=utf-8", page);
    *response.status_mut() = status;
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Uses the request's host name if the console accepts it. An authority has no double quote or angle
/// bracket, so the URL needs no escaping.
fn console_url(policy: &AccessPolicy, request: &HttpRequest, port: u16) -> String {
    let host = request.head.headers.get(HOST).filter(|_| policy.check_host(&request.head).is_ok());
    let at = match host.and_then(|host| Authority::try_from(host.as_bytes()).ok()) {
        Some(authority) => format!("{}:{port}", authority.host()),
        None => SocketAddr::new(request.local.ip().to_canonical(), port).to_string(),
    };
    let scheme = if request.is_tls { "https" } else { "http" };
    format!("{scheme}://{at}/console")
}
