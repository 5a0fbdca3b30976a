//! The operations of the Nacos HTTP API, by their v1 paths and methods.

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    GetInstance,
    WriteInstance(InstanceWrite),
    ListInstances,
    SetMetadata,
    RemoveMetadata,
    SetHealth,
    GetService,
    EditService,
    RemoveService,
    ListServices,
    ListServers,
    ListNamespaces,
    LogIn,
    Status,
    Readiness,
    Liveness,
}

/// A write that older nodes forward to the home of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InstanceWrite {
    Register,
    Update,
    Deregister,
    Heartbeat,
}

/// The operations of one path.
pub(super) struct Route {
    path: &'static str,
    /// The value of the `Allow` header.
    pub(super) allow: &'static str,
    operations: &'static [(&'static str, Operation)],
}

pub(super) const INSTANCE: &str = "/nacos/v1/ns/instance";
pub(super) const HEARTBEAT: &str = "/nacos/v1/ns/instance/beat";
pub(super) const INSTANCE_LIST: &str = "/nacos/v1/ns/instance/list";
pub(super) const LOGIN: &str = "/nacos/v1/auth/login";

const READ: &str = "GET, HEAD";

static ROUTES: [Route; 16] = [
    Route::new(
        INSTANCE,
        "GET, HEAD, POST, PUT, PATCH, DELETE",
        &[
            ("GET", Operation::GetInstance),
            ("POST", Operation::WriteInstance(InstanceWrite::Register)),
            ("PUT", Operation::WriteInstance(InstanceWrite::Update)),
            ("PATCH", Operation::WriteInstance(InstanceWrite::Update)),
            (
                "DELETE",
                Operation::WriteInstance(InstanceWrite::Deregister),
            ),
        ],
    ),
    Route::new(
        HEARTBEAT,
        "PUT",
        &[("PUT", Operation::WriteInstance(InstanceWrite::Heartbeat))],
    ),
    // The v3 admin API has this in place of PATCH.
    Route::new(
        "/nacos/v1/ns/instance/partial",
        "PUT",
        &[("PUT", Operation::WriteInstance(InstanceWrite::Update))],
    ),
    Route::new(INSTANCE_LIST, READ, &[("GET", Operation::ListInstances)]),
    Route::new(
        "/nacos/v1/ns/instance/metadata/batch",
        "PUT, DELETE",
        &[
            ("PUT", Operation::SetMetadata),
            ("DELETE", Operation::RemoveMetadata),
        ],
    ),
    Route::new(
        "/nacos/v1/ns/health/instance",
        "PUT",
        &[("PUT", Operation::SetHealth)],
    ),
    Route::new(
        "/nacos/v1/ns/service",
        "GET, HEAD, POST, PUT, DELETE",
        &[
            ("GET", Operation::GetService),
            ("POST", Operation::EditService),
            ("PUT", Operation::EditService),
            ("DELETE", Operation::RemoveService),
        ],
    ),
    Route::new(
        "/nacos/v1/ns/service/list",
        READ,
        &[("GET", Operation::ListServices)],
    ),
    Route::new(
        "/nacos/v1/ns/cluster",
        "PUT",
        &[("PUT", Operation::EditService)],
    ),
    Route::new(
        "/nacos/v1/ns/operator/metrics",
        READ,
        &[("GET", Operation::Status)],
    ),
    Route::new(
        "/nacos/serverlist",
        READ,
        &[("GET", Operation::ListServers)],
    ),
    Route::new(LOGIN, "POST", &[("POST", Operation::LogIn)]),
    Route::new(
        "/nacos/v1/auth/users/login",
        "POST",
        &[("POST", Operation::LogIn)],
    ),
    Route::new(
        "/nacos/v1/console/namespaces",
        READ,
        &[("GET", Operation::ListNamespaces)],
    ),
    Route::new(
        "/nacos/v1/console/health/readiness",
        READ,
        &[("GET", Operation::Readiness)],
    ),
    Route::new(
        "/nacos/v1/console/health/liveness",
        READ,
        &[("GET", Operation::Liveness)],
    ),
];

impl Route {
    const fn new(
        path: &'static str,
        allow: &'static str,
        operations: &'static [(&'static str, Operation)],
    ) -> Self {
        Self {
            path,
            allow,
            operations,
        }
    }

    pub(super) fn find(path: &str) -> Option<&'static Self> {
        ROUTES.iter().find(|route| route.path == path)
    }

    pub(super) fn operation(&self, method: &str) -> Option<Operation> {
        let method = if method == "HEAD" { "GET" } else { method };
        let found = self.operations.iter().find(|(known, _)| *known == method);
        found.map(|&(_, operation)| operation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_allows_exactly_the_methods_that_have_an_operation() {
        for route in &ROUTES {
            let methods = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "TRACE"].into_iter();
            let served: Vec<_> = methods.filter(|it| route.operation(it).is_some()).collect();

            assert_eq!(served.join(", "), route.allow, "{}", route.path);
        }
    }
}
