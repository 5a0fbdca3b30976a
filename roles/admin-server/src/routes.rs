//! The route table of each admin port.
//!
//! To add a route, write its handler and add one line to a module below. The line starts with
//! `get`, `post_query`, `vital`, `operate` or `administer`, which decides who may use the route and
//! whether it is audited. The methods of `PartialRoute` state the exceptions. A table takes the line only
//! through `declare`, which gives it a rule for keys without the route's role.

mod common;
mod console;
mod nacos;
mod sofa;

use std::sync::LazyLock;

use hyper::Method;
use rollcall_admin::Role;
use rollcall_admin::api::{ApiCall, switches};
use rollcall_admin::auth::route_policy::{ConfigUse, MemberRule, RoutePolicy};
use rollcall_admin::node::AdminNode;
use rollcall_base::http::reply::{ApiError, Produces};
use rollcall_cluster::history::Cause;
use rollcall_meta_core::Switch;
use rollcall_meta_core::auth::AdminRole;

use super::handler::{BoxedHandler, Handler};

/// An entry of the route table.
pub(crate) struct Route {
    pub(crate) method: Method,
    /// The path pattern. At most one segment is `{…}`, which matches any non-empty segment.
    pub(crate) path: &'static str,
    pub(crate) policy: RoutePolicy,
    pub(super) produces: Produces,
    /// Whether the route is unavailable while the node is starting.
    pub(super) needs_cores: bool,
    /// Whether the body may be as large as an import of config entries.
    pub(super) accepts_large_body: bool,
    /// The cause that the history gives for the publishers that this route removes.
    pub(super) removal_cause: Option<Cause>,
    pub(super) handler: BoxedHandler,
}

/// A route that has no [`MemberRule`] yet.
struct PartialRoute(Route);

/// Completes routes that have the same rule.
fn declare(members: MemberRule, routes: impl IntoIterator<Item = PartialRoute>) -> Vec<Route> {
    let complete =
        |PartialRoute(route)| Route { policy: RoutePolicy { members, ..route.policy }, ..route };
    routes.into_iter().map(complete).collect()
}

/// A GET route that reads.
fn get<I: ?Sized>(path: &'static str, handler: impl Handler<I>) -> PartialRoute {
    PartialRoute::new(Method::GET, path, RoutePolicy::READ, handler.boxed())
}

/// A POST route that reads, with its parameters in the body.
fn post_query<I: ?Sized>(path: &'static str, handler: impl Handler<I>) -> PartialRoute {
    PartialRoute::new(Method::POST, path, RoutePolicy::READ, handler.boxed())
}

/// A GET route for clients and probes. It needs no credentials, and is served under overload.
fn vital<I: ?Sized>(path: &'static str, handler: impl Handler<I>) -> PartialRoute {
    PartialRoute::new(Method::GET, path, RoutePolicy::VITAL, handler.boxed())
}

/// A POST route for a change that requires the role `Operate`.
fn operate<I: ?Sized>(path: &'static str, handler: impl Handler<I>) -> PartialRoute {
    PartialRoute::new(Method::POST, path, RoutePolicy::change(AdminRole::Operate), handler.boxed())
}

/// A POST route for a change that requires the role `Administer`.
fn administer<I: ?Sized>(path: &'static str, handler: impl Handler<I>) -> PartialRoute {
    PartialRoute::new(
        Method::POST,
        path,
        RoutePolicy::change(AdminRole::Administer),
        handler.boxed(),
    )
}

/// The handler that turns these switches on or off.
fn set_switches(which: &'static [Switch], on: bool) -> impl Handler<dyn AdminNode> {
    async move |node: &dyn AdminNode, _: &ApiCall| switches::set(node, which, on).await
}

impl PartialRoute {
    fn new(method: Method, path: &'static str, policy: RoutePolicy, handler: BoxedHandler) -> Self {
        Self(Route {
            method,
            path,
            policy,
            produces: Produces::Json,
            needs_cores: true,
            accepts_large_body: false,
            removal_cause: None,
            handler,
        })
    }

    fn method(self, method: Method) -> Self {
        Self(Route { method, ..self.0 })
    }

    /// Sets a content type other than JSON.
    fn produces(self, produces: Produces) -> Self {
        Self(Route { produces, ..self.0 })
    }

    /// Serves the route also while the node is starting.
    fn while_starting(self) -> Self {
        Self(Route { needs_cores: false, ..self.0 })
    }

    fn with_large_body(self) -> Self {
        Self(Route { accepts_large_body: true, ..self.0 })
    }

    /// Marks a change that can remove publishers, so that the history names its caller.
    fn removes(self, cause: Cause) -> Self {
        Self(Route { removal_cause: Some(cause), ..self.0 })
    }

