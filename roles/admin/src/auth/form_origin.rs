//! Decides whether a form comes from a page of the console.
//!
//! A browser names the page's origin in `Origin`, and the form's target in `Host`. A proxy may replace `Host` with
//! the node's address, or drop its port. Only HTTPS and loopback pages also send `Sec-Fetch-Site`.

use hyper::header::{HOST, ORIGIN};
use hyper::http::uri::Authority;
use hyper::{Method, Version};
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply::ApiError;
use rollcall_io::http::RequestHead;
use rollcall_protocol::message;

const CROSS_ORIGIN: ApiError = ApiError::Forbidden {
    why: message!(
        "origin_differs",
        "cross-origin form rejected: the Origin header does not match the Host header; submit the form from the console, and behind a proxy add the proxy's name to [admin] host_names or pass on the browser's Host header with its port"
    ),
};

/// The accepted origin of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormOrigin<'a> {
    /// A form from the origin that it is sent to, or a read, whose response other origins cannot see.
    Own,
    /// A form from this origin, whose name is in `[admin] host_names`. The proxy has hidden its own port, so the
    /// page may be on another port of its host.
    Proxy(&'a str),
}

impl<'a> FormOrigin<'a> {
    /// The origin of a request, or the refusal of a form from any other page.
    pub fn of(head: &'a RequestHead, access: &AccessPolicy) -> Result<Self, ApiError> {
        if [Method::GET, Method::HEAD].contains(&head.method) {
            return Ok(Self::Own);
        }
        let text = |name: &str| head.headers.get(name).and_then(|it| it.to_str().ok());
        let origin = text(ORIGIN.as_str()).ok_or(CROSS_ORIGIN)?;
        let (scheme, page) = origin.split_once("://").ok_or(CROSS_ORIGIN)?;
        let host = text(HOST.as_str()).or(head.uri.authority().map(Authority::as_str));
        match text("sec-fetch-site") {
            Some("same-site" | "cross-site") => return Err(CROSS_ORIGIN),
            _ if host == Some(page) => return Ok(Self::Own),
            Some("same-origin") if access.is_own_host_name(page) => return Ok(Self::Own),
            Some(_) => return Err(CROSS_ORIGIN),
            None => (),
        }
        let page = Authority::try_from(page).map_err(|_| CROSS_ORIGIN)?;
        let page_port = page.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
        let host = host.and_then(|it| Authority::try_from(it).ok());
        let is_other_port = host.is_some_and(|host| {
            host.host().eq_ignore_ascii_case(page.host())
                && host.port_u16().is_some_and(|port| port != page_port)
        });
        // No browser uses HTTP/1.0. nginx does by default, and its upstream may have the same name as itself.
        let is_from_other_port = is_other_port && head.version != Version::HTTP_10;
        if access.is_listed_host_name(page.host()) && !is_from_other_port {
            Ok(Self::Proxy(origin))
        } else {
            Err(CROSS_ORIGIN)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "http://ops.example:13000";
    const NODE: &str = "127.0.0.1:9603";

    fn form(host: &str, origin: &str, site: Option<&str>) -> RequestHead {
        let mut request = hyper::Request::post("/console/sign-in");
        for (name, value) in
            [("host", Some(host)), ("origin", Some(origin)), ("sec-fetch-site", site)]
        {
            if let Some(value) = value {
                request = request.header(name, value);
            }
        }
        request.body(()).expect("a request").into_parts().0
    }

    fn judge(head: &RequestHead) -> Option<FormOrigin<'_>> {
        let host_names = vec!["ops.example".to_owned()];
        FormOrigin::of(head, &AccessPolicy { host_names, ..AccessPolicy::default() }).ok()
    }

    #[test]
    fn a_listed_name_is_accepted_whatever_a_proxy_sends_as_the_host() {
        for (host, origin) in [
            (NODE, PAGE),
            (NODE, "https://ops.example"),
            ("ops.example", PAGE),
            ("ops.example:80", "http://ops.example"),
        ] {
            assert_eq!(judge(&form(host, origin, None)), Some(FormOrigin::Proxy(origin)), "{host}");
        }
    }

    #[test]
    fn other_sites_are_refused() {
        for origin in [
            "null",
            "http://",
            "http://other.example",
            "http://ops.example.other.example",
            "http://www.ops.example",
            "http://ops.example@other.example",
            "http://10.0.0.6",
            "http://localhost:8080",
            "http://127.0.0.1:8080",
        ] {
            assert_eq!(judge(&form(NODE, origin, None)), None, "{origin}");
        }
    }

    #[test]
    fn another_port_of_the_same_name_is_refused_unless_a_proxy_wrote_the_host() {
        let mut head = form("ops.example:9603", PAGE, None);
        assert_eq!(judge(&head), None);

        head.version = Version::HTTP_10;
        assert_eq!(judge(&head), Some(FormOrigin::Proxy(PAGE)));
    }

    #[test]
    fn a_page_on_the_default_port_is_refused_although_a_proxy_has_dropped_its_own_port() {
        assert_eq!(judge(&form("ops.example", "https://ops.example", Some("same-site"))), None);
    }

    #[test]
    fn fetch_metadata_decides_for_the_names_of_the_node() {
        for (origin, site, expected) in [
            ("https://ops.example", "same-origin", Some(FormOrigin::Own)),
            ("http://localhost:13000", "same-origin", Some(FormOrigin::Own)),
            ("https://other.example", "same-origin", None),
            ("https://ops.example", "same-site", None),
            ("https://ops.example", "cross-site", None),
        ] {
            assert_eq!(judge(&form(NODE, origin, Some(site))), expected, "{origin} {site}");
        }
    }
}
