//! The route tables of the Nacos HTTP API. Each area of the API has its own.

/// The methods in the order of an `Allow` header.
const METHODS: [&str; 6] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"];

/// The operation of one method on one path.
pub(super) struct Route<O> {
    method: &'static str,
    /// Starts with `/nacos`. The segment `*` matches any one segment.
    path: &'static str,
    /// The length of `path` before its first `*`. Every request is compared with every route.
    literal_bytes: usize,
    operation: O,
}

impl<O> Route<O> {
    pub(super) const fn new(method: &'static str, path: &'static str, operation: O) -> Self {
        let mut literal_bytes = 0;
        while literal_bytes < path.len() && path.as_bytes()[literal_bytes] != b'*' {
            literal_bytes += 1;
        }
        Self { method, path, literal_bytes, operation }
    }

    #[inline]
    fn has_path(&self, path: &str) -> bool {
        if self.literal_bytes == self.path.len() {
            self.path == path
        } else {
            self.matches_pattern(path)
        }
    }

    #[inline(never)]
    fn matches_pattern(&self, path: &str) -> bool {
        let (literal, pattern) = self.path.split_at(self.literal_bytes);
        let Some(rest) = path.strip_prefix(literal) else {
            return false;
        };
        let (mut given, mut expected) = (rest.split('/'), pattern.split('/'));
        expected.all(|it| given.next().is_some_and(|given| it == given || it == "*"))
            && given.next().is_none()
    }
}

/// The operation of a request. `HEAD` counts as `GET`.
pub(super) fn find<O: Copy>(routes: &[Route<O>], method: &str, path: &str) -> Option<O> {
    let method = if method == "HEAD" { "GET" } else { method };
    let mut routes = routes.iter();
    let found = routes.find(|route| route.has_path(path) && route.method == method);
    found.map(|route| route.operation)
}

/// The `Allow` header of a path, or `None` if the table lacks the path.
pub(super) fn allowed_methods<O>(routes: &[Route<O>], path: &str) -> Option<String> {
    let routes = routes.iter().filter(|route| route.has_path(path));
    let served: Vec<_> = routes.map(|route| route.method).collect();
    let is_served = |it: &&str| served.contains(it) || *it == "HEAD" && served.contains(&"GET");
    let allowed: Vec<_> = METHODS.into_iter().filter(is_served).collect();
    (!allowed.is_empty()).then(|| allowed.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUTES: [Route<u8>; 3] = [
        Route::new("DELETE", "/nacos/a", 1),
        Route::new("GET", "/nacos/a", 2),
        Route::new("PUT", "/nacos/a/*/b", 3),
    ];

    #[test]
    fn only_the_whole_path_and_the_method_select_an_operation() {
        assert_eq!(find(&ROUTES, "HEAD", "/nacos/a"), Some(2));
        assert_eq!(find(&ROUTES, "PUT", "/nacos/a/x/b"), Some(3));
        for path in ["/nacos", "/nacos/ab", "/nacos/a/x", "/nacos/a/x/b"] {
            assert_eq!(find(&ROUTES, "DELETE", path), None, "{path}");
        }
    }

    #[test]
    fn a_wildcard_matches_exactly_one_segment() {
        assert_eq!(find(&ROUTES, "PUT", "/nacos/a/é/b"), Some(3));
        for path in ["/nacos/a/b", "/nacos/a/x/y/b", "/nacos/a/x/b/", "/nacos/ax/b"] {
            assert_eq!(find(&ROUTES, "PUT", path), None, "{path}");
        }
    }

    #[test]
    fn a_path_allows_the_methods_that_have_an_operation() {
        let allowed = allowed_methods(&ROUTES, "/nacos/a");

        assert_eq!(allowed.as_deref(), Some("GET, HEAD, DELETE"));
        assert_eq!(allowed_methods(&ROUTES, "/nacos/a/x"), None);
    }
}
