//! Sign-in tickets for the console. A browser cannot send a bearer token when it follows a link, so
//! it gets a cookie that stands in for the secret.
//!
//! ```text
//! valid secret in a form ──► ticket: key name, expiry, and a proof that only nodes can compute
//! request with a ticket  ──► authorized as if it carried the secret
//! ```
//!
//! A ticket is valid on all nodes of a cluster, becomes invalid when its secret changes, and does
//! not reveal the secret.

use std::time::Duration;

use hyper::header::{AUTHORIZATION, COOKIE, HOST, HeaderValue, ORIGIN};
use hyper::{HeaderMap, Method};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rollcall_core::auth::Key;
use rollcall_core::cluster::link::Secret;
use rollcall_core::meta::MetaState;
use rollcall_io::host::random_bytes;
use rollcall_io::http::RequestHead;

use super::access::{Access, bearer};
use crate::config::MaskedString;

/// The cookie's name. Browsers send the cookie only to this host, but to all of its ports.
const NAME: &str = "rollcall";
/// The path prefix under which a ticket is sent and accepted.
const PATH: &str = "/console";
/// A ticket's lifetime: one working day.
const HOLDS: Duration = Duration::from_secs(12 * 60 * 60);
/// The key derivation label of ticket proofs.
const PURPOSE: &str = "rollcall console";
/// The key name in a ticket for `[admin] token`. No access key has this name.
const OF_TOKEN: &str = "";

/// Issues and verifies tickets.
pub(in crate::admin) struct Tickets {
    root: Secret,
}

impl Tickets {
    /// Without a cluster secret, a random one is used, and tickets are valid only on this node
    /// until it exits.
    pub(in crate::admin) fn new(access: &Access) -> Self {
        let drawn = || {
            let text = random_bytes::<32>().map(|byte| format!("{byte:02x}"));
            Secret::new(text.concat().as_bytes()).expect("as long as secrets may be")
        };
        Self {
            root: access.root.clone().unwrap_or_else(drawn),
        }
    }

    /// The cookie for a credential, or `None` if that is neither the token nor an access key.
    pub(in crate::admin) fn issue(
        &self,
        shown: &str,
        access: &Access,
        operators: &MetaState,
        now_ms: u64,
        is_sealed: bool,
    ) -> Option<HeaderValue> {
        let whose = match shown.split_once(':') {
            _ if is_same(access.token.as_ref(), shown) => OF_TOKEN,
            Some((name, _)) if is_same(secret(name, access, operators).as_ref(), shown) => name,
            _ => return None,
        };
        let ends_ms = now_ms + u64::try_from(HOLDS.as_millis()).expect("half a day");
        let proof = self.proof(shown, ends_ms);
        let whose = utf8_percent_encode(whose, NON_ALPHANUMERIC);
        let secure = if is_sealed { "; Secure" } else { "" };
        let age = HOLDS.as_secs();
        let text = format!(
            "{NAME}={ends_ms}.{proof}.{whose}; Path={PATH}; Max-Age={age}; HttpOnly; SameSite=Strict{secure}"
        );
        HeaderValue::from_str(&text).ok()
    }

    /// The cookie that deletes a ticket.
    pub(in crate::admin) fn end() -> HeaderValue {
        HeaderValue::from_static("rollcall=; Path=/console; Max-Age=0; HttpOnly; SameSite=Strict")
    }

    /// Returns the request with its ticket's secret added as a bearer token. Returns `None` if it
    /// has no valid ticket or already has a bearer token.
    pub(in crate::admin) fn redeem(
        &self,
        head: &RequestHead,
        access: &Access,
        operators: &MetaState,
        now_ms: u64,
    ) -> Option<RequestHead> {
        let path = head.uri.path();
        let is_asked_here = path.strip_prefix(PATH)?;
        let may_count = is_asked_here.is_empty() || is_asked_here.starts_with('/');
        if !may_count || bearer(&head.headers).is_some() || !is_of_our_page(head) {
            return None;
        }
        let shown = tickets(&head.headers).find_map(|ticket| {
            let (ends_ms, rest) = ticket.split_once('.')?;
            let (proof, whose) = rest.split_once('.')?;
            let ends_ms = ends_ms.parse().ok().filter(|ends_ms| *ends_ms > now_ms)?;
            let whose = percent_decode_str(whose).decode_utf8().ok()?;
            let shown = match &*whose {
                OF_TOKEN => access.token.clone(),
                name => secret(name, access, operators),
            }?;
            let expected = MaskedString::new(self.proof(shown.reveal(), ends_ms));
            expected.matches(proof).then_some(shown)
        })?;
        with_bearer(head, shown.reveal())
    }

    fn proof(&self, shown: &str, ends_ms: u64) -> String {
        let parts = [shown.into(), ends_ms.to_le_bytes().to_vec()];
        let proof = self.root.derive(PURPOSE, &parts);
        proof.map(|byte| format!("{byte:02x}")).concat()
    }
}

/// The `name:secret` credential of an access key.
fn secret(name: &str, access: &Access, operators: &MetaState) -> Option<MaskedString> {
    let key = Key::find(operators, name)?;
    let secret = key.secret(access.root.as_ref()?, name);
    Some(MaskedString::new(format!("{name}:{secret}")))
}

