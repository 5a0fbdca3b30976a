//! The route tables of the three ports: method, path pattern, content type, priority and handler.

mod common;
mod config_store;
mod console;
mod inspection;
mod nacos;
mod sofa;

use hyper::Method;
use rollcall_base::http::reply::{ApiError, Produces};
use rollcall_core::auth::AdminRole;
use rollcall_io::http::Urgency;

use crate::Role;
use crate::endpoint::{AdminChange, Endpoint};

/// An entry of a route table.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) method: Method,
    /// The path pattern. At most one segment is `{…}`, which matches any non-empty segment.
    pub(crate) path: &'static str,
    pub(crate) produces: Produces,
    pub(crate) urgency: Urgency,
    pub(crate) endpoint: Endpoint,
}

impl Route {
    /// Whether the route changes something. Such requests need permission, are audited, and are
    /// never triggered by HEAD.
    pub(crate) fn is_change(&self) -> bool {
        matches!(self.endpoint, Endpoint::Change(_))
    }

    /// Whether the body may hold the content of configuration entries.
    pub(crate) fn carries_configs(&self) -> bool {
        matches!(self.endpoint, Endpoint::ConfigReview | Endpoint::Change(AdminChange::Config(_)))
    }

    /// Whether its body may hold a password, a hash or a signing key.
    pub(crate) fn carries_secrets(&self) -> bool {
        matches!(self.endpoint, Endpoint::Change(AdminChange::Key(_)))
    }

    /// The admin role that the route requires.
    pub(crate) fn required_role(&self) -> AdminRole {
        match self.endpoint {
            Endpoint::Change(change) => change.required_role(),
            Endpoint::ConfigReview => AdminRole::Administer,
            _ if self.urgency == Urgency::Vital => AdminRole::Nothing,
            _ => AdminRole::Read,
        }
    }
}

/// A route and the segment that matched its `{…}`.
#[derive(Debug)]
pub(crate) struct RouteMatch {
    pub(crate) route: &'static Route,
    pub(crate) capture: String,
}

/// Finds a request's route. A trailing slash is ignored, and HEAD matches GET routes that change
/// nothing.
pub(crate) fn find(role: Role, method: &Method, path: &str) -> Result<RouteMatch, ApiError> {
    let trimmed = path.strip_suffix('/').filter(|path| !path.is_empty()).unwrap_or(path);
    let mut allowed: Vec<&str> = Vec::new();
    for route in table(role).iter().flat_map(|part| part.iter()) {
        let Some(capture) = capture(route.path, trimmed) else {
            continue;
        };
        let answers_head = route.method == Method::GET && !route.is_change();
        if route.method == *method || (answers_head && *method == Method::HEAD) {
            return Ok(RouteMatch { route, capture: capture.to_owned() });
        }
        allowed.push(route.method.as_str());
        if answers_head {
            allowed.push("HEAD");
        }
    }
    if allowed.is_empty() {
        Err(ApiError::NotFound { path: path.to_owned() })
    } else {
        Err(ApiError::MethodNotAllowed { allow: allowed.join(", ") })
    }
}

/// Matches `path` against `pattern` and returns the segment at its `{…}`, or an empty string if it
/// has none.
fn capture<'a>(pattern: &str, path: &'a str) -> Option<&'a str> {
    let mut captured = "";
    let mut segments = path.split('/');
    for expected in pattern.split('/') {
        let segment = segments.next()?;
        if expected.starts_with('{') {
            if segment.is_empty() {
                return None;
            }
            captured = segment;
        } else if expected != segment {
            return None;
        }
    }
    segments.next().is_none().then_some(captured)
}

/// All routes of a role.
#[cfg(test)]
pub(crate) fn all(role: Role) -> Vec<&'static Route> {
    table(role).into_iter().flatten().collect()
}

