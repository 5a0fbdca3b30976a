//! The credentials in a request, in every place where Nacos looks for them.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The token that a login returns if it needs no key and cannot get a provisional token.
pub const OPEN_TOKEN: &str = "no-rights-are-checked";

/// The token that Nacos returns while access control is off.
const NACOS_OPEN_TOKEN: &str = "AUTH_DISABLED";

/// What a request presents. Nothing of it has been verified.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PresentedCredentials {
    /// A token from a login.
    pub token: Option<String>,
    /// A user name and a password.
    pub password: Option<(String, String)>,
    /// Any other bearer secret: the admin token, or `name:secret` of an access key.
    pub bearer: Option<String>,
}

impl PresentedCredentials {
    /// Every name that [`Self::find`] asks for.
    pub(super) const FIELDS: [&str; 5] =
        ["Authorization", "authorization", "accessToken", "username", "password"];

    /// Collects the credentials. `field` returns a parameter or a header of the request.
    pub fn find<'a>(field: impl Fn(&str) -> Option<&'a str>) -> Self {
        let field = |name| field(name).filter(|it| !it.is_empty());
        let authorization = field("Authorization").or_else(|| field("authorization"));
        let of_scheme = |expected: &str| {
            let (scheme, value) = authorization?.split_once(' ')?;
            scheme.eq_ignore_ascii_case(expected).then(|| value.trim())
        };
        let bearer = of_scheme("bearer").filter(|it| ![OPEN_TOKEN, NACOS_OPEN_TOKEN].contains(it));
        let token = field("accessToken").or(bearer.filter(|it| is_issued_token(it)));
        let password = field("username")
            .and_then(|name| Some((name.to_owned(), field("password")?.to_owned())));
        Self {
            token: token.map(str::to_owned),
            password: password.or_else(|| decode_basic(of_scheme("basic")?)),
            bearer: bearer.filter(|it| !is_issued_token(it)).map(str::to_owned),
        }
    }
}

impl fmt::Debug for PresentedCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresentedCredentials").finish_non_exhaustive()
    }
}

/// Whether a text looks like the result of a login, at a node or at Nacos.
pub fn is_issued_token(text: &str) -> bool {
    is_login_token(text) || is_nacos_token(text) || [OPEN_TOKEN, NACOS_OPEN_TOKEN].contains(&text)
}

/// Whether a text has the form of a JSON Web Token.
pub fn is_nacos_token(text: &str) -> bool {
    text.starts_with("eyJ") && !text.contains(':') && text.splitn(4, '.').count() == 3
}

/// Whether a text has the form `name:expiry:proof`, with a time in milliseconds and a SHA-256 proof.
fn is_login_token(text: &str) -> bool {
    let mut parts = text.rsplitn(3, ':');
    parts.next().is_some_and(|proof| proof.len() == 43)
        && parts.next().is_some_and(|it| it.parse::<u64>().is_ok())
        && parts.next().is_some()
}

fn decode_basic(encoded: &str) -> Option<(String, String)> {
    let text = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
    let (name, secret) = text.split_once(':')?;
    Some((name.to_owned(), secret.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(fields: &[(&str, &str)]) -> PresentedCredentials {
        PresentedCredentials::find(|name| Some(fields.iter().find(|it| it.0 == name)?.1))
    }

    #[test]
    fn a_token_and_a_password_are_found_in_each_of_their_places() {
        let token = format!("shop:1800000000000:{}", "x".repeat(43));
        let as_field = find(&[("accessToken", &token)]);
        let as_pair = find(&[("username", "a"), ("password", "b:c")]);

        assert_eq!(as_field.token.as_ref(), Some(&token));
        assert_eq!(find(&[("Authorization", &format!("Bearer {token}"))]), as_field);
        assert_eq!(find(&[("authorization", "Basic YTpiOmM=")]), as_pair);
    }

    #[test]
    fn the_token_of_an_open_registry_is_no_guess_at_a_secret() {
        let open = find(&[("Authorization", &format!("Bearer {OPEN_TOKEN}"))]);
        let other = find(&[("Authorization", "bearer shop:secret")]);

        assert_eq!(open, PresentedCredentials::default());
        assert_eq!(other.bearer.as_deref(), Some("shop:secret"));
    }
}
