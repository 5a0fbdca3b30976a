//! Sign-in tickets for the console. A browser cannot send a bearer token when it follows a link, so
//! it gets a cookie that stands in for the secret.
//!
//! ```text
//! valid secret in a form ──► ticket: key name, expiry, and a proof that only nodes can compute
//! request with a ticket  ──► authorized as if it carried the secret
//! ```
//!
//! A ticket is valid on all nodes of a cluster, becomes invalid with its secret or its sign-out, and does
//! not reveal the secret. One that is issued through a proxy ends with the origin of the sign-in.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use data_encoding::HEXLOWER;
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, COOKIE, HeaderValue, ORIGIN};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rollcall_base::config::MaskedString;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply::ApiError;
use rollcall_cluster::link::Secret;
use rollcall_io::host::random_bytes;
use rollcall_io::http::RequestHead;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::AccessKey;
use rollcall_meta_core::cluster_settings::sign_outs::SignOuts;
use rollcall_protocol::message;

use super::access::VerifiedSecret;
use super::form_origin::FormOrigin;
use super::login;

/// The cookie's name. Browsers send the cookie only to this host, but to all of its ports.
const COOKIE_NAME: &str = "rollcall";
/// The path prefix under which a ticket is sent and accepted.
const PATH: &str = "/console";
/// A ticket's lifetime: one working day.
const LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
/// The key derivation label of ticket proofs.
const PURPOSE: &str = "rollcall console";
/// The key derivation label of the tags of users.
const TAG_PURPOSE: &str = "rollcall console user";
/// The key name in a ticket for `[admin] token`. No access key has this name.
const TOKEN_KEY_NAME: &str = "";

/// Who is signed in to the console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Account {
    AdminToken,
    /// The holder of a ticket for this key.
    Key(Box<str>),
    /// The user that a trusted proxy has named.
    Proxied(Box<str>),
}

impl Account {
    pub fn key_name(&self) -> Option<&str> {
        match self {
            Self::AdminToken => None,
            Self::Key(name) | Self::Proxied(name) => Some(name),
        }
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.key_name().unwrap_or("admin token"))
    }
}

/// A request of a user who is signed in.
pub struct SignIn {
    /// The request, with the user's secret as its bearer token.
    pub head: RequestHead,
    pub account: Account,
}

/// A valid ticket.
pub struct Ticket {
    /// Empty for the admin token.
    pub key_name: Box<str>,
    /// It also tells the sign-ins of one account apart.
    pub expires_ms: u64,
    credential: MaskedString,
}

/// Issues and verifies tickets.
pub struct Tickets {
    root: Secret,
    /// The expiry of the last ticket that this node has issued.
    last_expiry_ms: Cell<u64>,
}

impl Tickets {
    /// Without a cluster secret, a random one is used, and tickets are valid only on this node
    /// until it exits.
    pub fn new(access: &AccessPolicy) -> Self {
        let random_secret = || {
            let text = HEXLOWER.encode(&random_bytes::<32>());
            Secret::new(text.as_bytes()).expect("the length is valid for a secret")
        };
        Self {
            root: access.root_secret.clone().unwrap_or_else(random_secret),
            last_expiry_ms: Cell::default(),
        }
    }

    /// The cookie for a credential, or `None` if that is neither the token nor an access key.
    pub fn issue(
        &self,
        credential: &str,
        access: &AccessPolicy,
        meta_state: &MetaState,
        now_ms: u64,
        is_tls: bool,
        origin: FormOrigin<'_>,
    ) -> Option<HeaderValue> {
        let key_name = match credential.rsplit_once(':') {
            _ if is_same(access.token.as_ref(), credential) => TOKEN_KEY_NAME,
            Some((name, _))
                if key_credentials(name, access, meta_state, now_ms)
                    .iter()
                    .any(|it| it.matches(credential)) =>
            {
                name
            }
            _ => return None,
        };
        let expires_ms = now_ms
            + u64::try_from(LIFETIME.as_millis())
                .expect("the ticket lifetime in milliseconds fits in u64");
        let taken_ms =
            SignOuts::of(meta_state, key_name).latest_ms().max(self.last_expiry_ms.get());
        let expires_ms = expires_ms.max(taken_ms.saturating_add(1));
        self.last_expiry_ms.set(expires_ms);
        let proof = self.proof(credential, expires_ms);
        let key_name = utf8_percent_encode(key_name, NON_ALPHANUMERIC);
        let origin = match origin {
            FormOrigin::Own => String::new(),
            FormOrigin::Proxy(origin) => origin_suffix(origin),
        };
        let secure = if is_tls { "; Secure" } else { "" };
        let age = LIFETIME.as_secs();
        let text = format!(
            "{COOKIE_NAME}={expires_ms}.{proof}.{key_name}{origin}; Path={PATH}; Max-Age={age}; HttpOnly; SameSite=Strict{secure}"
        );
        HeaderValue::from_str(&text).ok()
    }