    fn requires(mut self, role: AdminRole) -> Self {
        self.0.policy.required_role = role;
        self
    }

    /// Keeps the request's body out of the audit log.
    fn with_secrets(mut self) -> Self {
        self.0.policy.carries_secrets = true;
        self
    }

    /// Marks a route that uses config entries.
    fn configs(mut self, usage: ConfigUse) -> Self {
        self.0.policy.configs = Some(usage);
        self.0.accepts_large_body |= self.0.policy.carries_configs();
        self
    }
}

/// The routes of a role's port. The first match wins.
pub(crate) fn table(role: Role) -> &'static [Route] {
    static SESSION: LazyLock<Vec<Route>> =
        LazyLock::new(|| with_shared([sofa::session(), sofa::session_clients(), nacos::routes()]));
    static META: LazyLock<Vec<Route>> = LazyLock::new(|| with_shared([sofa::meta()]));
    static DATA: LazyLock<Vec<Route>> = LazyLock::new(|| with_shared([sofa::data()]));
    match role {
        Role::Session => &SESSION,
        Role::Meta => &META,
        Role::Data => &DATA,
    }
}

/// Appends the routes that all ports have to a port's own.
fn with_shared(own: impl IntoIterator<Item = Vec<Route>>) -> Vec<Route> {
    let shared = [
        common::cluster(),
        common::services(),
        common::settings(),
        common::configs(),
        console::routes(),
    ];
    own.into_iter().chain(shared).flatten().collect()
}

/// A route and the segment that matched its `{…}`.
pub(crate) struct RouteMatch {
    pub(crate) route: &'static Route,
    pub(crate) capture: String,
}

/// Finds a request's route. A trailing slash is ignored, and HEAD matches GET routes that change
/// nothing.
pub(crate) fn find(role: Role, method: &Method, path: &str) -> Result<RouteMatch, ApiError> {
    let trimmed = path.strip_suffix('/').filter(|path| !path.is_empty()).unwrap_or(path);
    let mut allowed: Vec<&str> = Vec::new();
    for route in table(role) {
        let Some(capture) = capture(route.path, trimmed) else {
            continue;
        };
        let answers_head = route.method == Method::GET && !route.policy.is_change;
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

/// Whether a path requested on the Nacos port belongs to the admin API.
pub fn is_nacos_admin_path(path: &str) -> bool {
    static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(nacos::routes);
    ROUTES.iter().any(|route| route.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(role: Role, method: &Method, path: &str) -> Option<&'static str> {
        find(role, method, path).ok().map(|found| found.route.path)
    }

    #[test]
    fn a_pattern_captures_its_variable_segment() {
        let found = find(Role::Session, &Method::GET, "/digest/pub/data/query").expect("a route");

        assert_eq!(found.route.path, "/digest/{type}/data/query");
        assert_eq!(found.capture, "pub");
        assert_eq!(pattern(Role::Session, &Method::GET, "/digest//data/query"), None);
        assert_eq!(pattern(Role::Session, &Method::GET, "/digest/a/b/data/query"), None);
    }

    #[test]
    fn a_trailing_slash_is_ignored() {
        let health = Some("/health/check");

        assert_eq!(pattern(Role::Data, &Method::GET, "/health/check/"), health);
        assert_eq!(pattern(Role::Data, &Method::GET, "/health/check//"), None);
        assert_eq!(pattern(Role::Data, &Method::GET, "/"), Some("/"));
    }

    #[test]
    fn head_reads_but_never_changes() {
        assert!(pattern(Role::Session, &Method::HEAD, "/api/servers/query").is_some());

        let refused = find(Role::Meta, &Method::HEAD, "/stopPushDataSwitch/open").err();

        assert_eq!(refused, Some(ApiError::MethodNotAllowed { allow: "GET".into() }));
    }

    #[test]
    fn a_port_has_its_own_paths() {
        assert!(pattern(Role::Session, &Method::GET, "/api/servers/query").is_some());
        assert!(pattern(Role::Meta, &Method::GET, "/api/servers/query").is_none());
        assert!(pattern(Role::Data, &Method::GET, "/persistentData/query").is_none());
    }

    #[test]
    fn every_path_is_unique_per_method_and_role() {
        for role in [Role::Session, Role::Meta, Role::Data] {
            let routes = table(role);
            for (index, route) in routes.iter().enumerate() {
                let found = find(role, &route.method, route.path).expect("its own path");
                let first = routes.iter().position(|other| std::ptr::eq(other, found.route));
                assert_eq!(first, Some(index), "{}", route.path);
            }
        }
    }
}
