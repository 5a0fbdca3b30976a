//! The paths of the `/v1` API, and the methods that each allows.

use hyper::Method;
use rollcall_core::access::check_name;
use rollcall_protocol::http::parameters::decode_segment;
use rollcall_protocol::instance_text::InstanceAddress;

use super::{bad_request, not_found};
use crate::http_error::HttpError;

/// The resource that a path names. The first field is the name of a service.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum V1Route {
    OpenApi,
    Catalog,
    Services,
    Service(String),
    Provider(String, String),
    Instances(String),
    History(String),
    Override(String, InstanceAddress),
}

/// The methods that a path allows apart from OPTIONS, or `None` if there is no valid such path.
pub(crate) fn allowed_methods(path: &str) -> Option<&'static str> {
    Some(match V1Route::parse(path).ok()? {
        V1Route::Provider(..) => "PUT, DELETE",
        V1Route::Override(..) => "GET, HEAD, PUT, DELETE",
        _ => "GET, HEAD",
    })
}

impl V1Route {
    pub(super) fn parse(path: &str) -> Result<Self, HttpError> {
        let service = |segment| name("service", segment);
        // No route has more segments, so the last one takes the rest of a longer path.
        let segments: Vec<_> = path.splitn(7, '/').collect();
        Ok(match segments[..] {
            ["", "v1", "openapi.json"] => Self::OpenApi,
            ["", "v1", "catalog"] => Self::Catalog,
            ["", "v1", "services"] | ["", "v1", "services", ""] => Self::Services,
            ["", "v1", "services", it] => Self::Service(service(it)?),
            ["", "v1", "instances", it] => Self::Instances(service(it)?),
            ["", "v1", "history", it] => Self::History(service(it)?),
            ["", "v1", "services", it, provider] => {
                Self::Provider(service(it)?, name("provider", provider)?)
            }
            ["", "v1", "services", it, address, "override"] => {
                let address = name("address", address)?.parse::<InstanceAddress>();
                Self::Override(service(it)?, address.map_err(bad_request)?)
            }
            _ => return Err(unknown_path()),
        })
    }

    /// The parameters that a request uses, apart from those of every route.
    pub(super) fn parameters(&self, method: &Method, is_stream: bool) -> &'static [&'static str] {
        match self {
            Self::Service(_) if !is_stream => &["wait", "after"],
            Self::Provider(..) if method == Method::PUT => &["ttl"],
            Self::History(_) => &["address", "app", "since", "until", "limit"],
            _ => &[],
        }
    }

    /// The name of the service, if the route has one.
    pub(super) fn service(&self) -> Option<&str> {
        match self {
            Self::OpenApi | Self::Catalog | Self::Services => None,
            Self::Service(name)
            | Self::Instances(name)
            | Self::History(name)
            | Self::Provider(name, _)
            | Self::Override(name, _) => Some(name),
        }
    }
}

fn name(field: &'static str, segment: &str) -> Result<String, HttpError> {
    let invalid = |reason| bad_request(format!("the {field} in the path {reason}"));
    let name = decode_segment(segment).map_err(invalid)?;
    if name.trim().is_empty() {
        return Err(unknown_path());
    }
    check_name(field, &name)?;
    Ok(name)
}

fn unknown_path() -> HttpError {
    not_found("unknown path; see /v1/openapi.json")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::OPENAPI_JSON;

    fn parse(path: &str) -> Result<V1Route, u16> {
        V1Route::parse(path).map_err(|HttpError(status, _)| status.as_u16())
    }

    #[test]
    fn service_and_provider_names_may_contain_any_character() {
        let provider = V1Route::Provider("a/b+c".into(), "10.0.0.7:80?p=1".into());

        assert_eq!(parse("/v1/services/"), Ok(V1Route::Services));
        assert_eq!(parse("/v1/services/a%2Fb+c/10.0.0.7:80%3Fp=1"), Ok(provider));
    }

    #[test]
    fn an_unknown_path_is_not_found_and_an_undecodable_one_is_invalid() {
        for suffix in ["x", "/a/b/c", "/a/", "/%20", "//b", "/a/b:1/override/"] {
            assert_eq!(parse(&format!("/v1/services{suffix}")), Err(404), "{suffix}");
        }
        for suffix in ["/%ff", "/a/100%", "/a/b/override"] {
            assert_eq!(parse(&format!("/v1/services{suffix}")), Err(400), "{suffix}");
        }
    }

    #[test]
    fn the_openapi_description_matches_the_routes() {
        let described: serde_json::Value = serde_json::from_str(OPENAPI_JSON).expect("JSON");
        let paths = described["paths"].as_object().expect("paths");
        assert_eq!(paths.len(), 7);
        for (path, operations) in paths {
            let example = path.replace("{address}", "a:1").replace(['{', '}'], "");
            let allowed = allowed_methods(&example).expect("a route").to_lowercase();
            let mut allowed: Vec<_> = allowed.split(", ").filter(|it| *it != "head").collect();
            let methods = operations.as_object().expect("methods").keys();
            let mut methods: Vec<_> = methods.filter(|it| *it != "parameters").collect();
            allowed.sort_unstable();
            methods.sort_unstable();
            assert_eq!(methods, allowed, "{path}");
        }
    }
}