    /// The cookie that deletes a ticket.
    pub fn clear_cookie() -> HeaderValue {
        HeaderValue::from_static("rollcall=; Path=/console; Max-Age=0; HttpOnly; SameSite=Strict")
    }

    /// Returns `None` if the request has no valid ticket. A ticket replaces the `Authorization` header, which a
    /// gateway may have added for its own purposes.
    pub fn redeem(
        &self,
        head: &RequestHead,
        access: &AccessPolicy,
        meta_state: &MetaState,
        now_ms: u64,
    ) -> Option<SignIn> {
        if !is_ticket_path(head.uri.path()) || check_form(head, access).is_err() {
            return None;
        }
        let ticket = self.valid(&head.headers, access, meta_state, now_ms).next()?;
        let account = match &*ticket.key_name {
            TOKEN_KEY_NAME => Account::AdminToken,
            name => Account::Key(name.into()),
        };
        Some(SignIn { head: with_bearer(head, ticket.credential.reveal())?, account })
    }

    /// The valid tickets among the cookies of a request.
    pub fn valid(
        &self,
        headers: &HeaderMap,
        access: &AccessPolicy,
        meta_state: &MetaState,
        now_ms: u64,
    ) -> impl Iterator<Item = Ticket> {
        tickets(headers).filter_map(move |ticket| {
            let mut parts = ticket.split('.');
            let (expires_ms, proof, key_name) = (parts.next()?, parts.next()?, parts.next()?);
            let expires_ms = expires_ms.parse().ok().filter(|expires_ms| *expires_ms > now_ms)?;
            let key_name = percent_decode_str(key_name).decode_utf8().ok()?;
            let credentials = match &*key_name {
                TOKEN_KEY_NAME => Vec::from_iter(access.token.clone()),
                name => key_credentials(name, access, meta_state, now_ms),
            };
            let credential = credentials
                .into_iter()
                .find(|it| MaskedString::new(self.proof(it.reveal(), expires_ms)).matches(proof))?;
            let has_ended = SignOuts::of(meta_state, &key_name).has_ended(expires_ms);
            (!has_ended).then(|| Ticket { key_name: key_name.into(), expires_ms, credential })
        })
    }

    /// A number that tells a user from all others, also from an earlier one with the same name. It is no secret.
    pub fn user_tag(&self, name: &str, key: Option<&AccessKey>) -> u64 {
        let generation = key.map(|it| it.generation().to_le_bytes().to_vec());
        let tag = self.root.derive(TAG_PURPOSE, &[name.into(), generation.unwrap_or_default()]);
        tag.iter().take(8).fold(0, |tag, byte| tag << 8 | u64::from(*byte))
    }

    fn proof(&self, credential: &str, expires_ms: u64) -> String {
        let parts = [credential.into(), expires_ms.to_le_bytes().to_vec()];
        HEXLOWER.encode(&self.root.derive(PURPOSE, &parts))
    }
}