/// A copy of the request with the given bearer token.
pub(in crate::admin) fn with_bearer(head: &RequestHead, shown: &str) -> Option<RequestHead> {
    let mut head = head.clone();
    let shown = HeaderValue::from_str(&format!("Bearer {shown}")).ok()?;
    head.headers.insert(AUTHORIZATION, shown);
    Some(head)
}

fn is_same(secret: Option<&MaskedString>, shown: &str) -> bool {
    secret.is_some_and(|secret| secret.matches(shown))
}

fn tickets(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let cookies = headers.get_all(COOKIE).iter();
    let cookies = cookies.filter_map(|cookies| cookies.to_str().ok());
    let pairs = cookies.flat_map(|cookies| cookies.split(';'));
    pairs.filter_map(|pair| pair.trim().strip_prefix(NAME)?.strip_prefix('='))
}

/// Whether the request is a read or comes from a page of this origin. Other origins cannot see the
/// response to a read. A form from another port of this host is same-site and carries the cookie,
/// so its origin must be checked.
pub(in crate::admin) fn is_of_our_page(head: &RequestHead) -> bool {
    if [Method::GET, Method::HEAD].contains(&head.method) {
        return true;
    }
    let text = |name| head.headers.get(name).and_then(|it| it.to_str().ok());
    let origin = text(ORIGIN).and_then(|origin| origin.split_once("://"));
    let host = text(HOST).or(head.uri.authority().map(|it| it.as_str()));
    origin.is_some_and(|(_, origin)| host == Some(origin))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "correct-horse-battery";
    const NOW: u64 = 1_795_365_000_000;

    fn access() -> Access {
        Access {
            token: Some(MaskedString::new(TOKEN.to_owned())),
            root: Secret::new(b"what only the nodes know").ok(),
            ..Access::default()
        }
    }

    fn ticket(tickets: &Tickets, access: &Access, shown: &str) -> Option<String> {
        let cookie = tickets.issue(shown, access, &MetaState::default(), NOW, false)?;
        let cookie = cookie.to_str().expect("text").to_owned();
        assert!(!cookie.contains(TOKEN) && cookie.contains("HttpOnly; SameSite=Strict"));
        Some(cookie.split(';').next().expect("a pair").to_owned())
    }

    fn asked(method: Method, path: &str, headers: &[(&str, &str)]) -> RequestHead {
        let mut request = hyper::Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).expect("a request").into_parts().0
    }

    #[test]
    fn a_ticket_stands_for_the_secret_until_it_ends_or_the_secret_does() {
        let access = access();
        let tickets = Tickets::new(&access);
        let cookie = ticket(&tickets, &access, TOKEN).expect("the right secret");
        let redeem = |cookie: &str, path: &str, access: &Access, now| {
            let head = asked(Method::GET, path, &[("cookie", cookie)]);
            let signed = tickets.redeem(&head, access, &MetaState::default(), now)?;
            bearer(&signed.headers).map(str::to_owned)
        };

        assert_eq!(ticket(&tickets, &access, "another"), None);
        assert_eq!(ticket(&tickets, &access, ":"), None);
        let among_others = format!("a=b; {cookie}");
        for path in ["/console", "/console/services"] {
            let shown = redeem(&among_others, path, &access, NOW);
            assert_eq!(shown.as_deref(), Some(TOKEN));
        }
        let of_another_node = Tickets::new(&access).redeem(
            &asked(Method::GET, "/console", &[("cookie", &cookie)]),
            &access,
            &MetaState::default(),
            NOW,
        );
        assert!(of_another_node.is_some());

        let changed = Access {
            token: Some(MaskedString::new("another-horse-battery".to_owned())),
            ..access.clone()
        };
        let late = NOW + 13 * 60 * 60 * 1000;
        let longer = cookie.replacen("=1", "=2", 1);
        for (cookie, path, access, now) in [
            (&*cookie, "/api/operators", &access, NOW),
            (&*cookie, "/consoles", &access, NOW),
            (&*cookie, "/console", &changed, NOW),
            (&*cookie, "/console", &access, late),
            (&*longer, "/console", &access, NOW),
            ("rollcall=..", "/console", &access, NOW),
            ("rollcall=", "/console", &access, NOW),
        ] {
            assert_eq!(redeem(cookie, path, access, now), None, "{cookie} {path}");
        }
    }

    #[test]
    fn a_form_counts_only_from_a_page_of_this_very_port() {
        let access = access();
        let tickets = Tickets::new(&access);
        let cookie = ticket(&tickets, &access, TOKEN).expect("the right secret");
        let counts = |origin: &[(&str, &str)]| {
            let ours = [("cookie", &*cookie), ("host", "10.0.0.1:9615")];
            let headers = [&ours[..], origin].concat();
            let head = asked(Method::POST, "/console/clients/off", &headers);
            let operators = MetaState::default();
            tickets.redeem(&head, &access, &operators, NOW).is_some()
        };

        assert!(counts(&[("origin", "http://10.0.0.1:9615")]));
        assert!(!counts(&[]));
        assert!(!counts(&[("origin", "null")]));
        assert!(!counts(&[("origin", "http://10.0.0.1:8080")]));
        assert!(!counts(&[("origin", "https://example.org")]));
    }
}
