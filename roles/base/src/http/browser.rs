//! Recognizes requests from browsers, which a web page can trigger on behalf of its visitor.

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue, USER_AGENT};
use rollcall_io::http::RequestHead;

use super::powershell::is_powershell_agent;

/// Whether a browser sent the request.
///
/// A page's request has `Origin` unless it is a GET or HEAD. Those may have no sign other than the
/// user agent, because a page can suppress `Referer`, and fetch metadata goes only to HTTPS and
/// loopback addresses.
pub fn is_from_browser(headers: &HeaderMap) -> bool {
    let mut agents = headers.get_all(USER_AGENT).iter();
    has_sign_of_page(headers) || agents.any(is_browser_agent)
}

/// Like [`is_from_browser`], but the user agent counts only for methods that a page can send without
/// `Origin`. Some HTTP libraries claim to be a browser.
#[inline]
pub fn may_be_from_page(head: &RequestHead) -> bool {
    if head.method.is_safe() {
        is_from_browser(&head.headers)
    } else {
        has_sign_of_page(&head.headers)
    }
}

#[inline]
fn has_sign_of_page(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| is_sign_of_page(headers, name))
}

#[inline]
fn is_sign_of_page(headers: &HeaderMap, name: &HeaderName) -> bool {
    match name.as_str() {
        "origin" | "referer" => true,
        // Node's `fetch` sends `Sec-Fetch-Mode` alone. A browser sends `Sec-Fetch-Site` with it.
        "sec-fetch-mode" => headers.get_all(name).iter().any(|value| value == "navigate"),
        other => other.starts_with("sec-fetch-"),
    }
}

fn is_browser_agent(agent: &HeaderValue) -> bool {
    agent.as_bytes().starts_with(b"Mozilla/") && !is_powershell_agent(agent)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIREFOX: &str = "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0";
    const POWERSHELL: &str = "Mozilla/5.0 (Linux; Ubuntu 22.04.3 LTS; en-US) PowerShell/7.4.0";
    const WINDOWS_POWERSHELL: &str =
        "Mozilla/5.0 (Windows NT; Windows NT 10.0; en-US) WindowsPowerShell/5.1.19041.4648";

    fn is_browser(headers: &[(&'static str, &'static str)]) -> bool {
        let mut map = HeaderMap::new();
        for &(name, value) in headers {
            map.append(name, HeaderValue::from_static(value));
        }
        is_from_browser(&map)
    }

    #[test]
    fn programs_that_resemble_browsers_are_not_browsers() {
        assert!(!is_browser(&[]));
        assert!(!is_browser(&[("user-agent", POWERSHELL)]));
        assert!(!is_browser(&[("user-agent", WINDOWS_POWERSHELL)]));
        assert!(!is_browser(&[("user-agent", "node"), ("sec-fetch-mode", "cors")]));
    }

    #[test]
    fn one_sign_of_a_page_is_enough_whatever_the_agent_claims() {
        for sign in [
            ("origin", "null"),
            ("referer", "http://page.example/"),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-dest", "image"),
            ("sec-fetch-mode", "navigate"),
            ("user-agent", FIREFOX),
        ] {
            assert!(is_browser(&[("user-agent", POWERSHELL), sign]), "{sign:?}");
        }
    }
}