/// Whether a sign-in counts for this path.
pub(super) fn is_ticket_path(path: &str) -> bool {
    path.strip_prefix(PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The valid `name:secret` credentials of an access key.
fn key_credentials(
    name: &str,
    access: &AccessPolicy,
    meta_state: &MetaState,
    now_ms: u64,
) -> Vec<MaskedString> {
    let (Some(key), Some(root)) = (AccessKey::find(meta_state, name), &access.root_secret) else {
        return Vec::new();
    };
    key.secrets(now_ms).map(|it| login::credential(root, name, it.born_ms)).collect()
}

/// A copy of the request with a secret that was already verified as its bearer token.
pub fn with_bearer(head: &RequestHead, credential: &str) -> Option<RequestHead> {
    let mut head = head.clone();
    let credential = HeaderValue::from_bytes(format!("Bearer {credential}").as_bytes()).ok()?;
    head.headers.insert(AUTHORIZATION, credential);
    head.extensions.insert(VerifiedSecret);
    Some(head)
}

fn is_same(secret: Option<&MaskedString>, credential: &str) -> bool {
    secret.is_some_and(|secret| secret.matches(credential))
}

/// Whether a request has a ticket, which may be invalid.
pub fn has_ticket(headers: &HeaderMap) -> bool {
    tickets(headers).next().is_some()
}

fn tickets(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    cookies(headers, COOKIE_NAME)
}

/// The values of the cookies with this name.
pub fn cookies<'a>(headers: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a str> {
    let cookies = headers.get_all(COOKIE).iter();
    // The cookies of other applications on this host may have any bytes.
    let pairs = cookies.flat_map(|cookies| cookies.as_bytes().split(|byte| *byte == b';'));
    let pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok());
    pairs.filter_map(move |pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Checks that the request is a read, or a form from a page of the console. A form from another port of this
/// host is same-site and carries the cookie. Behind a proxy, only the origin of the sign-in tells the two apart.
pub fn check_form(head: &RequestHead, access: &AccessPolicy) -> Result<(), ApiError> {
    let is_own = FormOrigin::of(head, access)? == FormOrigin::Own;
    let origin = head.headers.get(ORIGIN).and_then(|it| it.to_str().ok());
    let Some(suffix) = origin.filter(|_| !head.method.is_safe()).map(origin_suffix) else {
        return Ok(());
    };
    // Such a page can add cookies, but cannot read or change the ticket. If the proxy drops its port from `Host`,
    // a page on the default port looks like the console's own.
    let is_from_here = |ticket: &str| match ticket.split('.').nth(3) {
        Some(_) => ticket.ends_with(&suffix),
        None => is_own,
    };
    if (is_own || has_ticket(&head.headers)) && tickets(&head.headers).all(is_from_here) {
        Ok(())
    } else {
        Err(ApiError::Forbidden {
            why: message!(
                "origin_not_signed_in",
                "cross-origin form rejected: you have not signed in at this port of this host; open /console/sign-in here and sign in"
            ),
        })
    }
}

/// The end of a ticket that was issued through a proxy.
fn origin_suffix(origin: &str) -> String {
    format!(".{}", utf8_percent_encode(origin, NON_ALPHANUMERIC))
}

#[cfg(test)]
mod tests {
    use hyper::Method;
    use rollcall_base::http::access::bearer;

    use super::*;

    const TOKEN: &str = "correct-horse-battery";
    const NOW: u64 = 1_795_365_000_000;

    fn access() -> AccessPolicy {
        AccessPolicy {
            token: Some(MaskedString::new(TOKEN.to_owned())),
            root_secret: Secret::new(b"what only the nodes know").ok(),
            ..AccessPolicy::default()
        }
    }

    fn ticket(tickets: &Tickets, access: &AccessPolicy, credential: &str) -> Option<String> {
        let cookie = tickets.issue(
            credential,
            access,
            &MetaState::default(),
            NOW,
            false,
            FormOrigin::Own,
        )?;
        let cookie = cookie.to_str().expect("text").to_owned();
        assert!(!cookie.contains(TOKEN) && cookie.contains("HttpOnly; SameSite=Strict"));
        Some(cookie.split(';').next().expect("a pair").to_owned())
    }

    fn request_head(method: Method, path: &str, headers: &[(&str, &str)]) -> RequestHead {
        let mut request = hyper::Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).expect("a request").into_parts().0
    }

    #[test]
    fn a_ticket_is_valid_until_it_expires_or_the_secret_changes() {
        let access = access();
        let tickets = Tickets::new(&access);
        let cookie = ticket(&tickets, &access, TOKEN).expect("the right secret");
        let redeem = |cookie: &str, path: &str, access: &AccessPolicy, now| {
            let head = request_head(Method::GET, path, &[("cookie", cookie)]);
            let signed = tickets.redeem(&head, access, &MetaState::default(), now)?;
            bearer(&signed.head.headers).map(str::to_owned)
        };

        assert_eq!(ticket(&tickets, &access, "another"), None);
        assert_eq!(ticket(&tickets, &access, ":"), None);
        let among_others = format!("a=b; {cookie}");
        for path in ["/console", "/console/services"] {
            let credential = redeem(&among_others, path, &access, NOW);
            assert_eq!(credential.as_deref(), Some(TOKEN));
        }
        let of_another_node = Tickets::new(&access).redeem(
            &request_head(Method::GET, "/console", &[("cookie", &cookie)]),
            &access,
            &MetaState::default(),
            NOW,
        );
        assert!(of_another_node.is_some());

        let changed = AccessPolicy {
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
    fn a_form_is_accepted_only_from_the_same_origin() {
        let access = access();
        let tickets = Tickets::new(&access);
        let cookie = ticket(&tickets, &access, TOKEN).expect("the right secret");
        let counts = |origin: &[(&str, &str)]| {
            let ours = [("cookie", &*cookie), ("host", "10.0.0.1:9615")];
            let headers = [&ours[..], origin].concat();
            let head = request_head(Method::POST, "/console/clients/off", &headers);
            let meta_state = MetaState::default();
            tickets.redeem(&head, &access, &meta_state, NOW).is_some()
        };

        assert!(counts(&[("origin", "http://10.0.0.1:9615")]));
        assert!(!counts(&[]));
        assert!(!counts(&[("origin", "null")]));
        assert!(!counts(&[("origin", "http://10.0.0.1:8080")]));
        assert!(!counts(&[("origin", "https://example.org")]));
    }
}