fn table(role: Role) -> [&'static [Route]; 7] {
    let (pages, actions) = (console::PAGES, console::ACTIONS);
    let searches = inspection::ROUTES;
    match role {
        Role::Session => [
            sofa::SESSION,
            common::SESSION,
            searches,
            config_store::ROUTES,
            nacos::ROUTES,
            pages,
            actions,
        ],
        Role::Meta => {
            [sofa::META, common::META, searches, config_store::ROUTES, &[], pages, actions]
        }
        Role::Data => {
            [sofa::DATA, common::DATA, searches, config_store::ROUTES, &[], pages, actions]
        }
    }
}

const fn get(path: &'static str, produces: Produces, endpoint: Endpoint) -> Route {
    Route { method: Method::GET, path, produces, urgency: Urgency::Ordinary, endpoint }
}

/// A route for clients and probes, which must be served even when the port is overloaded.
const fn vital(path: &'static str, produces: Produces, endpoint: Endpoint) -> Route {
    Route { method: Method::GET, path, produces, urgency: Urgency::Vital, endpoint }
}

/// A read-only POST route, whose parameters are in the body.
const fn post_query(path: &'static str, endpoint: Endpoint) -> Route {
    Route {
        method: Method::POST,
        path,
        produces: Produces::Json,
        urgency: Urgency::Ordinary,
        endpoint,
    }
}

const fn change(method: Method, path: &'static str, change: AdminChange) -> Route {
    Route {
        method,
        path,
        produces: Produces::Json,
        urgency: Urgency::Ordinary,
        endpoint: Endpoint::Change(change),
    }
}

/// Whether a path requested on the Nacos port belongs to the admin API.
pub fn is_nacos_admin_path(path: &str) -> bool {
    nacos::ROUTES.iter().any(|route| route.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint::SessionEndpoint;

    fn endpoint(role: Role, method: &Method, path: &str) -> Option<Endpoint> {
        find(role, method, path).ok().map(|found| found.route.endpoint)
    }

    #[test]
    fn a_pattern_captures_its_variable_segment() {
        let found = find(Role::Session, &Method::GET, "/digest/pub/data/query").expect("a route");

        assert_eq!(found.route.endpoint, Endpoint::Session(SessionEndpoint::RegistrationsById));
        assert_eq!(found.capture, "pub");
        assert_eq!(endpoint(Role::Session, &Method::GET, "/digest//data/query"), None);
        assert_eq!(endpoint(Role::Session, &Method::GET, "/digest/a/b/data/query"), None);
    }

    #[test]
    fn a_trailing_slash_is_ignored() {
        let health = Some(Endpoint::Health(Role::Data));

        assert_eq!(endpoint(Role::Data, &Method::GET, "/health/check/"), health);
        assert_eq!(endpoint(Role::Data, &Method::GET, "/health/check//"), None);
        assert_eq!(endpoint(Role::Data, &Method::GET, "/"), Some(Endpoint::Root));
    }

    #[test]
    fn head_reads_but_never_changes() {
        assert!(endpoint(Role::Session, &Method::HEAD, "/api/servers/query").is_some());

        let refused = find(Role::Meta, &Method::HEAD, "/stopPushDataSwitch/open")
            .expect_err("HEAD changes nothing");

        assert_eq!(refused, ApiError::MethodNotAllowed { allow: "GET".into() });
    }

    #[test]
    fn a_port_has_its_own_paths() {
        assert!(endpoint(Role::Session, &Method::GET, "/api/servers/query").is_some());
        assert!(endpoint(Role::Meta, &Method::GET, "/api/servers/query").is_none());
        assert!(endpoint(Role::Data, &Method::GET, "/persistentData/query").is_none());
    }

    #[test]
    fn every_path_is_unique_per_method_and_role() {
        for role in [Role::Session, Role::Meta, Role::Data] {
            let routes: Vec<&Route> = table(role).into_iter().flatten().collect();
            for (index, route) in routes.iter().enumerate() {
                let found = find(role, &route.method, route.path).expect("its own path");
                let first = routes.iter().position(|other| std::ptr::eq(*other, found.route));
                assert_eq!(first, Some(index), "{}", route.path);
            }
        }
    }
}
