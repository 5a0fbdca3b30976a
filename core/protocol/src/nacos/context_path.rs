//! The path under which the Nacos HTTP API is served.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Serialize, Serializer};

/// The default context path. Routes are written with it, whichever one is configured.
pub const STANDARD: &str = "/nacos";
/// The segments after `/v1` that belong to Nacos. Without a context path, the others belong to
/// Rollcall's own `/v1` API.
const V1_AREAS: [&str; 5] = ["auth", "console", "core", "cs", "ns"];

/// A context path, without a trailing slash. The root is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContextPath(Arc<str>);

impl ContextPath {
    /// Translates the path of a request to the path of its route, which starts with [`STANDARD`] and
    /// has no empty segment. Returns `None` for a path outside the Nacos API.
    pub fn resolve(&self, path: &str) -> Option<String> {
        if &*self.0 == STANDARD && is_route(path) {
            return Some(path.to_owned());
        }
        let mut rest = segments(path);
        // Nacos 3 serves its console API, with the login, without a context path.
        let mut start = rest.clone();
        let is_console =
            start.next() == Some("v3") && matches!(start.next(), Some("console" | "auth"));
        if !is_console && !segments(&self.0).all(|expected| rest.next() == Some(expected)) {
            return None;
        }
        let mut ahead = rest.clone();
        if self.0.is_empty()
            && ahead.next() == Some("v1")
            && !ahead.next().is_some_and(|area| V1_AREAS.contains(&area))
        {
            return None;
        }
        let route = String::with_capacity(STANDARD.len() + path.len()) + STANDARD;
        Some(rest.fold(route, |path, segment| path + "/" + segment))
    }
}

impl Default for ContextPath {
    fn default() -> Self {
        Self(STANDARD.into())
    }
}

impl FromStr for ContextPath {
    type Err = ();

    /// Like Nacos clients, accepts a path with or without its outer slashes.
    fn from_str(text: &str) -> Result<Self, ()> {
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._~".contains(it);
        let is_valid = |it: &str| it.chars().all(is_plain) && ![".", ".."].contains(&it);
        if !segments(text).all(is_valid) || segments(text).next() == Some("v1") {
            return Err(());
        }
        let path = segments(text).fold(String::new(), |path, segment| path + "/" + segment);
        Ok(Self(path.into()))
    }
}

impl fmt::Display for ContextPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if self.0.is_empty() { "/" } else { &self.0 })
    }
}

impl Serialize for ContextPath {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Whether a path is already written like a route, as those of SDKs are.
fn is_route(path: &str) -> bool {
    path.strip_prefix(STANDARD)
        .is_some_and(|rest| rest.starts_with('/') && !rest.ends_with('/') && !rest.contains("//"))
}

fn segments(path: &str) -> impl Iterator<Item = &str> + Clone {
    path.split('/').filter(|segment| !segment.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(context: &str, path: &str) -> Option<String> {
        let context: ContextPath = context.parse().expect("a context path");
        context.resolve(path)
    }

    #[test]
    fn a_path_in_the_context_resolves_to_its_route() {
        for (context, path) in [
            ("/nacos", "/nacos/v1/ns/instance"),
            ("/nacos", "//nacos//v1/ns/instance/"),
            ("/nacos", "/nacos//v1/ns/instance"),
            ("/nacos", "/nacos/v1/ns/instance/"),
            ("a/b/", "/a/b/v1/ns/instance"),
            ("/", "/v1/ns/instance"),
            ("", "/v1/ns/instance"),
        ] {
            let route = resolve(context, path);
            assert_eq!(route.as_deref(), Some("/nacos/v1/ns/instance"), "{path}");
        }
    }

    #[test]
    fn the_console_api_of_nacos_3_needs_no_context_path() {
        let route = resolve("/registry", "/v3/console/server/state");

        assert_eq!(route.as_deref(), Some("/nacos/v3/console/server/state"));
    }

    #[test]
    fn other_paths_do_not_resolve() {
        assert_eq!(resolve("/registry", "/nacos/v1/ns/instance"), None);
        assert_eq!(resolve("/nacos", "/nacos2/v1/ns/instance"), None);
        assert_eq!(resolve("/", "/v1/services/ns"), None);
    }

    #[test]
    fn a_context_path_is_plain_and_leaves_the_v1_api_alone() {
        for text in ["/v1", "/v1/nacos", "/a b", "/a?b", "/../a", "/%41"] {
            assert!(text.parse::<ContextPath>().is_err(), "{text}");
        }
    }
}
