//! The operation of a Nacos HTTP request, and how admission control treats it.
//!
//! This is decided before the request's parameters are decoded or its credentials are checked.

use hyper::header::USER_AGENT;
use rollcall_cluster::admission::WorkClass;
use rollcall_core::limits;
use rollcall_io::http::{HttpRequest, RequestHead};
use rollcall_protocol::nacos::Form;

use super::ai::{self, AiOperation};
use super::config_store::{self, ConfigOperation};
use super::naming::{self, NamingOperation};
use super::route_table::find;
use super::tools::{self, ToolOperation, UserOperation};
use crate::admission::HttpWork;
use crate::request_counts::RequestKind;

/// An operation in one of the areas of the API.
#[derive(Clone, Copy)]
pub(super) enum AreaOperation {
    Naming(NamingOperation),
    Tool(ToolOperation),
    Config(ConfigOperation),
    User(UserOperation),
    Ai(AiOperation),
}

/// What a method and a path ask for.
pub(crate) struct NacosOperation {
    /// Starts with `/nacos`, or is empty if the request is outside the context path.
    pub(crate) path: String,
    /// `None` if the path is unknown.
    pub(super) area: Option<AreaOperation>,
}

impl NacosOperation {
    pub(crate) fn find(method: &str, path: String) -> Self {
        let area = find(naming::ROUTES, method, &path)
            .map(AreaOperation::Naming)
            .or_else(|| find(tools::ROUTES, method, &path).map(AreaOperation::Tool))
            .or_else(|| find(config_store::ROUTES, method, &path).map(AreaOperation::Config))
            .or_else(|| find(tools::USER_ROUTES, method, &path).map(AreaOperation::User))
            .or_else(|| find(ai::ROUTES, method, &path).map(AreaOperation::Ai));
        Self { path, area }
    }

    /// Whether a route has this method and this path.
    pub(crate) fn is_served(&self) -> bool {
        self.area.is_some()
    }

    /// The parameters to search for credentials, unless these are all of `form`.
    #[inline]
    pub(crate) fn credentials(&self, form: &Form) -> Option<Box<Form>> {
        match self.area {
            Some(AreaOperation::User(it)) => Some(Box::new(it.credentials(form))),
            _ => None,
        }
    }

    /// Whether it is a heartbeat, a health check or a request for the server list, which no load may delay.
    pub(crate) fn is_vital(&self) -> bool {
        use ToolOperation::{ListServers, Liveness, Metrics, Readiness, Status};
        match self.area {
            Some(AreaOperation::Naming(it)) => it == NamingOperation::Heartbeat,
            // SDKs read the server's status from its metrics.
            Some(AreaOperation::Tool(it)) => {
                matches!(it, Liveness | Readiness | Status | Metrics | ListServers)
            }
            Some(AreaOperation::Config(it)) => it == ConfigOperation::Health,
            Some(AreaOperation::User(_) | AreaOperation::Ai(_)) | None => false,
        }
    }

    fn is_v3_heartbeat(&self, request: &HttpRequest) -> bool {
        self.path.starts_with("/nacos/v3/") && has_parameter(request, "heartBeat=true")
    }

    /// The kind under which the request is counted.
    pub(crate) fn kind(&self, request: &HttpRequest) -> RequestKind {
        use AreaOperation::{Ai, Config, Naming, Tool};
        use NamingOperation::{Deregister, Heartbeat, LogIn, Register};
        let is_read = request.head.method.is_safe();
        match self.area {
            Some(Naming(Heartbeat)) => RequestKind::Heartbeat,
            Some(Naming(Register)) if self.is_v3_heartbeat(request) => RequestKind::Heartbeat,
            Some(Naming(Register)) => RequestKind::Publish,
            Some(Naming(Deregister)) => RequestKind::Unpublish,
            Some(Naming(LogIn)) => RequestKind::Login,
            _ if self.is_vital() => RequestKind::Other,
            Some(Naming(_) | Tool(_)) if is_read => RequestKind::Query,
            Some(Config(ConfigOperation::Listen)) => RequestKind::ConfigListen,
            Some(Config(_) | Ai(_)) if is_read => RequestKind::ConfigRead,
            Some(Config(_) | Ai(_)) => RequestKind::ConfigWrite,
            _ => RequestKind::Other,
        }
    }

    /// Returns `None` if the request bypasses admission control.
    pub(crate) fn work(&self, request: &HttpRequest) -> Option<HttpWork> {
        use AreaOperation::{Config, Naming};
        use NamingOperation::{Deregister, List, LogIn, Register};
        let instance_class = || {
            if has_parameter(request, "ephemeral=false") {
                WorkClass::StoredWrite
            } else {
                WorkClass::Registration
            }
        };
        Some(match self.area.filter(|_| !self.is_vital())? {
            // Passwords have their own queue. After a failed login, an SDK may let its token expire.
            Naming(LogIn) => return None,
            Naming(Register) if self.is_v3_heartbeat(request) => return None,
            Naming(Register) => HttpWork::Refusable(instance_class()),
            Naming(Deregister) => HttpWork::Deregistration(instance_class()),
            // If its first poll fails, an SDK returns an empty list or stops polling.
            Naming(List) if is_from_sdk(&request.head) => HttpWork::Unrefusable(WorkClass::Read),
            // The client would repeat it without a pause.
            Config(ConfigOperation::Listen) => HttpWork::Unrefusable(WorkClass::Read),
            _ if request.head.method.is_safe() => HttpWork::Refusable(WorkClass::Read),
            _ => HttpWork::Refusable(WorkClass::StoredWrite),
        })
    }
}

fn is_from_sdk(head: &RequestHead) -> bool {
    let product = head.headers.get(USER_AGENT).and_then(|it| it.as_bytes().get(..5));
    product.is_some_and(|it| it.eq_ignore_ascii_case(b"nacos"))
        || head.headers.contains_key("client-version")
}

/// Finds `name=value` as SDKs write it. Another spelling only puts the request into another queue.
fn has_parameter(request: &HttpRequest, parameter: &str) -> bool {
    let body = Some(&request.body[..]).filter(|it| it.len() <= limits::HTTP_SHORT_BODY_BYTES);
    let forms = [request.head.uri.query(), body.and_then(|it| str::from_utf8(it).ok())];
    forms
        .into_iter()
        .flatten()
        .flat_map(|it| it.split('&'))
        .any(|it| it.eq_ignore_ascii_case(parameter))
}

#[cfg(test)]
mod tests {
    use rollcall_cluster::admission::WorkClass::{Read, Registration, StoredWrite};

    use super::*;
    use crate::admission::HttpWork::{Deregistration, Refusable, Unrefusable};

    const SDK: &str = "Nacos-Go-Client:v1.1.6";

    fn work(line: &str, agent: &str, body: &'static str) -> Option<HttpWork> {
        let (method, target) = line.split_once(' ').expect("a method");
        let builder = hyper::Request::builder().method(method).uri(format!("/nacos{target}"));
        let built = builder.header(USER_AGENT, agent).body(());
        let (head, ()) = built.expect("a request").into_parts();
        let operation = NacosOperation::find(method, head.uri.path().to_owned());
        assert!(operation.area.is_some(), "{line}");
        let peer = ([127, 0, 0, 1], 1).into();
        let (body, client) = (body.into(), rollcall_io::http::ClientSocket::default());
        operation.work(&HttpRequest { head, body, peer, local: peer, is_tls: false, client })
    }

    #[test]
    fn heartbeats_health_checks_and_logins_bypass_admission() {
        for line in [
            "PUT /v1/ns/instance/beat",
            "POST /v3/client/ns/instance?ip=a&heartBeat=true",
            "GET /v1/console/health/readiness",
            "GET /v1/ns/operator/metrics",
            "POST /v1/auth/login",
        ] {
            assert_eq!(work(line, SDK, ""), None, "{line}");
        }
    }

    #[test]
    fn only_requests_that_their_clients_retry_are_refusable() {
        for (line, body, expected) in [
            ("POST /v1/ns/instance", "heartBeat=true", Refusable(Registration)),
            ("POST /v1/ns/instance", "ip=a&ephemeral=False", Refusable(StoredWrite)),
            ("DELETE /v1/ns/instance", "", Deregistration(Registration)),
            ("GET /v1/ns/instance/list", "", Unrefusable(Read)),
            ("POST /v1/cs/configs/listener", "", Unrefusable(Read)),
            ("GET /v1/cs/configs", "", Refusable(Read)),
            ("POST /v1/cs/configs", "", Refusable(StoredWrite)),
        ] {
            assert_eq!(work(line, SDK, body), Some(expected), "{line}");
        }
        assert_eq!(work("GET /v1/ns/instance/list", "curl/8", ""), Some(Refusable(Read)));
    }
}
